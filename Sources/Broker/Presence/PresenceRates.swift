import Model

/// Limits how often a client changes its presence, because each change goes to all observers on all nodes.
///
/// Four actions count as a change: leaving a topic, replacing the presence state, starting to type, and logging in as
/// another user. Joining a topic and closing the connection do not count, so that many connections of one user can
/// reconnect at the same time. Joins have a higher limit of their own (``ShardContext/admitJoins(_:of:at:)``).
///
/// A client that has made too many changes can still leave topics, but it cannot join any. This slows down a client
/// that keeps joining and leaving.
struct PresenceRates {
    /// The maximum number of changes per second that a client may make in one topic.
    private static let topicLimit = 100
    /// The maximum number of presence changes per second that a client is allowed to make, across all topics.
    private static let totalLimit = 2_000

    /// The changes in the current second.
    private var counts: [Client: Counts] = [:]
    private var secondEnds = MonotonicTime.zero

    /// The key under which presence changes are counted. All connections of a user share one key, so that reconnecting
    /// does not reset the limits.
    private enum Client: Hashable {
        case user(String)
        case anonymous(session: String)

        init(_ participant: Participant) {
            self = participant.user.isEmpty ? .anonymous(session: participant.session) : .user(participant.user)
        }
    }

    private struct Counts {
        var total = 0
        var topics: [TopicName: Int] = [:]

        mutating func add(_ name: TopicName) {
            total += 1
            topics[name, default: 0] += 1
        }
    }

    /// Whether the client is below both the per-topic limit and the overall limit.
    func allows(_ participant: Participant, in name: TopicName, at now: MonotonicTime) -> Bool {
        guard now < secondEnds, let own = counts[Client(participant)] else { return true }
        return own.total < Self.totalLimit && own.topics[name, default: 0] < Self.topicLimit
    }

    /// Counts a change. Returns false if the client has already reached a limit.
    @discardableResult
    mutating func charge(_ participant: Participant, in name: TopicName, at now: MonotonicTime) -> Bool {
        guard allows(participant, in: name, at: now) else { return false }
        if secondEnds <= now { (counts, secondEnds) = ([:], now + .seconds(1)) }
        counts[Client(participant), default: Counts()].add(name)
        return true
    }
}
