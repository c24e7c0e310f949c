import Model

/// Which memory topics a peer's subscribers follow.
package struct PeerInterest {
    /// The version of the peer's interest that this node has; 0 for none.
    package private(set) var version: UInt64 = 0
    private var wanted = FilterTree<Void>()
    private var verdicts: [TopicName: Bool] = [:]

    package init() {}

    /// The filters, sorted.
    package var filters: [TopicFilter] { wanted.filters }

    /// Returns the high watermarks of the topics that the peer does not follow yet. The other topics are left out,
    /// because messages below their watermarks may still be on their way to the peer.
    package mutating func unwanted(_ marks: [HighWatermark]) -> [HighWatermark] { marks.filter { !wants($0.topic) } }

    /// Applies a change since version `base`. If `base` is 0, replaces everything. Ignores the change if `base` is not
    /// the current version.
    package mutating func apply(base: UInt64, version: UInt64, added: [TopicFilter], removed: [TopicFilter]) {
        guard base == 0 || base == self.version else { return }
        if base == 0 { wanted = FilterTree() }
        for filter in removed { wanted[filter] = nil }
        for filter in added { wanted[filter] = () }
        self.version = version
        verdicts.removeAll(keepingCapacity: true)
    }

    /// Drops the interest. The peer sees version 0 in the next pulse and sends everything again.
    package mutating func drop() { self = PeerInterest() }

    /// Whether the peer needs a topic's messages.
    package mutating func wants(_ topic: TopicName) -> Bool {
        if let verdict = verdicts[topic] { return verdict }
        let verdict = wanted.hasMatch(for: topic)
        if verdicts.count >= 65_536 { verdicts.removeAll(keepingCapacity: true) }
        verdicts[topic] = verdict
        return verdict
    }
}
