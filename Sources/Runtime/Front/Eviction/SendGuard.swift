import Model

/// Watches the node's memory while an event loop sends to its sockets.
///
/// The kernel copies a message into the socket of every subscriber. If thousands of them do not read, one broadcast
/// could fill a container before the ``MemoryGuard`` reacts. So the loop measures the memory as it sends.
struct SendGuard {
    /// The loop measures the memory each time it has sent this many bytes: 2 MiB.
    private static let measuringInterval = 2 << 20
    /// During a shortage, the loop also measures this often, so that it notices the end of the shortage.
    private static let shortageInterval: Duration = .milliseconds(20)

    private let limit: Int
    private var unmeasuredBytes = 0
    /// When to measure again; nil if there was no shortage at the last measurement.
    private var shortageEnd: MonotonicTime?

    /// - Parameter limit: the memory limit of the process in bytes.
    init(limit: Int) { self.limit = limit }

    /// Whether the loop may send `byteCount` bytes to many sockets, without a check after each socket.
    mutating func allowsBroadcast(of byteCount: Int) -> Bool {
        byteCount <= limit / 32 && !hasShortage(afterSending: byteCount)
    }

    /// Whether socket buffers have taken the node above ``MemoryEmergency/threshold``.
    mutating func hasShortage(afterSending byteCount: Int) -> Bool {
        unmeasuredBytes += byteCount
        if unmeasuredBytes >= Self.measuringInterval || shortageEnd.map({ LinkClock.now() >= $0 }) == true {
            unmeasuredBytes = 0
            let room = SocketMemory.room(within: limit)
            shortageEnd = SocketMemory.exceeds(room) ? LinkClock.now() + Self.shortageInterval : nil
        }
        return shortageEnd != nil
    }
}
