import Model

/// Decides when an event loop polls its mailbox instead of being woken for each message.
///
/// Every loop must see every message, to keep the offsets of its topics current. But if nobody on the loop receives
/// messages, that work can wait, and a wakeup costs more than the work itself.
struct MailboxPolling {
    /// The time between two polls: 25 ms.
    static let interval: Duration = .milliseconds(25)

    /// Whether messages may be waiting in the mailbox although the loop was not woken.
    private(set) var isActive = false
    private var hasTimer = false
    private var lastWakeup = MonotonicTime.zero

    /// Notes that the loop was woken. Returns whether wakeups are so frequent that polling is cheaper.
    mutating func noteWakeup(at now: MonotonicTime) -> Bool {
        defer { lastWakeup = now }
        return now < lastWakeup + Self.interval
    }

    /// Starts to wait for the next poll. Returns whether the caller must start a timer for it.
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
