/// The other live nodes, as one node sees them.
package struct LivingPeers: Equatable, Sendable {
    /// The id and current epoch of each live node, sorted. A node is listed only when both its id and its epoch are
    /// known.
    package let runs: [Origin]
    /// The nodes that this node cannot reach, although other nodes report them as alive. The list is sorted.
    package let unreachable: [NodeID]
    /// Nodes that currently cannot write to their disks. No peer messages are sent to them.
    package let unwritable: [NodeID]
    /// Nodes that are not in `runs`, but were recently in contact with this node and may be serving clients:
    ///
    /// - Nodes that have just started, and have not reported their epoch yet.
    /// - Nodes that gossip does not report as alive, for example because of a flood of packets at a gossip port.
    package let stillHeard: [NodeID]
    /// Says which past node processes have had all their records replicated.
    package let ended: EndedRuns

    package init(
        runs: [Origin], unreachable: [NodeID] = [], unwritable: [NodeID] = [], stillHeard: [NodeID] = [],
        ended: EndedRuns = EndedRuns()
    ) {
        self.runs = runs
        self.unreachable = unreachable
        self.unwritable = unwritable
        self.stillHeard = stillHeard
        self.ended = ended
    }
}

/// Tracks whether the records from each node's earlier runs are fully replicated.
package struct EndedRuns: Equatable, Sendable {
    /// An *epoch* is one run of a node's process. For each node, this dictionary has the latest epoch that has ended
    /// and is fully replicated: every member of the cluster has all the node's records from that epoch and earlier
    /// ones.
    package var complete: [NodeID: Epoch]
    /// For each node, the latest epoch that has ended and is replicated to all reachable members. These members and
    /// this node all have the same records from that epoch. Unlike ``complete``, this ignores unreachable members.
    package var reachableComplete: [NodeID: Epoch]
    /// A local sequence number. The epochs in `complete` and `reachableComplete` have no records after this number. An
    /// event loop must deliver all records up to this number before it relies on either property.
    package var through: UInt64

    package init(complete: [NodeID: Epoch] = [:], reachableComplete: [NodeID: Epoch] = [:], through: UInt64 = 0) {
        self.complete = complete
        self.reachableComplete = reachableComplete
        self.through = through
    }
}
