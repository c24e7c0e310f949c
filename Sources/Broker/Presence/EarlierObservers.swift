import Model

/// Remembers the connections that were observing a topic's presence when the topic was deleted, and are still
/// subscribed. Late presence events from the deleted topic go only to these connections.
struct EarlierObservers {
    /// For each topic and connection, the oldest generation that the connection has observed. A topic gets a new
    /// generation when it is deleted and created again.
    private var generations: [TopicName: [ConnectionID: UInt32]] = [:]

    /// Records that a connection was observing this generation of a topic when the topic was deleted.
    mutating func insert(_ connection: ConnectionID, of name: TopicName, generation: UInt32) {
        if generations[name]?[connection] == nil { generations[name, default: [:]][connection] = generation }
    }

    mutating func remove(_ connection: ConnectionID, of name: TopicName) {
        guard generations[name]?.removeValue(forKey: connection) != nil else { return }
        if generations[name]?.isEmpty == true { generations[name] = nil }
    }

    /// Whether the connection observed a deleted generation of the topic that is no newer than `generation`.
    func contains(_ connection: ConnectionID, of name: TopicName, generation: UInt32) -> Bool {
        generations[name]?[connection].map { $0 <= generation } ?? false
    }
}
