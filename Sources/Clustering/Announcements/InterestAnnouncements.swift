import Model

/// Tracks which in-memory topics this node's clients subscribe to, and which version of that list each peer has
/// confirmed.
package struct InterestAnnouncements {
    private var local = LocalInterest()
    /// The filter changes that at least one reachable member has not confirmed yet, ordered by version.
    private var unconfirmed = PendingConfirmations()
    /// For each peer, the newest version of this node's subscription list that the peer has confirmed. This node
    /// remembers the version even if the peer restarts.
    private var forwarding: [NodeID: UInt64] = [:]

    package init() {}

    /// Incremented with each change of the filters.
    package var version: UInt64 { local.version }

    /// All filters, as a change that replaces a peer's copy. Takes constant time.
    package var whole: InterestDifference { InterestDifference(replacingAllWith: local.counts, version: local.version) }

    /// Adds and removes subscribed filters, as reported by the event loops. Keeps track of each change until the peers
    /// have confirmed it.
    ///
    /// - Returns: the added and removed filters to announce to the peers; nil if the peers need not confirm anything.
    package mutating func apply(_ changes: [InterestChange]) -> InterestDifference? {
        var difference = InterestDifference(base: local.version)
        for request in changes {
            let change = local.change(added: request.added, removed: request.removed)
            if change.added.isEmpty, change.removed.isEmpty, request.needsRoundTrip { local.incrementVersion() }
            difference.record(added: change.added, removed: change.removed, version: local.version)
            unconfirmed.append(loop: request.loop, id: request.id, version: local.version)
        }
        return local.version == difference.base ? nil : difference
    }

    /// Whether any change is still unconfirmed.
    package var hasUnconfirmed: Bool { !unconfirmed.isEmpty }

    /// Notes that a peer now knows which topic filters this node subscribes to, and forwards the matching messages.
    /// `version` is the version of the filter list that the peer has confirmed.
    package mutating func confirmed(_ version: UInt64, by peer: NodeID) {
        forwarding[peer] = max(forwarding[peer] ?? 0, version)
    }

    /// Removes a peer that is no longer a member.
    package mutating func forget(_ peer: NodeID) { forwarding[peer] = nil }

    /// Whether a peer has confirmed this node's subscription to the topic. After confirming, the peer must forward
    /// every message in the topic.
    package func hasForwarded(_ topic: TopicName, by peer: NodeID) -> Bool {
        local.version(since: topic).map { $0 <= forwarding[peer] ?? 0 } ?? false
    }

    /// Call this when every reachable member has confirmed `version`. Removes and returns the changes up to that
    /// version.
    package mutating func removeConfirmed(through version: UInt64) -> [(loop: Int, id: UInt64)] {
        unconfirmed.remove(through: version)
    }

    /// Starts a new version with the same filters, which the peers confirm like any other.
    mutating func incrementVersion() -> InterestDifference {
        var difference = InterestDifference(base: local.version)
        local.incrementVersion()
        difference.record(added: [], removed: [], version: local.version)
        return difference
    }
}

extension InterestChange {
    /// Whether the peers must confirm the change, even if it leaves the node's filters as they are. A quick
    /// confirmation would tell a client that somebody on another event loop has subscribed to the same wildcard. An
    /// empty change has no other purpose than this round trip.
    fileprivate var needsRoundTrip: Bool { added.isEmpty ? removed.isEmpty : added.contains { $0.hasWildcard } }
}
