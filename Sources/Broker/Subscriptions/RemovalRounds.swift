import Model

/// Spreads the removal of filters over several iterations of the event loop, called *rounds*.
struct RemovalRounds {
    private let deadline: Deadline
    private let limit: Int
    private var budget: Int
    private var isScheduled = false

    /// - Parameters:
    ///   - deadline: the timer that starts the next round. Call ``start()`` when it is due.
    ///   - limit: how many filters are removed before the event loop serves its sockets again.
    init(_ deadline: Deadline, limit: Int) {
        self.deadline = deadline
        self.limit = limit
        budget = limit
    }

    /// Counts one removal. Returns false, and schedules the next round, if this round allows no more.
    mutating func admitRemoval(_ turn: inout Turn) -> Bool {
        guard budget > 0 else {
            scheduleNext(&turn)
            return false
        }
        budget -= 1
        return true
    }

    /// Schedules the next round, unless it is scheduled already.
    mutating func scheduleNext(_ turn: inout Turn) {
        guard !isScheduled else { return }
        isScheduled = true
        turn.schedule(deadline, at: turn.now.monotonic + TopicWork.pause)
    }

    /// Starts a round with a full budget.
    mutating func start() { self = RemovalRounds(deadline, limit: limit) }
}
