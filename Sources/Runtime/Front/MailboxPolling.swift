import Model

/// Decides when an event loop polls its mailbox instead of being woken for each message.
///
/// A loop without subscribers still has to process every message, to keep its topic offsets current. But this work is
/// not urgent, and it takes less time than waking the loop. So polling is cheaper for such a loop.
struct MailboxPolling {
    /// The time between two polls: 25 ms.
    static let interval: Duration = .milliseconds(25)

    /// Whether the loop is polling. If so, messages can arrive in the mailbox without waking it.
    private(set) var isActive = false
    private var hasTimer = false
    private var lastWakeup = MonotonicTime.zero

    /// Notes that the loop was woken. Returns true if less than ``interval`` has passed since the previous wakeup.
    /// Polling is then cheaper than waking the loop for each message.
    mutating func noteWakeup(at now: MonotonicTime) -> Bool {
        defer { lastWakeup = now }
        return now < lastWakeup + Self.interval
    }

    /// Turns polling on. Returns true if the caller must start a timer for the next poll.
    mutating func start() -> Bool {
        defer { (isActive, hasTimer) = (true, true) }
        return !hasTimer
    }

    /// Call this when the loop is about to read its mailbox.
    mutating func stop() { isActive = false }

    /// Notes that the timer has fired. Returns whether the loop must poll now.
    mutating func timerFired() -> Bool {
        hasTimer = false
        return isActive
    }
}
