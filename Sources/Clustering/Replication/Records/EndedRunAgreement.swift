import Model

/// Determines which runs are final. A run is one process of a node, from start to exit. A run is final when it has
/// ended and no node will receive any more of its records.
///
/// Each run writes its own sequences of records, and no other run adds to them. So once all members have the same
/// records of an ended run, no more can arrive.
///
/// Knowing which runs are final keeps the cursors of clients short. A cursor normally has one entry for each run, but a
/// single entry can represent a final run and all earlier runs of the same node.
package struct EndedRunAgreement {
    /// The ended runs (past processes of nodes) from which no more records are expected.
    package private(set) var runs = EndedRuns()
    /// The digest that was last compared, and whether all members agreed on it.
    private var compared: (digest: UInt64, isComplete: Bool)?
    /// When the first comparison was made.
    private var began: MonotonicTime?

    /// What a reachable peer has reported.
    package struct Peer {
        package let node: NodeID
        /// Whether the peer can help decide which runs (processes of nodes) are final. The peer must have reported its
        /// current process. It must also understand cursor entries that cover several ended runs. An older build would
        /// misread such an entry and resend messages that the client already has.
        package let canAgree: Bool
        /// The digest on which the peer and this node agree, and since when they have agreed.
        package let agreement: (digest: UInt64, since: MonotonicTime)?

        package init(node: NodeID, canAgree: Bool, agreement: (digest: UInt64, since: MonotonicTime)?) {
            self.node = node
            self.canAgree = canAgree
            self.agreement = agreement
        }
    }

    package init() {}

    /// Checks whether the reachable peers have the same records of ended runs (past processes) as this node.
    ///
    /// - Parameters:
    ///   - digest: a hash of how far this node has synced the records of each ended run.
    ///   - members: all other members of the cluster.
    ///   - isAlone: whether this node is configured to join a cluster but has not met a peer yet. In that case, it
    ///     cannot know which records the peers have.
    ///   - interval: how long a peer must have reported `digest` before the peer counts as agreeing.
    /// - Returns: whether the caller must call ``update(_:through:)``. True if all reachable peers report `digest`, and
    ///   something has changed since the last update: either the digest, or whether all members agree on it.
    package mutating func compare(
        _ digest: UInt64, with peers: [Peer], members: Set<NodeID>, isAlone: Bool, interval: Duration,
        at now: MonotonicTime
    ) -> Bool {
        let began = self.began ?? now
        self.began = began
        guard peers.allSatisfy({ $0.agreement?.digest == digest }),
            // If there are no peers, wait for `interval`: a node that has just started may not have met them yet.
            !peers.isEmpty || now - began >= interval
        else { return false }
        let agreed = peers.filter { peer in
            peer.canAgree && peer.agreement.map { now - $0.since >= interval } ?? false
        }
        let isComplete = !isAlone && members.isSubset(of: agreed.map(\.node))
        if let compared, compared == (digest, isComplete) { return false }
        compared = (digest, isComplete)
        return true
    }

    /// Stores, for each node, the newest ended run (past process) that the peers agree on.
    ///
    /// - Parameter sequence: this node has synced the records of these runs up to this local sequence number.
    /// - Returns: whether ``runs`` has changed.
    package mutating func update(_ ended: [NodeID: Epoch], through sequence: UInt64) -> Bool {
        let complete = compared?.isComplete == true ? ended : runs.complete
        guard complete != runs.complete || ended != runs.reachableComplete else { return false }
        runs = EndedRuns(complete: complete, reachableComplete: ended, through: sequence)
        return true
    }
}
