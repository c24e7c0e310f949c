import Model

/// Remembers which connections were observing a topic's presence when the topic was deleted. Presence events from the
/// deleted topic can still arrive afterwards, and only these connections receive them. A connection is forgotten when
/// it unsubscribes.
struct EarlierObservers {
    /// For each topic and connection, the oldest generation that the connection has observed. A topic gets a new
    /// generation when it is deleted and created again.
    private var generations: [TopicName: [ConnectionID: UInt32]] = [:]

    /// Records that a connection was observing this generation of a topic when the topic was deleted.
    mutating func insert(_ connection: ConnectionID, of name: TopicName, generation: UInt32) {
        if generations[name]?[connection] == nil { generations[name, default: [:]][connection] = generation }
    }

    mutating func remove(_ connection: ConnectionID, of name: TopicName) {
        guard !generations.isEmpty, generations[name]?.removeValue(forKey: connection) != nil else { return }
        generations[name]?.shrinkIfSparse()
        if generations[name]?.isEmpty == true { generations[name] = nil }
    }

    /// Whether the connection was observing the topic when `generation`, or an earlier generation, was deleted.
    func contains(_ connection: ConnectionID, of name: TopicName, generation: UInt32) -> Bool {
        generations[name]?[connection].map { $0 <= generation } ?? false
    }
}
