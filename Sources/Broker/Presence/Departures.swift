import Model

/// A queue of "member has left" announcements that the rate limit has delayed. ``Presence`` keeps the queue bounded.
struct Departures {
    private var queue: PacedQueue<PresenceKey>
    /// The keys in `queue`, by topic.
    private var keysOfTopics: [TopicName: Set<PresenceKey>] = [:]

    /// - Parameter loops: the number of event loops of the node.
    init(loops: Int) {
        queue = PacedQueue(.departures, loops: loops)
    }

    /// Returns true if the caller must announce a departure now. Otherwise, the departure waits for ``next(_:)``.
    mutating func admit(_ key: PresenceKey, _ turn: inout Turn) -> Bool {
        if queue.admit(key, &turn) { return true }
        keysOfTopics[key.scope.topic, default: []].insert(key)
        return false
    }

    /// Removes and returns the oldest departure if the rate allows it.
    mutating func next(_ turn: inout Turn) -> PresenceKey? {
        guard let key = queue.next(&turn) else { return nil }
        removeFromIndex(key)
        return key
    }

    /// Removes and returns the oldest departure, regardless of the rate.
    mutating func removeOldest() -> PresenceKey? {
        guard let key = queue.removeOldest() else { return nil }
        removeFromIndex(key)
        return key
    }

    /// Removes a departure. Returns whether it was waiting.
    mutating func remove(_ key: PresenceKey) -> Bool {
        removeFromIndex(key)
        return queue.remove(key)
    }

    /// Removes and returns all departures from a topic, regardless of the rate.
    mutating func removeAll(in name: TopicName) -> [PresenceKey] {
        guard let keys = keysOfTopics.removeValue(forKey: name) else { return [] }
        for key in keys { queue.remove(key) }
        return keys.sorted()
    }

    private mutating func removeFromIndex(_ key: PresenceKey) {
        let name = key.scope.topic
        keysOfTopics[name]?.remove(key)
        if keysOfTopics[name]?.isEmpty == true { keysOfTopics[name] = nil }
    }
}
