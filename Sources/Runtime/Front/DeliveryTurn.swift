import Model

/// Limits how long an event loop delivers messages before it checks its sockets again.
///
/// Messages from other nodes and loops arrive in the loop's mailbox, which has priority over the sockets. Without this
/// limit, a steady flow of messages could keep the loop from ever reading its own clients' requests.
struct DeliveryTurn {
    /// The maximum number of records that are taken from the mailbox together: 512. Such a group is called a slice.
    static let slice = 512
    /// The loop checks the clock after delivering to this many receivers: 256.
    static let receiversPerStep = 256
    /// How long a loop may deliver messages without checking its sockets: 5 ms. This period is called a turn.
    static let length: Duration = .milliseconds(5)
    /// The length of a pause in message delivery: 50 µs. During the pause, the event loop checks its sockets.
    static let pause: Duration = .microseconds(50)

    private var began = MonotonicTime.zero
    private var ended = MonotonicTime.zero

    /// Call this before delivering a group of records. The loop must take a break after delivering for `length`. If the
    /// previous delivery ended more than ``pause`` ago, the loop has just had a break, so the measurement restarts.
    mutating func startSlice(at now: MonotonicTime) {
        if now > ended + Self.pause { began = now }
    }

    /// Call this after delivering a group of records.
    ///
    /// - Returns: true if the event loop has been delivering for longer than `length`. It must then check its sockets.
    mutating func end(at now: MonotonicTime) -> Bool {
        ended = now
        guard now > began + Self.length else { return false }
        began = now
        return true
    }
}
