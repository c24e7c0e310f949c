/// The other live nodes, as one node sees them.
package struct LivingPeers: Equatable, Sendable {
    /// The id and current epoch of each live node, sorted. A node is listed only when both its id and its epoch are
    /// known.
    package let runs: [Origin]
    /// Nodes that this node cannot reach although others report them as alive, sorted.
    package let unreachable: [NodeID]
    /// Nodes that currently cannot write to their disks. No peer messages are sent to them.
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

/// Tracks the replication of records that were written by processes that have since exited.
package struct EndedRuns: Equatable, Sendable {
    /// For each node, the latest epoch that has ended and is fully replicated. Every cluster member has all records
    /// that the node wrote in that epoch or earlier. An epoch ends when the node's process exits.
    package var complete: [NodeID: Epoch]
    /// Like ``complete``, but ignores unreachable members. An epoch counts as replicated as soon as this node and all
    /// reachable members have the same records from it.
    package var reachableComplete: [NodeID: Epoch]
    /// An event loop must deliver all records up to this local sequence number before it relies on `complete` or
    /// `reachableComplete`. Until then, it may be missing records from the epochs listed there.
    package var through: UInt64

    package init(complete: [NodeID: Epoch] = [:], reachableComplete: [NodeID: Epoch] = [:], through: UInt64 = 0) {
        self.complete = complete
        self.reachableComplete = reachableComplete
        self.through = through
    }
}
