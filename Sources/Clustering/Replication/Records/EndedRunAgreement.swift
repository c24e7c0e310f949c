import Model

/// Determines which ended runs (past epochs of a node) are final. A run is final when no node will receive any more of
/// its records.
///
/// Each start of a node begins a new run with its own journals, and only that node writes to them. Once all members
/// have the same records of an ended run, no more can arrive. Then a single cursor entry can represent this run and all
/// earlier ones.
package struct EndedRunAgreement {
    /// The ended runs from which no more records are expected.
    package private(set) var runs = EndedRuns()
    /// The digest that was last compared, and whether all members agreed on it.
    private var compared: (digest: UInt64, isComplete: Bool)?
    /// When the first comparison was made.
    private var began: MonotonicTime?

    /// What a reachable peer has reported.
    package struct Peer {
        package let node: NodeID
        /// Whether the peer has reported its current run and supports cursor entries for ended runs. An older build
        /// would misread such an entry and resend messages that the client already has.
        package let canAgree: Bool
        /// The digest on which the peer agrees with this node, and since when.
        package let agreement: (digest: UInt64, since: MonotonicTime)?

        package init(node: NodeID, canAgree: Bool, agreement: (digest: UInt64, since: MonotonicTime)?) {
            self.node = node
            self.canAgree = canAgree
            self.agreement = agreement
        }
    }

    package init() {}

    /// Compares this node's records of ended runs with those of the reachable peers.
    ///
    /// - Parameters:
    ///   - digest: this node's hash of the journals of ended runs.
    ///   - members: all other members in the registry.
    ///   - isAlone: whether this node is configured to join a cluster but has not met a peer yet, and so cannot know
    ///     which records the peers have.
    ///   - interval: how long all members must have agreed.
    /// - Returns: whether the peers agree with this node, and the digest or the completeness of the agreement has
    ///   changed. If so, ``update(_:through:)`` must be called.
    package mutating func compare(
        _ digest: UInt64, with peers: [Peer], members: Set<NodeID>, isAlone: Bool, interval: Duration,
        at now: MonotonicTime
    ) -> Bool {
        let began = self.began ?? now
        self.began = began
        guard peers.allSatisfy({ $0.agreement?.digest == digest }),
            // A node that has just started may not have met the others yet.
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

    /// Stores, for each node, the newest ended run that the peers agree on.
    ///
    /// - Parameter sequence: the local sequence number up to which these runs are synced on this node.
    /// - Returns: whether ``runs`` has changed.
    package mutating func update(_ ended: [NodeID: Epoch], through sequence: UInt64) -> Bool {
        let complete = compared?.isComplete == true ? ended : runs.complete
        guard complete != runs.complete || ended != runs.level else { return false }
        runs = EndedRuns(complete: complete, level: ended, through: sequence)
        return true
    }
}
