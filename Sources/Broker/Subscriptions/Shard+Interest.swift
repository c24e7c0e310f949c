import Model

extension Shard {
    /// Asks the other nodes to forward a memory topic to a session that subscribed while the topic was on disk.
    ///
    /// This happens if two nodes create the same topic, one on disk and one in memory. When the nodes learn of each
    /// other, the earlier creation wins on both.
    func holdInterest(of sessionIndex: SessionIndex, inMemoryTopic topic: TopicIndex, _ turn: inout Turn) {
        let definition = topics[topic].definition
        guard definition.durability == .memory else { return }
        holdInterest(of: sessionIndex, in: TopicFilter(definition.name), &turn)
    }

    /// Asks the other nodes to forward the messages that match a session's subscription, unless they were asked
    /// already.
    func holdInterest(of sessionIndex: SessionIndex, in filter: TopicFilter, _ turn: inout Turn) {
        guard sessions[sessionIndex].subscriptions[filter]?.holdsInterest == false else { return }
        sessions[sessionIndex].subscriptions[filter]!.holdsInterest = true
        _ = interests.hold(filter, &turn)
    }
}
