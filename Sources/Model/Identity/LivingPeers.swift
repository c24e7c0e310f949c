/// The other live nodes, as one node sees them.
package struct LivingPeers: Equatable, Sendable {
    /// The id of each live node, with the epoch that identifies its current process, sorted. A node is omitted until
    /// both values are known.
    package let runs: [Origin]
    /// Nodes that this node cannot reach although others report them as alive, sorted.
    package let unreachable: [NodeID]
    /// Replication progress for the records that nodes wrote before they stopped or restarted.
    package let ended: EndedRuns

    package init(runs: [Origin], unreachable: [NodeID] = [], ended: EndedRuns = EndedRuns()) {
        self.runs = runs
        self.unreachable = unreachable
        self.ended = ended
    }
}

/// Tracks how far the records of ended runs have been replicated. A run of a node ends when the node's process stops,
/// so an ended run gets no new records.
package struct EndedRuns: Equatable, Sendable {
    /// For each node, the epoch of the newest fully replicated run. A run is the time from a start of the node's
    /// process to the next stop. Every cluster member has all records of that run and of the node's earlier runs.
    package var complete: [NodeID: Epoch]
    /// Like ``complete``, but ignores unreachable members. For each node, the value is an epoch (a run of the node's
    /// process). All reachable members, including this node, have the same records of that run and of earlier runs.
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
