import Model

/// Finds which of this node's records are on enough nodes to count as `replicated`. A record must be synced on a
/// majority of the configured replicas, for example on 3 of 5. If the cluster has fewer members than the configured
/// number of replicas, a majority of the members is enough.
package struct ReplicatedCount {
    private let replicas: Int
    private let minimumMembers: Int
    /// The number of cluster members according to the replicated metadata, at least 1.
    private var members: Int
    /// The nodes that an operator removed. They do not count towards the majority, even if they have synced a record.
    package private(set) var removed: Set<NodeID> = []
    /// All of this node's records up to this local sequence number are replicated.
    package private(set) var through: UInt64 = 0

    /// - Parameters:
    ///   - replicas: the intended number of nodes that store each record.
    ///   - minimumMembers: the cluster is treated as having at least this many members, even if `members` is smaller.
    package init(replicas: Int, minimumMembers: Int, members: Int) {
        self.replicas = replicas
        self.minimumMembers = minimumMembers
        self.members = members
    }

    /// How many peers form a majority together with this node.
    var peersNeeded: Int { min(replicas, max(members, minimumMembers)) / 2 }

    /// Reads the number of members and the removed nodes.
    package mutating func update(from roster: Roster) {
        members = max(1, roster.members.count)
        if roster.departed.count != removed.count { removed = Set(roster.departed.keys) }
    }

    /// Updates ``through``. Both parameters use this node's local sequence numbers.
    ///
    /// - Parameters:
    ///   - own: how far this node's records are synced to its own disk.
    ///   - peers: how far this node's records are synced to each peer's disk.
    /// - Returns: the new value of ``through``; nil if it has not changed.
    package mutating func count(own: UInt64, peers: [(node: NodeID, through: UInt64)]) -> UInt64? {
        var through = own
        if peersNeeded > 0 {
            // Find the highest sequence number that at least `peersNeeded` peers have synced. The nested loop avoids
            // the allocation that sorting would need, and it is cheap because there are few peers.
            let counted = removed.isEmpty ? peers : peers.filter { !removed.contains($0.node) }
            var reached = self.through
            for peer in counted where peer.through > reached {
                if counted.count(where: { $0.through >= peer.through }) >= peersNeeded { reached = peer.through }
            }
            through = min(own, reached)
        }
        guard through > self.through else { return nil }
        self.through = through
        return through
    }
}
