import Model

/// Why a starting node is not up to date yet. The *registry* is the cluster metadata.
package enum StartupLag: Hashable, Sendable {
    /// No peer is known to be alive.
    case noPeer
    /// A living peer may be ahead, but there is no working replication connection to it.
    case connecting
    /// These connected peers have registry records that this node lacks, or have not yet reported their records.
    case fetching(from: [NodeID])
    /// These connected peers had records at the first contact that this node has not stored yet. `missing` gets smaller
    /// as they arrive.
    case replaying(from: [NodeID], missing: UInt64)
    /// This node has the metadata from every live peer found so far, but there may be more peers. At least one cluster
    /// member or configured join address has not answered yet.
    case unknownPeers
    /// This node lacks messages and cannot get them, because their holders are unreachable or its own disk is full.
    case incomplete
    case caughtUp

    /// The connected peers whose records the node is waiting for.
    package var awaitedPeers: [NodeID] {
        switch self {
        case .fetching(let peers), .replaying(let peers, _): peers
        case .noPeer, .connecting, .unknownPeers, .incomplete, .caughtUp: []
        }
    }
}

/// Decides how long a starting node waits before it serves clients.
///
/// A new or restarted node has outdated cluster metadata. If it served clients at once, they could use revoked
/// permissions or change topics that belong to someone else. So the node first gets the metadata from its peers. It
/// gives up on peers that do not respond, because both sides of a network partition must keep working. It never
/// gives up on a connected peer's metadata, because a client that slows down replication could outlast any limit.
///
/// The node also waits for the messages that it has missed. Otherwise it would show rows that were deleted long ago,
/// even to users who got access only afterwards. This wait ends if the messages stop arriving.
package struct StartupWait {
    /// How long the node looks for its first peer.
    private static let firstPeerLimit = Duration.seconds(3)
    /// How long a starting node keeps looking for more peers. The first peers that it finds may have just started too,
    /// and have outdated metadata. An up-to-date peer can take up to 1 s to notice this node.
    private static let furtherPeersLimit = Duration.milliseconds(1_500)
    /// How long a starting node waits for a replication connection to a live peer.
    private static let laneLimit = Duration.seconds(5)
    /// How long a starting node waits for the next of the messages that it has missed.
    private static let progressLimit = Duration.seconds(10)

    private let began: MonotonicTime
    private var lastFetch: MonotonicTime
    private var lastMissing: UInt64 = 0

    package init(at now: MonotonicTime) {
        began = now
        lastFetch = now
    }

    /// Returns whether the node must keep waiting.
    package mutating func continues(with lag: StartupLag, at now: MonotonicTime) -> Bool {
        switch lag {
        case .noPeer: return now - lastFetch < Self.firstPeerLimit
        case .connecting: return now - lastFetch < Self.laneLimit
        case .fetching:
            lastFetch = now
            return true
        case .replaying(_, let missing):
            if missing != lastMissing { (lastMissing, lastFetch) = (missing, now) }
            return now - lastFetch < Self.progressLimit
        case .unknownPeers: return now - began < Self.furtherPeersLimit
        case .incomplete, .caughtUp: return false
        }
    }
}
