import Model

/// The nodes that are considered alive but that this node cannot reach, and when each became unreachable.
struct UnreachableNodes {
    private(set) var nodes: Set<NodeID> = []
    private var since: [NodeID: MonotonicTime] = [:]

    var isEmpty: Bool { nodes.isEmpty }

    func contains(_ node: NodeID) -> Bool { nodes.contains(node) }

    /// Whether `node` has been unreachable for at least `duration` without interruption.
    func contains(_ node: NodeID, for duration: Duration, at now: MonotonicTime) -> Bool {
        since[node].map { now - $0 >= duration } ?? false
    }

    /// Replaces the set of unreachable nodes.
    ///
    /// - Returns: the nodes that were added to the set (`lost`) and removed from it (`recovered`), each sorted.
    mutating func update(_ nodes: Set<NodeID>, at now: MonotonicTime) -> (lost: [NodeID], recovered: [NodeID]) {
        let change = (lost: nodes.subtracting(self.nodes).sorted(), recovered: self.nodes.subtracting(nodes).sorted())
        for node in change.lost { since[node] = now }
        for node in change.recovered { since[node] = nil }
        self.nodes = nodes
        return change
    }
}
