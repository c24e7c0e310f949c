import Model

/// The memory topics that the clients of a peer subscribe to.
package struct PeerInterest {
    /// The version of this copy of the peer's subscribed filters; 0 if this node has no copy.
    package private(set) var version: UInt64 = 0
    private var wanted = FilterTree<Void>()
    private var verdicts: [TopicName: Bool] = [:]

    package init() {}

    /// The filters, sorted.
    package var filters: [TopicFilter] { wanted.filters }

    /// Filters `marks`, the high watermarks (last offsets) of topics. Keeps a watermark only if the peer does not
    /// subscribe to its topic yet.
    ///
    /// If the peer already subscribes to a topic, messages below the watermark may still be on their way to the peer.
    /// The watermark would make the peer think that these messages are missing.
    package mutating func unwanted(_ marks: [HighWatermark]) -> [HighWatermark] { marks.filter { !wants($0.topic) } }

    /// Updates the filters from version `base` to `version`. If `base` is 0, `added` replaces all filters. Any other
    /// `base` must equal the current version, or the update is ignored.
    package mutating func apply(base: UInt64, version: UInt64, added: [TopicFilter], removed: [TopicFilter]) {
        guard base == 0 || base == self.version else { return }
        if base == 0 { wanted = FilterTree() }
        for filter in removed { wanted[filter] = nil }
        for filter in added { wanted[filter] = () }
        self.version = version
        verdicts.removeAll(keepingCapacity: true)
    }

    /// Drops this node's copy of the peer's filters. The next heartbeat reports version 0 to the peer, which then sends
    /// all its filters again.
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
