import Model

/// Decides when an exited process is *final*. A process is final once no node will receive any more of its records.
///
/// Each process writes its own sequences of records, and no other process adds to them. So an exited process is final
/// when all cluster members hold the same records from it.
///
/// This keeps client cursors short. A cursor normally needs one entry for each process. But a final process can share
/// one entry with all earlier processes of the same node.
package struct EndedRunAgreement {
    /// The ended runs (past processes of nodes) from which no more records are expected.
    package private(set) var runs = EndedRuns()
    /// The result of the last comparison in which all reachable peers had the same records as this node. `digest` is a
    /// hash of those records. `isComplete` says whether all other members had reported that hash for long enough.
    private var compared: (digest: UInt64, isComplete: Bool)?
    /// When the first comparison was made.
    private var began: MonotonicTime?

    /// What a reachable peer has reported.
    package struct Peer {
        package let node: NodeID
        /// Whether this peer's agreement counts when the nodes check that they have all records of an exited process.
        /// It counts only if the peer has identified its current process and runs a recent version of Roost.
        ///
        /// The version matters because the nodes shorten their clients' cursors once they agree. An older version would
        /// misread a shortened cursor and deliver duplicates.
        package let canAgree: Bool
        /// Set if this node and the peer have the same digest (a hash of the stored records). `since` is the time when
        /// the two digests became equal.
        package let agreement: (digest: UInt64, since: MonotonicTime)?

        package init(node: NodeID, canAgree: Bool, agreement: (digest: UInt64, since: MonotonicTime)?) {
            self.node = node
            self.canAgree = canAgree
            self.agreement = agreement
        }
    }

    package init() {}

    /// Checks whether the reachable peers have the same records from exited processes as this node.
    ///
    /// - Parameters:
    ///   - digest: a hash of how far this node has synced the records of each exited process.
    ///   - members: all other members of the cluster.
    ///   - isAlone: whether this node is configured to join a cluster but has not met a peer yet.
    ///   - interval: how long a peer must have reported `digest` before it counts as agreeing.
    /// - Returns: true if all reachable peers report `digest`. The caller must then call ``update(_:through:)``. After
    ///   returning true once, the method returns false until something changes: either `digest`, or whether all members
    ///   agree.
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

    /// Records which past processes are finished: this node expects no more records from them.
    ///
    /// - Parameters:
    ///   - ended: for each node, the epoch of its most recent finished process.
    ///   - sequence: the local sequence number up to which this node has synced the records of the finished processes.
    /// - Returns: whether ``runs`` has changed.
    package mutating func update(_ ended: [NodeID: Epoch], through sequence: UInt64) -> Bool {
        let complete = compared?.isComplete == true ? ended : runs.complete
        guard complete != runs.complete || ended != runs.reachableComplete else { return false }
        runs = EndedRuns(complete: complete, reachableComplete: ended, through: sequence)
        return true
    }
}
