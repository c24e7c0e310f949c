import Model

/// Makes a consumer group's ack timeouts wait for the messages that are already in the loop's ``GroupInbox``.
///
/// An overdue delivery, or its acknowledgement, may still be in that inbox. Without the barrier, a busy loop would add
/// another copy after each timeout, and fall further and further behind. A timeout never waits for messages that arrive
/// later, so other groups cannot delay it forever.
struct TimeoutBarrier {
    /// When the waiting timeout was noticed, and where the inbox ended at that time.
    private var waiting: (since: MonotonicTime, inboxEnd: Int)?

    /// Returns the time up to which deliveries count as overdue; nil if the caller must ask again later.
    ///
    /// - Parameter inbox: the current ``GroupInbox/positions``.
    mutating func cutoff(at now: MonotonicTime, inbox: Range<Int>) -> MonotonicTime? {
        let timeout = waiting.take() ?? (since: now, inboxEnd: inbox.upperBound)
        if inbox.lowerBound >= timeout.inboxEnd { return timeout.since }
        waiting = timeout
        return nil
    }
}
