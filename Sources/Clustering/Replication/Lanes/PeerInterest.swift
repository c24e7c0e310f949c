import Model

/// The memory topics that the clients of a peer subscribe to.
package struct PeerInterest {
    /// The version of the peer's list of subscribed filters, as last applied on this node; 0 if this node has no list
    /// from the peer.
    package private(set) var version: UInt64 = 0
    private var wanted = FilterTree<Void>()
    private var verdicts: [TopicName: Bool] = [:]

    package init() {}

    /// Whether the peer has announced exactly this filter.
    package func contains(_ filter: TopicFilter) -> Bool { wanted[filter] != nil }

    /// Changes the filters from version `base` to `version`. If `base` is 0, `added` replaces all filters. Otherwise
    /// the change is ignored unless `base` is the current version.
    package mutating func apply(base: UInt64, version: UInt64, added: [TopicFilter], removed: [TopicFilter]) {
        guard base == 0 || base == self.version else { return }
        if base == 0 { wanted = FilterTree() }
        for filter in removed { wanted[filter] = nil }
        for filter in added { wanted[filter] = () }
        self.version = version
        verdicts.removeAll(keepingCapacity: true)
    }

    /// Whether the peer needs a topic's messages.
    package mutating func wants(_ topic: TopicName) -> Bool {
        if let verdict = verdicts[topic] { return verdict }
        let verdict = wanted.hasMatch(for: topic)
        if verdicts.count >= 65_536 { verdicts.removeAll(keepingCapacity: true) }
        verdicts[topic] = verdict
        return verdict
    }
}
