/// The other live nodes, as one node sees them.
package struct LivingPeers: Equatable, Sendable {
    /// The current origins of the live nodes, sorted. Nodes whose origin is not known yet are left out.
    package let runs: [Origin]
    /// Nodes that this node cannot reach although others report them as alive, sorted.
    package let unreachable: [NodeID]
    /// The ended runs that are replicated to all nodes, or to all reachable ones.
    package let ended: EndedRuns

    package init(runs: [Origin], unreachable: [NodeID] = [], ended: EndedRuns = EndedRuns()) {
        self.runs = runs
        self.unreachable = unreachable
        self.ended = ended
    }
}

/// Tracks how far the records of ended runs have been replicated. An ended run writes no new records.
package struct EndedRuns: Equatable, Sendable {
    /// For each node, the epoch of its newest fully replicated run. Every member has all records of this ended run and
    /// of the node's earlier runs.
    package var complete: [NodeID: Epoch]
    /// Like ``complete``, but ignores unreachable members. For the runs up to this epoch, this node has the same
    /// records as every member that it can reach.
    package var level: [NodeID: Epoch]
    /// An event loop must have delivered everything up to this local sequence number before it may use these values.
    package var through: UInt64

    package init(complete: [NodeID: Epoch] = [:], level: [NodeID: Epoch] = [:], through: UInt64 = 0) {
        self.complete = complete
        self.level = level
        self.through = through
    }
}
