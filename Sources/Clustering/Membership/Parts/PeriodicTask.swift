import Model

/// A task that is repeated at a fixed interval.
package struct PeriodicTask: Sendable {
    /// When the task starts next.
    package private(set) var nextAt: MonotonicTime
    private let interval: Duration

    package init(every interval: Duration, first: MonotonicTime) {
        self.interval = interval
        nextAt = first
    }

    /// Returns whether the task is due. If so, the next run will be due after `interval`.
    package mutating func startIfDue(at now: MonotonicTime) -> Bool {
        guard nextAt <= now else { return false }
        nextAt = now + interval
        return true
    }

    /// Makes the task due immediately.
    package mutating func makeDue(at now: MonotonicTime) { nextAt = now }

    /// Postpones the next start by `stall`, the time for which this process was paused.
    package mutating func postpone(by stall: Duration) { nextAt = nextAt + stall }
}
