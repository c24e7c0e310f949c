import Synchronization

/// Whether an operator has drained this node. Shared by all loops.
///
/// A drained node moves its WebSockets and event streams to other nodes, and reports that it is not ready. It still
/// replicates and answers HTTP requests. The drained state is separate from stopping or leaving the cluster, and does
/// not survive a restart.
package final class OperatorDrain: Sendable {
    /// The reason given in `/readyz` and to refused clients.
    package static let reason = "this node is drained"

    private let ports: [FrontPort]
    /// Loops are notified under this lock, so they all see concurrent calls in the same order.
    private let state = Mutex(false)

    init(ports: [FrontPort]) { self.ports = ports }

    /// Whether the node is drained, or is still moving its clients.
    var isActive: Bool { state.withLock { $0 } }

    /// Moves the clients to `nodes` within the window. Calling it again reschedules the remaining clients within the
    /// new window.
    func start(within window: Duration, nodes: [String]) {
        state.withLock { isActive in
            isActive = true
            for port in ports { port.run { $0.startOperatorDrain(within: window, nodes: nodes) } }
        }
    }

    /// Accepts clients again. Clients that have not moved yet stay.
    func cancel() {
        state.withLock { isActive in
            isActive = false
            for port in ports { port.run { $0.cancelOperatorDrain() } }
        }
    }
}
