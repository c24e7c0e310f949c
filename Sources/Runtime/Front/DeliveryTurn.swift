import Model

/// Limits how long a loop delivers messages from its mailbox before it checks its sockets again.
///
/// A loop handles new records before it polls its sockets. Without this limit, a steady flow of records from other
/// nodes and loops could keep the loop from ever reading its own clients' requests.
struct DeliveryTurn {
    /// The maximum number of records that are delivered together: 512. Such a group is called a slice.
    static let slice = 512
    /// How long a loop may deliver messages without checking its sockets: 5 ms. This period is called a turn.
    static let length: Duration = .milliseconds(5)
    /// How long the loop waits for socket events after a turn, if no socket is ready: 50 µs.
    static let pause: Duration = .microseconds(50)

    private var began = MonotonicTime.zero
    private var ended = MonotonicTime.zero

    /// Call this before delivering a slice of records. Starts a new turn if more than `pause` has passed since the last
    /// slice.
    mutating func startSlice(at now: MonotonicTime) {
        if now > ended + Self.pause { began = now }
    }

    /// Call this after a slice was delivered.
    ///
    /// - Returns: whether the turn is over.
    mutating func end(at now: MonotonicTime) -> Bool {
        ended = now
        guard now > began + Self.length else { return false }
        began = now
        return true
    }
}
