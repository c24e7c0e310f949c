import Glibc
import Model
import Synchronization

/// Limits how much unread input the kernel holds for the clients of a small node. Shared by all loops.
///
/// Linux gives each socket 128 KiB, and raises that to several MiB. Thousands of clients can fill these buffers faster
/// than ``SocketEviction`` can reset them. So every socket starts with a small buffer, even before it is accepted. Only
/// a ``ReceiveBuffer`` that carries a lot of data grows, and all growth together takes at most an eighth of the memory.
///
/// Buffers never shrink. The kernel would drop data for which it has already advertised a window (RFC 9293 §3.8.6).
final class ReceiveBudget: Sendable {
    /// Linux's default size of a new socket's buffer (`net.ipv4.tcp_rmem`).
    private static let systemBytes = 128 << 10
    private static let minimumBytes = 16 << 10
    /// `SO_BUF_LOCK`, which headers before Linux 5.14 do not define.
    private static let bufferLockOption: CInt = 72

    /// The size of a new socket's buffer, including the kernel's overhead.
    fileprivate let initialBytes: Int
    private let freeBytes: Mutex<Int>

    /// Returns nil if the node has enough memory to leave the buffers to the kernel: 4 GiB or more.
    ///
    /// - Parameter memoryLimit: the memory limit of the process in bytes; nil for no limit.
    static func make(memoryLimit: Int?) -> ReceiveBudget? {
        guard let memoryLimit else { return nil }
        // A full queue of pending connections may take an eighth of the memory. A flood also fills a few thousand
        // sockets before `SocketEviction` catches up, and these must fit between a full node and its container's limit.
        let bytes = memoryLimit / 8 / Int(FrontListener.backlog)
        guard bytes < systemBytes else { return nil }
        return ReceiveBudget(initialBytes: max(bytes, minimumBytes), growthBytes: memoryLimit / 8)
    }

    private init(initialBytes: Int, growthBytes: Int) {
        self.initialBytes = initialBytes
        freeBytes = Mutex(growthBytes)
    }

    /// Makes the connections of a listening socket start with a small buffer.
    func limit(listener: CInt) {
        setBufferSize(of: listener, to: initialBytes)
        // If the size stayed locked, the handshake would choose a window scale that allows only 64 KiB (RFC 7323 §2).
        // That is what happens on kernels without this option.
        var locks: CInt = 0
        setsockopt(listener, SOL_SOCKET, Self.bufferLockOption, &locks, socklen_t(MemoryLayout<CInt>.size))
    }

    /// Stops the kernel from growing the buffer of a new connection.
    func limit(accepted descriptor: CInt) { setBufferSize(of: descriptor, to: initialBytes) }

    /// Grants at most 1/128 of the remaining budget, so that the first connections leave room for hundreds more.
    fileprivate func reserve(_ byteCount: Int) -> Bool {
        freeBytes.withLock { available in
            guard byteCount <= available / 128 else { return false }
            available -= byteCount
            return true
        }
    }

    fileprivate func release(_ byteCount: Int) { freeBytes.withLock { $0 += byteCount } }
}

/// Grows the receive buffer of one socket, as far as the ``ReceiveBudget`` allows. Confined to the socket's loop.
///
/// Release this object when the socket closes. That returns its memory to the budget.
final class ReceiveBuffer {
    /// The buffer doubles if the node reads as much as it holds within this time.
    private static let growthInterval: Duration = .seconds(1)

    private let budget: ReceiveBudget
    private var size: Int
    private var readBytes = 0
    private var intervalEnd = MonotonicTime.zero

    init(budget: ReceiveBudget) {
        self.budget = budget
        size = budget.initialBytes
    }

    deinit { if size > budget.initialBytes { budget.release(size - budget.initialBytes) } }

    /// Counts bytes that were just read from the socket, which must still be open.
    func recordRead(of byteCount: Int, from descriptor: CInt) {
        readBytes += byteCount
        guard readBytes >= size else { return }
        let now = LinkClock.now()
        let isBusy = now < intervalEnd
        readBytes = 0
        intervalEnd = now + Self.growthInterval
        guard isBusy, budget.reserve(size) else { return }
        size *= 2
        setBufferSize(of: descriptor, to: size)
        // Not all kernels raise the largest window together with the buffer.
        var window = CInt(clamping: size / 2)
        setsockopt(descriptor, CInt(IPPROTO_TCP), TCP_WINDOW_CLAMP, &window, socklen_t(MemoryLayout<CInt>.size))
    }
}

/// Sets and locks the size of a socket's receive buffer.
private func setBufferSize(of descriptor: CInt, to byteCount: Int) {
    // Linux doubles the value, to allow for its overhead (socket(7)).
    var half = CInt(clamping: byteCount / 2)
    setsockopt(descriptor, SOL_SOCKET, SO_RCVBUF, &half, socklen_t(MemoryLayout<CInt>.size))
}
