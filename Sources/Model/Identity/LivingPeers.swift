/// The other live nodes, as one node sees them.
package struct LivingPeers: Equatable, Sendable {
    /// The id and current epoch of each live node, sorted. A node is listed only when both its id and its epoch are
    /// known.
    package let runs: [Origin]
    /// Nodes that this node cannot reach although others report them as alive, sorted.
    package let unreachable: [NodeID]
    /// Tracks the replication of the records that nodes wrote before they stopped or restarted.
    package let ended: EndedRuns

    package init(runs: [Origin], unreachable: [NodeID] = [], ended: EndedRuns = EndedRuns()) {
        self.runs = runs
        self.unreachable = unreachable
        self.ended = ended
    }
}

/// Tracks the replication of records from ended runs. A run lasts from the start of a node's process until that process
/// stops. An ended run gets no new records.
package struct EndedRuns: Equatable, Sendable {
    /// For each node, the epoch of its newest fully replicated run (one lifetime of the node's process). Every cluster
    /// member has all records of that run and of the node's earlier runs.
    package var complete: [NodeID: Epoch]
    /// Like ``complete``, but ignores unreachable members. For each node, the value is an epoch (a run of the node's
    /// process). This node and all reachable members have the same records from that epoch and from earlier epochs.
    package var reachableComplete: [NodeID: Epoch]
    /// A local sequence number. An event loop must deliver all records up to this number before it uses `complete` or
    /// `reachableComplete`.
    package var through: UInt64

    package init(complete: [NodeID: Epoch] = [:], reachableComplete: [NodeID: Epoch] = [:], through: UInt64 = 0) {
        self.complete = complete
        self.reachableComplete = reachableComplete
        self.through = through
    }
}
