import Model

/// What an event loop knows about the other nodes.
package struct Peers {
    /// The id and current epoch of every other live node, including those that this node cannot reach.
    package private(set) var runs: Set<Origin> = []
    /// Nodes that this node cannot reach, but that are not yet considered dead. This node sends no requests or queue
    /// group messages to their clients.
    private(set) var unreachable = UnreachableNodes()
    /// Nodes that cannot write records to disk.
    private(set) var unwritable: [NodeID] = []
    /// Nodes that were recently in contact with this node, but are considered dead or have not reported their epoch.
    private(set) var stillHeard: [NodeID] = []
    /// For each node, which of its past runs are fully replicated. A run lasts from the start of the node's process
    /// until it exits.
    package private(set) var ended = EndedRuns()
    /// When each node went down or became unreachable. Omits nodes that this node has never reached.
    private(set) var lostSince: [NodeID: WallTime] = [:]
    /// When this node last reached a node that it had lost; nil if it never has.
    private(set) var lastRecovery: MonotonicTime?

    package init() {}

    package struct Change {
        /// Nodes that have become unreachable, sorted.
        let lost: [NodeID]
        /// Nodes that no longer count as unreachable, sorted. Each is either reachable again, or has left the cluster.
        let recovered: [NodeID]
        let hasEndedRuns: Bool

        var affectsReachability: Bool { !lost.isEmpty || !recovered.isEmpty }
    }

    /// The other nodes that are alive and reachable, sorted.
    var reachable: [NodeID] { Set(runs.map(\.node)).filter { !unreachable.contains($0) }.sorted() }

    /// The other nodes that are alive, whether or not they are reachable.
    var living: Set<NodeID> { unreachable.nodes.union(runs.map(\.node)) }

    /// The nodes that must confirm a loss of access: the living ones, and dead ones that were recently in contact.
    var possiblyServing: Set<NodeID> { living.union(stillHeard) }

    /// The living nodes and all that this node has lost, sorted. Some may have left the cluster.
    var known: [NodeID] { possiblyServing.union(lostSince.keys).sorted() }

    /// Whether a node is alive and reachable.
    package func reaches(_ node: NodeID) -> Bool { !unreachable.contains(node) && runs.contains { $0.node == node } }

    package mutating func update(_ peers: LivingPeers, at now: Now) -> Change {
        let (lost, recovered) = unreachable.update(Set(peers.unreachable), at: now.monotonic)
        let reached = Set(peers.runs.map(\.node)).subtracting(peers.unreachable)
        for node in Set(runs.map(\.node)).subtracting(reached) where lostSince[node] == nil {
            lostSince[node] = now.wall
        }
        for node in reached where lostSince.removeValue(forKey: node) != nil { lastRecovery = now.monotonic }
        unwritable = peers.unwritable
        stillHeard = peers.stillHeard
        defer { (runs, ended) = (Set(peers.runs), peers.ended) }
        return Change(lost: lost, recovered: recovered, hasEndedRuns: ended != peers.ended)
    }
}
