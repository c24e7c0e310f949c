import Model

// Describes consumers for the connection lists and traces that operators see.

extension Shard {
    func consumerFilters(of connection: ConnectionID, upTo limit: Int) -> [TopicFilter] {
        consumers[connection]?.subscriptions.ids.prefix(limit).map(\.filter) ?? []
    }

    func consumerFilterCount(of connection: ConnectionID) -> Int { consumers[connection]?.subscriptions.count ?? 0 }

    /// How a session's consumer receives a topic's messages; nil if it has not subscribed to the topic.
    func consumerStanding(_ sessionIndex: SessionIndex, _ name: TopicName) -> (TraceEvent.Outcome, String)? {
        guard let consumer = consumers[sessions[sessionIndex].connection] else { return nil }
        guard !consumer.subscriptions.matching(name).isEmpty else {
            let group = consumer.subscriptions.memberships.keys.first { $0.filter.matches(name) }?.group
            return group.map { (.group, "each message goes to one member of its group \"\($0)\"") }
        }
        guard consumer.window.isOpen else {
            return (.queued, "its window is full: it has not acknowledged \(consumer.window.size) messages")
        }
        let isBehind = consumer.window.hasQueued || consumer.reader.isBehind(in: name)
        return isBehind ? (.queued, "it is still catching up on earlier messages") : (.sent, "")
    }
}
