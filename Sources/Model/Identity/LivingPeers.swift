/// The other live nodes, as one node sees them.
package struct LivingPeers: Equatable, Sendable {
    /// The id and current epoch of each live node, sorted. A node is listed only when both its id and its epoch are
    /// known.
    package let runs: [Origin]
    /// Nodes that this node cannot reach although others report them as alive, sorted.
    package let unreachable: [NodeID]
    /// Nodes whose disks refuse records. They receive no peer messages either.
    package let unwritable: [NodeID]
    /// Tracks the replication of the records that nodes wrote before they stopped or restarted.
    package let ended: EndedRuns

    package init(runs: [Origin], unreachable: [NodeID] = [], unwritable: [NodeID] = [], ended: EndedRuns = EndedRuns())
    {
        self.runs = runs
        self.unreachable = unreachable
        self.unwritable = unwritable
        self.ended = ended
    }
}

/// Tracks the replication of records from ended runs. A run lasts from the start of a node's process until that process
/// stops. An ended run gets no new records.
package struct EndedRuns: Equatable, Sendable {
    /// For each node, the epoch of its newest fully replicated run (one lifetime of the node's process). Every cluster
    /// member has all records of that run and of the node's earlier runs.
    package var complete: [NodeID: Epoch]
    /// Like ``complete``, but a run already counts as replicated when this node and all reachable members have the same
    /// records from it. Unreachable members are ignored.
    package var reachableComplete: [NodeID: Epoch]
    /// The local sequence number by which this node had received the records of the listed runs. An event loop must
    /// deliver all records up to this number before it uses `complete` or `reachableComplete`.
    package var through: UInt64

    package init(complete: [NodeID: Epoch] = [:], reachableComplete: [NodeID: Epoch] = [:], through: UInt64 = 0) {
        self.complete = complete
        self.reachableComplete = reachableComplete
        self.through = through
    }
}
