/// The other live nodes, as one node sees them.
package struct LivingPeers: Equatable, Sendable {
    /// The id and current epoch of each live node, sorted. A node is listed only when both its id and its epoch are
    /// known.
    package let runs: [Origin]
    /// Nodes that this node cannot reach although others report them as alive, sorted.
    package let unreachable: [NodeID]
    /// Nodes that currently cannot write to their disks. No peer messages are sent to them.
    package let unwritable: [NodeID]
    /// Replication progress for the records that nodes wrote in earlier runs of their processes.
    package let ended: EndedRuns

    package init(runs: [Origin], unreachable: [NodeID] = [], unwritable: [NodeID] = [], ended: EndedRuns = EndedRuns())
    {
        self.runs = runs
        self.unreachable = unreachable
        self.unwritable = unwritable
        self.ended = ended
    }
}

/// Tracks whether the records from each node's earlier runs are fully replicated.
package struct EndedRuns: Equatable, Sendable {
    /// For each node, the latest epoch that has ended and is fully replicated. (An epoch is one run of the node's
    /// process.) Every member of the cluster has all the records that the node wrote up to the end of that epoch.
    package var complete: [NodeID: Epoch]
    /// Like ``complete``, but ignores unreachable members. An epoch is listed once this node and all reachable members
    /// have the same records from it.
    package var reachableComplete: [NodeID: Epoch]
    /// An event loop may use `complete` and `reachableComplete` only after it has delivered all records up to this
    /// local sequence number. Until then, some records of those epochs may not have reached the loop.
    package var through: UInt64

    package init(complete: [NodeID: Epoch] = [:], reachableComplete: [NodeID: Epoch] = [:], through: UInt64 = 0) {
        self.complete = complete
        self.reachableComplete = reachableComplete
        self.through = through
    }
}
