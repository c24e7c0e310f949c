import Model

/// Decides when an event loop polls its mailbox instead of being woken for each message.
///
/// Every loop must process every message to keep its topic offsets current. On a loop with no subscribers, this is not
/// urgent, and waking the loop costs more than processing the message.
struct MailboxPolling {
    /// The time between two polls: 25 ms.
    static let interval: Duration = .milliseconds(25)

    /// Whether the loop is polling. If so, messages can arrive in the mailbox without waking it.
    private(set) var isActive = false
    private var hasTimer = false
    private var lastWakeup = MonotonicTime.zero

    /// Notes that the loop was woken. Returns whether wakeups are so frequent that polling is cheaper.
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
