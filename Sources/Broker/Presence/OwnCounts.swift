import Model

/// Counts an event loop's subscriptions to each topic, and announces the counts to all nodes at a limited rate.
///
/// Topics that cannot be announced yet wait in a queue. When a topic's turn comes, only its latest count is announced.
///
/// Clients cannot fill the queue by subscribing and unsubscribing. If a topic has never been announced and its last
/// subscriber leaves, the topic is removed from the queue.
struct OwnCounts {
    private let loop: String
    private var counts: [TopicName: Int] = [:]
    private var waiting: PacedQueue<TopicName>
    /// The topics in `waiting` that are queued for their first announcement.
    private var unannounced: Set<TopicName> = []

    init(_ work: PacedWork, at location: ShardLocation) {
        loop = String(location.loop)
        waiting = PacedQueue(work, loops: location.loops)
    }

    /// The number of topics that have subscribers.
    var topicCount: Int { counts.count }

    func contains(_ name: TopicName) -> Bool { counts[name] != nil }

    /// Adds `difference` to a topic's subscription count.
    ///
    /// - Parameter isUrgent: whether to ignore the rate limit and announce the new count at once.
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

    /// Announces the subscriber counts of the next topics in the queue.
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
