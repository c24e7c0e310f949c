import Model

/// How many subscribers each topic has on this node and on its peers.
package struct SubscriberCounts {
    package private(set) var local: [TopicName: UInt64] = [:]
    /// Incremented with each change of ``local``.
    package private(set) var version: UInt64 = 0
    private var peers: [NodeID: [TopicName: UInt64]] = [:]

    package init() {}

    package mutating func set(_ counts: [TopicName: UInt64]) {
        guard counts != local else { return }
        local = counts
        version += 1
    }

    /// Stores a peer's subscriber counts, replacing the previous ones.
    ///
    /// A long list arrives in several parts. The first part replaces the stored counts, and the later parts are added
    /// to them. A later part is recognized by an extra entry whose count is 0. At most
    /// ``LaneItem/maximumSubscribedTopics`` counts are kept.
    package mutating func merge(_ counts: [TopicName: UInt64], from peer: NodeID) {
        let counted = counts.filter { $0.value > 0 }
        let isContinued = counted.count < counts.count
        guard isContinued else { return peers[peer] = counted }
        guard peers[peer, default: [:]].count + counted.count <= LaneItem.maximumSubscribedTopics else { return }
        peers[peer, default: [:]].merge(counted) { $1 }
    }

    package mutating func forget(_ peer: NodeID) { peers[peer] = nil }

    /// The total number of a topic's subscribers on the peers.
    package func remote(_ topic: TopicName) -> UInt64 { peers.values.reduce(0) { $0 + ($1[topic] ?? 0) } }
}
