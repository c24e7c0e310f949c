import CEpoll
import Glibc
import Model
import Synchronization

/// Measures the memory that the kernel uses for the sockets of this process, and for their buffers.
///
/// This memory is not part of the resident memory, but it counts toward a container's limit. One client that does not
/// read can make the kernel hold several MiB.
enum SocketMemory {
    /// The kernel's memory for a connection with empty buffers: its TCP state, inode, file and epoll entry. On x86-64,
    /// their sizes in `/proc/slabinfo` add up to about 3,900 bytes.
    static let baseBytes = 4_096
    /// Less output than this is not worth freeing, because the socket itself takes about as much memory.
    static let smallBytes = 4_096
    /// While all TCP sockets of the machine together use less than this, measuring is not worth its cost: 4 MiB.
    private static let negligibleBytes = 4 << 20
    /// ``recentBuffers()`` can reuse a measurement for this many times its duration.
    private static let reuseFactor = 50

    private static let highestDescriptor = Atomic<CInt>(0)
    private static let connections = Atomic(0)
    private static let total = Atomic(0)
    private static let input = Atomic(0)
    /// The value of `machineBytes` when `total` was measured.
    private static let earlierMachineBytes = Atomic(0)
    private static let nextMeasurement = Mutex(MonotonicTime.zero)

    /// Makes sure that later totals include this descriptor.
    static func include(_ descriptor: CInt) { highestDescriptor.max(descriptor, ordering: .relaxed) }

    /// Call this with 1 for each new connection, and with -1 when it ends.
    static func countConnections(_ change: Int) { connections.add(change, ordering: .relaxed) }

    static var connectionCount: Int { connections.load(ordering: .relaxed) }

    /// The ``baseBytes`` of all connections.
    static var baseTotal: Int { connectionCount * baseBytes }

    /// The memory of all sockets in bytes, with their buffers as they were last measured.
    static var lastTotal: Int { baseTotal + lastBuffers }

    /// A range that contains the descriptors of all clients' sockets.
    static var descriptors: ClosedRange<CInt> { 0...highestDescriptor.load(ordering: .relaxed) }

    /// How many bytes all buffers may use before they take the node above ``MemoryEmergency/threshold``. They may
    /// always use a little, or else a node that is full of topics could send nothing.
    ///
    /// - Parameters:
    ///   - limit: the memory limit of the process in bytes.
    ///   - isFlooded: if true, the room ends at `limit` instead, which leaves more time to react.
    static func room(within limit: Int, isFlooded: Bool = false) -> Int {
        let level = isFlooded ? limit : MemoryEmergency(limit: limit).threshold
        return max(level - Int(clamping: ProcessUsage.memory) - baseTotal, limit / 16)
    }

    /// The memory of one socket's buffers, in bytes; 0 if the descriptor is not a socket.
    static func bytes(of descriptor: CInt) -> Int {
        let buffers = roost_socket_buffers_of(descriptor)
        return Int(buffers.input) + Int(buffers.output)
    }

    /// The memory of the output that the other end has not acknowledged yet, in bytes.
    static func outputBytes(of descriptor: CInt) -> Int { Int(roost_socket_buffers_of(descriptor).output) }

    /// Whether the other end has not acknowledged ``smallBytes`` of data or more. The kernel's overhead does not count,
    /// because it takes almost 1 KB for even the smallest packet.
    static func holdsOutput(_ descriptor: CInt) -> Bool {
        var count: CInt = 0
        // After a reset, the count stays the same, but the memory is free.
        return outputBytes(of: descriptor) >= smallBytes && ioctl(descriptor, UInt(TIOCOUTQ), &count) == 0
            && count >= smallBytes
    }

    /// Whether the connection has been reset, or this node has ended its side of it.
    static func hasEnded(_ descriptor: CInt) -> Bool {
        var information = tcp_info()
        var length = socklen_t(MemoryLayout<tcp_info>.size)
        guard getsockopt(descriptor, SOL_TCP, TCP_INFO, &information, &length) == 0 else { return false }
        let state = Int(information.tcpi_state)
        return state != Int(TCP_ESTABLISHED) && state != Int(TCP_CLOSE_WAIT)
    }

    /// The result of the last measurement, in bytes.
    static var lastBuffers: Int { total.load(ordering: .relaxed) }

    /// Like ``lastBuffers``, but adds what the machine's sockets have gained since.
    static var estimatedBuffers: Int { lastBuffers + max(0, machineGrowth ?? 0) }

    /// The part of ``lastBuffers`` that is unread input, in bytes.
    static var lastInput: Int { input.load(ordering: .relaxed) }

    /// Like ``measureBuffers()``, but reuses a recent result unless the machine's sockets have grown since.
    static func recentBuffers() -> Int {
        let isRecent = LinkClock.now() < nextMeasurement.withLock { $0 }
        return isRecent && machineGrowth ?? 0 < negligibleBytes ? lastBuffers : measureBuffers()
    }

    /// Whether all buffers together use more than `byteCount` bytes. Measures them only if the machine's sockets have
    /// grown or shrunk enough to change the answer.
    static func exceeds(_ byteCount: Int) -> Bool {
        guard let growth = machineGrowth else { return recentBuffers() > byteCount }
        let last = lastBuffers
        let isUncertain = abs(growth) >= negligibleBytes && (last + growth > byteCount) != (last > byteCount)
        return (isUncertain ? measureBuffers() : last) > byteCount
    }

    /// Resets a TCP connection, which frees its buffers at once. The descriptor stays open. Its owner sees the same
    /// error as after a reset by the client. Returns false if the system refuses.
    @discardableResult
    static func reset(_ descriptor: CInt) -> Bool {
        // Connecting to `AF_UNSPEC` dissolves the association (connect(2)).
        var nowhere = sockaddr()
        nowhere.sa_family = sa_family_t(AF_UNSPEC)
        return connect(descriptor, &nowhere, socklen_t(MemoryLayout<sockaddr>.size)) == 0
    }

    /// Returns the memory of all buffers, in bytes. This can take one system call for each descriptor.
    ///
    /// Other threads may close and reuse descriptors meanwhile. That is harmless, because the call changes nothing.
    static func measureBuffers() -> Int {
        let start = LinkClock.now()
        var (sum, unread) = (0, 0)
        let ofMachine = machineBytes
        if ofMachine ?? .max >= negligibleBytes {
            for descriptor in descriptors {
                let buffers = roost_socket_buffers_of(descriptor)
                sum += Int(buffers.input) + Int(buffers.output)
                unread += Int(buffers.input)
            }
        }
        input.store(unread, ordering: .relaxed)
        total.store(sum, ordering: .relaxed)
        earlierMachineBytes.store(ofMachine ?? 0, ordering: .relaxed)
        // A busy machine can interrupt this thread, which makes the measurement look slower than it is.
        let next = start + min((LinkClock.now() - start) * reuseFactor, .seconds(2))
        nextMeasurement.withLock { $0 = next }
        return sum
    }

    /// By how much `machineBytes` has grown since the last measurement.
    private static var machineGrowth: Int? { machineBytes.map { $0 - earlierMachineBytes.load(ordering: .relaxed) } }

    /// The memory of all TCP sockets of the machine, in bytes; nil if unknown.
    private static var machineBytes: Int? {
        // The line has the form `TCP: inuse 5 orphan 0 tw 2 alloc 7 mem 3`. The last number counts pages.
        let line = ProcessUsage.beginning(of: "/proc/net/sockstat")?.split(separator: "\n").first {
            $0.hasPrefix("TCP:")
        }
        return line?.split(separator: " ").last.flatMap { Int($0) }.map { $0 * Int(getpagesize()) }
    }
}
