import Model

/// Counts an event loop's subscriptions to each topic, and announces the counts to all nodes at a limited rate.
///
/// If the rate is exceeded, topics wait in a queue, and only the latest count of each is announced. If a topic's count
/// goes from 0 to 1 and back to 0 while it waits, the topic leaves the queue without an announcement. This bounds the
/// queue: every queued topic either has subscribers now, or has a previously announced count that needs updating.
struct OwnCounts {
    private let loop: String
    private var counts: [TopicName: Int] = [:]
    private var waiting: PacedQueue<TopicName>
    /// The queued topics that are new to the other nodes: those nodes hold no count for them from this loop.
    private var unannounced: Set<TopicName> = []

    init(_ work: PacedWork, at location: ShardLocation) {
        loop = String(location.loop)
        waiting = PacedQueue(work, loops: location.loops)
    }

    /// The number of topics that have subscribers.
    var topicCount: Int { counts.count }

    func contains(_ name: TopicName) -> Bool { counts[name] != nil }

    /// Changes the count of a topic.
    ///
    /// - Parameter isUrgent: whether to announce the count at once, regardless of the rate.
    mutating func add(_ difference: Int, to name: TopicName, isUrgent: Bool, _ turn: inout Turn) {
        let isNew = counts[name] == nil && !waiting.contains(name)
        let count = counts[name, default: 0] + difference
        counts[name] = count > 0 ? count : nil
        if count == 0, unannounced.remove(name) != nil {
            waiting.remove(name)
        } else if isUrgent || waiting.admit(name, &turn) {
            waiting.remove(name)
            announce([name], &turn)
        } else if isNew {
            unannounced.insert(name)
        }
    }

    /// Announces the next batch of waiting counts.
    mutating func announceWaiting(_ turn: inout Turn) {
        var names: [TopicName] = []
        while let name = waiting.next(&turn) { names.append(name) }
        if !names.isEmpty { announce(names, &turn) }
    }

    private mutating func announce(_ names: [TopicName], _ turn: inout Turn) {
        unannounced.subtract(names)
        let now = turn.now.wall
        let changes = names.map { name -> PresenceChange in
            let key = PresenceKey(.subscribers, in: name, connection: loop)
            return counts[name].map { .set(key, PresenceEntry(subscribers: $0, since: now)) } ?? .remove(key)
        }
        turn.emit(.announce(changes))
    }
}
