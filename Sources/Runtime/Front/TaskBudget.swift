import Model

/// Makes an event loop pause after every 50 ms of messages and results from other threads.
///
/// SwiftNIO polls the sockets only when no task is ready. Two loops that keep answering each other's messages could
/// prevent that for good, even if each task is short. The budget does not know about other polls, so most pauses are
/// unnecessary. They are too short to matter.
struct TaskBudget {
    private static let limit = Duration.milliseconds(50)

    private var nanoseconds: Int64 = 0

    /// Whether the loop must poll its sockets. After the poll, it starts a new budget.
    var isUsedUp: Bool { nanoseconds >= Self.limit.nanoseconds }

    /// Counts the time of a task. Returns true if this task has used up the budget.
    mutating func charge(nanoseconds time: Int64) -> Bool {
        guard time > 0, !isUsedUp else { return false }
        nanoseconds += time
        return isUsedUp
    }
}
