import CEpoll
import Glibc
import Model
import Synchronization

/// Measures the memory that the kernel uses for the socket buffers of this process.
///
/// These buffers are not part of the resident memory, but they count toward a container's limit. One client that does
/// not read can make the kernel hold several MiB.
enum SocketMemory {
    /// While all TCP sockets of the machine together use less than this, measuring is not worth its cost: 4 MiB.
    private static let negligibleBytes = 4 << 20
    /// ``recentTotal()`` reuses a measurement for this many times its duration, and so needs at most 2% of a core.
    private static let reuseFactor = 50

    private static let highestDescriptor = Atomic<CInt>(0)
    private static let total = Atomic(0)
    private static let nextMeasurement = Mutex(MonotonicTime.zero)

    /// Makes sure that later totals include this descriptor.
    static func include(_ descriptor: CInt) { highestDescriptor.max(descriptor, ordering: .relaxed) }

    /// The memory of one socket's buffers, in bytes; 0 if the descriptor is not a socket.
    static func bytes(of descriptor: CInt) -> Int {
        let buffers = roost_socket_buffers_of(descriptor)
        return Int(buffers.input) + Int(buffers.output)
    }

    /// The memory of the output that the other end has not acknowledged yet, in bytes.
    static func outputBytes(of descriptor: CInt) -> Int { Int(roost_socket_buffers_of(descriptor).output) }

    /// The result of the last measurement, in bytes.
    static var lastTotal: Int { total.load(ordering: .relaxed) }

    /// Like ``measureTotal()``, but reuses a recent result.
    static func recentTotal() -> Int {
        LinkClock.now() < nextMeasurement.withLock({ $0 }) ? lastTotal : measureTotal()
    }

    /// Returns the memory of all sockets, in bytes. This can take one system call for each descriptor.
    ///
    /// Other threads may close and reuse descriptors meanwhile. That is harmless, because the call changes nothing.
    static func measureTotal() -> Int {
        let start = LinkClock.now()
        var sum = 0
        if machineBytes ?? .max >= negligibleBytes {
            for descriptor in 0...highestDescriptor.load(ordering: .relaxed) { sum += bytes(of: descriptor) }
        }
        total.store(sum, ordering: .relaxed)
        // A busy machine can interrupt this thread, which makes the measurement look slower than it is.
        let next = start + min((LinkClock.now() - start) * reuseFactor, .seconds(2))
        nextMeasurement.withLock { $0 = next }
        return sum
    }

    /// The memory of all TCP sockets of the machine, in bytes; nil if unknown.
    private static var machineBytes: Int? {
        // The line has the form `TCP: inuse 5 orphan 0 tw 2 alloc 7 mem 3`. The last number counts pages.
        let line = ProcessUsage.beginning(of: "/proc/net/sockstat")?.split(separator: "\n").first {
            $0.hasPrefix("TCP:")
        }
        return line?.split(separator: " ").last.flatMap { Int($0) }.map { $0 * Int(getpagesize()) }
    }
}
