import Model

extension Shard {
    /// If a topic has become a memory topic since the session subscribed, asks the other nodes to forward its messages.
    ///
    /// This can happen if two nodes create the same topic concurrently, one on disk and one in memory. When the nodes
    /// exchange their records, both adopt the definition that was created first.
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
        _ = subscriptions.holdInterest(in: filter, &turn)
    }
}
