import Model

/// What a starting node still needs in order to have the registry of its peers.
package enum RegistryLag: Hashable, Sendable {
    /// No peer is known to be alive.
    case noPeer
    /// A living peer has not yet reported which records it has.
    case connecting
    /// A living peer has registry records that this node lacks. `progress` changes while they are on their way.
    case fetching(progress: UInt64)
    /// This node has the registry of every living peer. But there is no news of some member or address to join.
    case unknownPeers
    case caughtUp
}

/// Decides how long a starting node keeps its clients out.
///
/// The registry of a new or restarted node is out of date. If the node served clients, they could use rights that they
/// have lost, or create and change a topic that belongs to somebody else. So the node first gets the registry of its
/// peers. It gives up on peers that do not respond, because both sides of a network partition must keep working.
package struct StartupWait {
    /// How long the node looks for its first peer.
    private static let firstPeerLimit = Duration.seconds(3)
    /// How long the node looks for further peers, counted from the start. This matters if the peers that it has found
    /// have just started too. A running peer needs up to 1 s to notice a restarted node.
    private static let furtherPeersLimit = Duration.milliseconds(1_500)
    /// How long the node waits for the lane to a living peer, counted from the start or the last progress.
    private static let laneLimit = Duration.seconds(5)
    /// How long the node waits for missing records while none arrive. It is long enough to repeat a pull that failed.
    private static let stallLimit = Duration.seconds(10)
    /// The longest wait. Without it, a node that copies more slowly than its peers write would never start.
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
