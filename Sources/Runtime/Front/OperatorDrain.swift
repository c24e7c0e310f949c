import Synchronization

/// Whether an operator has drained this node. Shared by all loops.
///
/// A drained node moves its WebSocket and event stream clients to other nodes, and reports that it is not ready. It
/// still replicates and answers HTTP requests. Draining neither stops the node nor removes it from the cluster. A
/// restart ends the drain.
package final class OperatorDrain: Sendable {
    /// The reason given in `/readyz` and to refused clients.
    package static let reason = "this node is drained"

    private let ports: [FrontPort]
    /// Whether the node is drained.
    ///
    /// A thread holds this lock while it notifies the event loops. So if two threads start and cancel a drain at the
    /// same time, all loops see the two calls in the same order.
    private let state = Mutex(false)

    init(ports: [FrontPort]) { self.ports = ports }

    /// Whether an operator has drained this node. True from the start of the drain, even while clients are still moving
    /// to other nodes.
    var isActive: Bool { state.withLock { $0 } }

    /// Moves the clients to `nodes` within `window`. A second call reschedules the clients that are still connected,
    /// using the new `window`.
    func start(within window: Duration, nodes: [String]) {
        state.withLock { isActive in
            isActive = true
            for port in ports {
                port.run { $0.drain.startOperatorDrain(of: $0.sessions.clients, within: window, nodes: nodes) }
            }
        }
    }

    /// Accepts clients again. Clients that have not started to move stay connected.
    func cancel() {
        state.withLock { isActive in
            isActive = false
            for port in ports { port.run { $0.drain.cancelOperatorDrain() } }
        }
    }
}
