import Model

/// A queue of "member has left" announcements that the rate limit has delayed. ``Presence`` limits the length of the
/// queue.
struct Departures {
    private var queue: PacedQueue<PresenceKey>
    /// The keys in `queue`, by topic.
    private var keysOfTopics: [TopicName: Set<PresenceKey>] = [:]

    /// - Parameter loops: the number of event loops of the node.
    init(loops: Int) {
        queue = PacedQueue(.departures, loops: loops)
    }

    /// Returns true if the caller must announce the departure now. Otherwise the departure is queued, and ``next(_:)``
    /// returns it later.
    mutating func admit(_ key: PresenceKey, _ turn: inout Turn) -> Bool {
        if queue.admit(key, &turn) { return true }
        keysOfTopics[key.scope.topic, default: []].insert(key)
        return false
    }

    /// Removes and returns the oldest departure. Returns nil if there is none, or if the rate limit is reached.
    mutating func next(_ turn: inout Turn) -> PresenceKey? {
        guard let key = queue.next(&turn) else { return nil }
        removeFromIndex(key)
        return key
    }

    /// Removes and returns the oldest departure, even if the rate limit is reached.
    mutating func removeOldest() -> PresenceKey? {
        guard let key = queue.removeOldest() else { return nil }
        removeFromIndex(key)
        return key
    }

    /// Removes a departure from the queue. Returns false if it was not in the queue.
    mutating func remove(_ key: PresenceKey) -> Bool {
        removeFromIndex(key)
        return queue.remove(key)
    }

    /// Removes and returns all queued departures of a topic. Ignores the rate limit on announcing departures.
    mutating func removeAll(in name: TopicName) -> [PresenceKey] {
        guard let keys = keysOfTopics.removeValue(forKey: name) else { return [] }
        for key in keys { queue.remove(key) }
        return keys.sorted()
    }

    private mutating func removeFromIndex(_ key: PresenceKey) {
        let name = key.scope.topic
        keysOfTopics[name]?.remove(key)
        keysOfTopics[name]?.shrinkIfSparse()
        if keysOfTopics[name]?.isEmpty == true { keysOfTopics[name] = nil }
    }
}
