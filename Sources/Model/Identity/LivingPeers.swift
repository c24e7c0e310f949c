/// The other live nodes, as one node sees them.
package struct LivingPeers: Equatable, Sendable {
    /// The id and current epoch of each live node, sorted. A node is listed only when both its id and its epoch are
    /// known.
    package let runs: [Origin]
    /// Nodes that this node cannot reach although others report them as alive, sorted.
    package let unreachable: [NodeID]
    /// Nodes that currently cannot write to their disks. No peer messages are sent to them.
    package let unwritable: [NodeID]
    /// Some records were written by processes that have since exited. This value says how far those records have been
    /// replicated.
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
    /// Like ``complete``, but only the reachable members count. They and this node must have the same records for the
    /// epoch.
    package var reachableComplete: [NodeID: Epoch]
    /// An event loop must not rely on `complete` or `reachableComplete` until it has delivered all records up to this
    /// local sequence number. Before that, the loop may still lack records from an epoch that counts as replicated.
    package var through: UInt64

    package init(complete: [NodeID: Epoch] = [:], reachableComplete: [NodeID: Epoch] = [:], through: UInt64 = 0) {
        self.complete = complete
        self.reachableComplete = reachableComplete
        self.through = through
    }
}
