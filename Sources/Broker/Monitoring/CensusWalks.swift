import DequeModule
import Model

/// The censuses that an event loop answers in parts, because it has too many subscribed topics for one report.
///
/// The walks take turns. Each round produces one part of one answer.
struct CensusWalks {
    private var walks: Deque<Walk> = []

    /// The maximum number of concurrent walks. The loop ignores further censuses, and their results omit this node.
    private static let limit = 256
    /// The maximum number of topics that one round checks for subscribers.
    private static let topicsPerRound = 8_192

    private struct Walk {
        let id: RequestID
        /// After this time, nobody waits for the answer.
        let expiry: MonotonicTime
        var position = 0
    }

    mutating func start(_ id: RequestID, _ turn: inout Turn) {
        guard walks.count < Self.limit else { return }
        if walks.isEmpty { turn.schedule(.censusWalks, at: turn.now.monotonic + TopicWork.pause) }
        walks.append(Walk(id: id, expiry: turn.now.monotonic + Censuses.timeLimit))
    }

    /// Continues the walk whose turn it is. Returns nil if that walk has expired.
    mutating func nextPart(
        of topics: Topics, _ turn: inout Turn
    ) -> (id: RequestID, subscribers: [TopicName: UInt64], isLast: Bool)? {
        defer { if !walks.isEmpty { turn.schedule(.censusWalks, at: turn.now.monotonic + TopicWork.pause) } }
        guard var walk = walks.popFirst(), turn.now.monotonic < walk.expiry else { return nil }
        let (counts, next) = topics.followerCounts(
            from: walk.position, limit: CensusReport.topicLimit, stepLimit: Self.topicsPerRound)
        if let next {
            walk.position = next
            walks.append(walk)
        }
        return (walk.id, counts, next == nil)
    }
}
