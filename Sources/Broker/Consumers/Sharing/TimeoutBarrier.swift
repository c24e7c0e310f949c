import Model

/// Delays a consumer group's acknowledgement timeouts until the loop has processed the messages that are already in its
/// ``GroupInbox``.
///
/// A delivery may look overdue only because it, or its acknowledgement, is still in that inbox. Without the barrier, a
/// busy loop would queue the delivery again after each timeout, and fall further and further behind. A timeout never
/// waits for messages that arrive later, so other groups cannot delay it forever.
struct TimeoutBarrier {
    /// Set while a timeout is postponed. `since` is when the timeout was noticed. `inboxEnd` is the end position of the
    /// inbox at that time. The timeout takes effect once the loop has processed the inbox up to that position.
    @Indirect private var waiting: (since: MonotonicTime, inboxEnd: Int)?

    /// Returns the time to compare ack deadlines with, in order to find overdue deliveries. Returns nil while earlier
    /// messages are still in the inbox; the caller must then ask again later.
    ///
    /// - Parameter inbox: the current ``GroupInbox/positions``.
    mutating func cutoff(at now: MonotonicTime, inbox: Range<Int>) -> MonotonicTime? {
        let timeout = waiting.take() ?? (since: now, inboxEnd: inbox.upperBound)
        if inbox.lowerBound >= timeout.inboxEnd { return timeout.since }
        waiting = timeout
        return nil
    }
}
