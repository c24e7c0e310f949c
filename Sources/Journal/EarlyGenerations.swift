import Model

/// Tracks the generations of topics whose messages have arrived early: before the topic's creation, or before the
/// deletion of all earlier generations.
///
/// One record can end any number of generations, but its ``TopicTransition`` names only the one that was live. This
/// type finds the others without a search through all topics. It stores nothing for an ordinary topic, and at most one
/// number for each generation that has messages on this node.
struct EarlyGenerations: Sendable {
    private struct Topic {
        let fingerprint: TopicFingerprint
        /// All of `generations` are above this one.
        var ended: UInt32
        var generations: Set<UInt32> = []
    }

    private var topics: [TopicName: Topic] = [:]
    private var names: [TopicFingerprint: TopicName] = [:]

    /// Tracks a generation if it is early. Call this when you first store something for a generation.
    mutating func track(_ key: TopicGeneration, in registry: Registry) {
        let ended = registry.ended(key.name)
        guard key.generation > ended, key.generation != Self.ordinaryGeneration(of: key.name, in: registry) else {
            return
        }
        if topics[key.name] == nil {
            let fingerprint = TopicFingerprint(key.name)
            topics[key.name] = Topic(fingerprint: fingerprint, ended: ended)
            names[fingerprint] = key.name
        }
        topics[key.name]?.generations.insert(key.generation)
    }

    /// Removes and returns the tracked generations that have ended. Call this after every change to the topic.
    mutating func removeEnded(of name: TopicName, in registry: Registry) -> [TopicGeneration] {
        guard var topic = topics.removeValue(forKey: name) else { return [] }
        let ended = max(topic.ended, registry.ended(name))
        // Both the range and the set can be large, so go through the smaller one.
        let candidates: [UInt32] =
            Int(ended - topic.ended) < topic.generations.count
            ? (topic.ended..<ended).map { $0 + 1 } : topic.generations.sorted()
        var removed: [TopicGeneration] = []
        for generation in candidates where generation <= ended {
            guard topic.generations.remove(generation) != nil else { continue }
            removed.append(TopicGeneration(name: name, generation: generation))
        }
        topic.ended = ended
        if let ordinary = Self.ordinaryGeneration(of: name, in: registry) { topic.generations.remove(ordinary) }
        if topic.generations.isEmpty { names[topic.fingerprint] = nil } else { topics[name] = topic }
        // An empty dictionary keeps its capacity.
        if topics.isEmpty { self = EarlyGenerations() }
        return removed
    }

    /// Like ``removeEnded(of:in:)``, for a purge record. The registry may never have known the topic's name.
    mutating func removeEnded(by purge: PurgeRecord, in registry: Registry) -> [TopicGeneration] {
        guard case .forgotten(let fingerprint, _) = purge, let name = names[fingerprint] else { return [] }
        return removeEnded(of: name, in: registry)
    }

    /// The live generation, if all earlier ones have ended. It stays live until a transition reports its end.
    private static func ordinaryGeneration(of name: TopicName, in registry: Registry) -> UInt32? {
        guard let entry = registry.entries[name], entry.live?.generation == entry.nextGeneration else { return nil }
        return entry.nextGeneration
    }
}
