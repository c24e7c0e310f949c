/// The other live nodes, as one node sees them.
package struct LivingPeers: Equatable, Sendable {
    /// The id and current epoch of each live node, sorted. A node is left out until both values are known.
    package let runs: [Origin]
    /// Nodes that this node cannot reach although others report them as alive, sorted.
    package let unreachable: [NodeID]
    /// How far the records that nodes wrote before they stopped or restarted have been replicated.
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
    /// For each node, the epoch of its newest run that has ended and is fully replicated. Every cluster member has all
    /// records of that run and of the node's earlier runs.
    package var complete: [NodeID: Epoch]
    /// Like ``complete``, but ignores unreachable members. Up to this epoch of a node, the local node and all members
    /// that it can reach have the same records from that node.
    package var reachableComplete: [NodeID: Epoch]
    /// An event loop may use `complete` and `reachableComplete` only after it has delivered all records up to this
    /// local sequence number.
    package var through: UInt64

    package init(complete: [NodeID: Epoch] = [:], reachableComplete: [NodeID: Epoch] = [:], through: UInt64 = 0) {
        self.complete = complete
        self.reachableComplete = reachableComplete
        self.through = through
    }
}
