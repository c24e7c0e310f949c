import Model

/// Why a starting node does not have an up-to-date registry (the cluster metadata) yet.
package enum RegistryLag: Hashable, Sendable {
    /// No peer is known to be alive.
    case noPeer
    /// A living peer may be ahead, but there is no working replication connection to it.
    case connecting
    /// These connected peers have registry records that this node lacks, or have not yet reported their records.
    case fetching(from: [NodeID])
    /// This node has the metadata from every live peer found so far, but there may be more peers. At least one cluster
    /// member or configured join address has not answered yet.
    case unknownPeers
    case caughtUp
}

/// Decides how long a starting node waits before it serves clients.
///
/// A new or restarted node has outdated cluster metadata. If it served clients at once, they could use revoked
/// permissions or change topics that belong to someone else. So the node first gets the metadata from its peers. It
/// gives up on peers that do not respond, because both sides of a network partition must keep working. It never
/// gives up on a connected peer, because a client that slows down replication could outlast any limit.
package struct StartupWait {
    /// How long the node looks for its first peer.
    private static let firstPeerLimit = Duration.seconds(3)
    /// How long a starting node keeps looking for more peers. The first peers that it finds may have just started too,
    /// and have outdated metadata. An up-to-date peer can take up to 1 s to notice this node.
    private static let furtherPeersLimit = Duration.milliseconds(1_500)
    /// How long a starting node waits for a replication connection to a live peer.
    private static let laneLimit = Duration.seconds(5)

    private let began: MonotonicTime
    private var lastFetch: MonotonicTime

    package init(at now: MonotonicTime) {
        began = now
        lastFetch = now
    }

    /// Returns whether the node must keep waiting.
    package mutating func continues(with lag: RegistryLag, at now: MonotonicTime) -> Bool {
        switch lag {
        case .noPeer: return now - lastFetch < Self.firstPeerLimit
        case .connecting: return now - lastFetch < Self.laneLimit
        case .fetching:
            lastFetch = now
            return true
        case .unknownPeers: return now - began < Self.furtherPeersLimit
        case .caughtUp: return false
        }
    }
}
