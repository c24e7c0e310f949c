import Broker
import Model
import Synchronization

/// The event loops that serve clients.
final class ClientLoops: Sendable {
    /// The handles that other threads use to call the event loops, keyed by loop index.
    private let ports = Mutex<[Int: FrontPort]>([:])
    private let ordered = Mutex<[FrontPort]>([])

    /// The handles of all loops, ordered by loop index.
    var all: [FrontPort] { ordered.withLock { $0 } }

    subscript(loop: Int) -> FrontPort? { ports.withLock { $0[loop] } }

    func add(_ port: FrontPort, loop: Int) {
        ports.withLock { ports in
            ports[loop] = port
            let sorted = ports.sorted { $0.key < $1.key }.map(\.value)
            ordered.withLock { $0 = sorted }
        }
    }

    /// Tells all loops that the records up to this local sequence number are synced. The loops then answer the
    /// publishers that wait for a `stored` ack.
    func reportDurable(through sequence: UInt64) {
        for port in all { port.durable(through: sequence) }
    }

    /// Whether a publisher on any loop waits for a `replicated` ack.
    var isReplicationAwaited: Bool { all.contains(where: \.replicas.isAwaited) }

    /// Tells all event loops that the records up to this local sequence number are replicated. The loops then answer
    /// the publishers that wait for a `replicated` ack.
    func reportReplicated(through sequence: UInt64) {
        for port in all { port.replicated(through: sequence) }
    }

    /// Passes presence events to all loops: a user joined, left, changed state, or started or stopped typing.
    func reportPresence(_ events: [PresenceEvent]) {
        for port in all { port.presenceChanged(events) }
    }

    /// Tells all event loops which peers are alive. A peer can be alive even if this node cannot reach it.
    func reportPeers(_ peers: LivingPeers) {
        for port in all { port.peersChanged(peers) }
    }
}
