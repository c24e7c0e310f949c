import Model

/// Why a starting node does not have an up-to-date registry (the cluster metadata) yet.
package enum RegistryLag: Hashable, Sendable {
    /// No peer is known to be alive.
    case noPeer
    /// A living peer has not yet reported which records it has.
    case connecting
    /// A living peer has registry records that this node lacks. `progress` changes whenever more records arrive.
    case fetching(progress: UInt64)
    /// This node has the metadata from every live peer found so far, but there may be more peers. At least one cluster
    /// member or configured join address has not answered yet.
    case unknownPeers
    case caughtUp
}

/// Decides how long a starting node waits before it serves clients.
///
/// A new or restarted node has outdated cluster metadata. If it served clients at once, they could use revoked
/// permissions or change topics that belong to someone else. So the node first gets the metadata from its peers. It
/// gives up on peers that do not respond, because both sides of a network partition must keep working.
package struct StartupWait {
    /// How long the node looks for its first peer.
    private static let firstPeerLimit = Duration.seconds(3)
    /// How long a starting node keeps looking for more peers. The first peers that it finds may have just started too,
    /// and have outdated metadata. An up-to-date peer can take up to 1 s to notice this node.
    private static let furtherPeersLimit = Duration.milliseconds(1_500)
    /// How long a starting node waits for a live peer to report which records the peer has. The timer restarts whenever
    /// the starting node receives records that it was missing.
    private static let laneLimit = Duration.seconds(5)
    /// How long the node waits for the next missing record to arrive. This is long enough to repeat a failed request.
    private static let stallLimit = Duration.seconds(10)
    /// The limit on the total wait. Without it, a node would never start if its peers write records faster than it can
    /// copy them.
    private static let totalLimit = Duration.seconds(300)

    private let began: MonotonicTime
    private var progress: UInt64?
    private var lastProgress: MonotonicTime

    package init(at now: MonotonicTime) {
        began = now
        lastProgress = now
    }

    /// Returns whether the node must keep waiting.
    package mutating func continues(with lag: RegistryLag, at now: MonotonicTime) -> Bool {
        guard now - began < Self.totalLimit else { return false }
        switch lag {
        case .noPeer: return now - lastProgress < Self.firstPeerLimit
        case .connecting: return now - lastProgress < Self.laneLimit
        case .fetching(let latest):
            if latest != progress { (progress, lastProgress) = (latest, now) }
            return now - lastProgress < Self.stallLimit
        case .unknownPeers: return now - began < Self.furtherPeersLimit
        case .caughtUp: return false
        }
    }
}
