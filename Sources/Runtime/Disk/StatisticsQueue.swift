import DequeModule
import Journal
import Model

/// The requests for statistics that need more than one step. They take turns.
///
/// The queue needs no size limit, because each connection may have only a limited number of pending requests.
struct StatisticsQueue {
    typealias Reply = @Sendable ([TopicStatistics]) -> Void

    private var waiting = Deque<(read: StatisticsRead, reply: Reply)>()

    var isEmpty: Bool { waiting.isEmpty }

    /// Performs one step of a read. Replies if that completes it, and queues it otherwise.
    mutating func advance(_ read: StatisticsRead, in log: inout Log, at now: WallTime, reply: @escaping Reply) {
        var read = read
        if let statistics = log.advance(&read, at: now) { reply(statistics) } else { waiting.append((read, reply)) }
    }

    /// Performs one step of the read whose turn it is.
    mutating func advanceNext(in log: inout Log, at now: WallTime) {
        if let (read, reply) = waiting.popFirst() { advance(read, in: &log, at: now, reply: reply) }
    }
}
