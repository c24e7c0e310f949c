import Model

/// The connections that observed a topic's presence, and stayed subscribed when the topic was deleted. Only these
/// connections may still receive the presence events of the deleted topic.
struct EarlierObservers {
    /// For each observer, the first generation of the topic that it has observed.
    private var generations: [TopicName: [ConnectionID: UInt32]] = [:]

    /// Records that a connection was observing this generation of a topic when the topic was deleted.
    mutating func insert(_ connection: ConnectionID, of name: TopicName, generation: UInt32) {
        if generations[name]?[connection] == nil { generations[name, default: [:]][connection] = generation }
    }

    mutating func remove(_ connection: ConnectionID, of name: TopicName) {
        guard generations[name]?.removeValue(forKey: connection) != nil else { return }
        if generations[name]?.isEmpty == true { generations[name] = nil }
    }

    /// Whether a connection began to observe a topic in this generation or an earlier one.
    func contains(_ connection: ConnectionID, of name: TopicName, generation: UInt32) -> Bool {
        generations[name]?[connection].map { $0 <= generation } ?? false
    }
}
