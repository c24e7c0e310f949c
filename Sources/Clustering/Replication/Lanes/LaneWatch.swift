import Model

/// Detects members that are alive but exchange no frames with this node. This happens, for example, when a firewall
/// blocks the replication (bus) port.
package struct LaneWatch {
    /// When the connection to a peer stopped working, and whether the outage was reported.
    private struct Outage {
        let since: MonotonicTime
        var isReported = false
    }

    /// What to report about a peer.
    package enum Finding: Equatable {
        case down
        case up
    }

    private var outages: [NodeID: Outage] = [:]

    package init() {}

    /// Records whether the connection (lane) to a living peer works.
    ///
    /// - Returns: the change to report, or nil if there is none. The result is `down` when an outage has lasted for
    ///   `limit`, and `up` when that outage ends. Each is returned only once per outage.
    package mutating func observe(_ peer: NodeID, isUp: Bool, limit: Duration, at now: MonotonicTime) -> Finding? {
        guard !isUp else { return outages.removeValue(forKey: peer)?.isReported == true ? .up : nil }
        let outage = outages[peer] ?? Outage(since: now)
        let isDue = !outage.isReported && now - outage.since >= limit
        outages[peer] = Outage(since: outage.since, isReported: outage.isReported || isDue)
        return isDue ? .down : nil
    }

    /// Whether the connection to a peer has been reported as down.
    package func isDown(_ peer: NodeID) -> Bool { outages[peer]?.isReported == true }

    /// Forgets the outages of all members that are not in `living`. The connection to a dead member is not expected to
    /// work.
    package mutating func keep(_ living: Set<NodeID>) {
        guard !outages.isEmpty else { return }
        outages = outages.filter { living.contains($0.key) }
    }
}
