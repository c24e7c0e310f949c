import Broker
import Model
import NIOCore

/// Moves the clients of one event loop to other nodes, and decides whether new clients may connect. Confined to its
/// loop.
///
/// There are two kinds of drain. A *node drain* happens when the node stops or leaves the cluster. An *operator drain*
/// empties a node that keeps running (``OperatorDrain``). Ending one does not end the other.
final class LoopDrain {
    /// The maximum reconnect delay for a client that is moved to another node. Each client is told to wait a random
    /// time up to this value, so that the clients do not all reconnect at once.
    private static let moveSpread: Duration = .milliseconds(500)

    private let eventLoop: any EventLoop
    /// Whether the node is stopping or is leaving the cluster.
    private var isNodeDraining = false
    /// The timers that move clients to other nodes during an ``OperatorDrain``; nil at all other times.
    private var operatorMoves: [Scheduled<Void>]?

    init(on eventLoop: any EventLoop) {
        self.eventLoop = eventLoop
    }

    /// The refusal for a new client; nil if the client may connect.
    func refusal(isConsole: Bool) -> Refusal? {
        if isNodeDraining { return .draining }
        return operatorMoves == nil || isConsole ? nil : .unavailable("\(OperatorDrain.reason): use another one")
    }

    /// Refuses new clients, and moves the connected clients to other nodes. Each client starts to move at a random time
    /// within `window`. See ``ClientConnection/move(retryAfter:nodes:)``.
    func startNodeDrain(of clients: some Sequence<ClientConnection>, within window: Duration, nodes: [String]) {
        isNodeDraining = true
        _ = scheduleMoves(of: clients, within: window, nodes: nodes)
    }

    /// Accepts clients again after ``startNodeDrain(of:within:nodes:)``. Moves that are already scheduled still happen.
    /// If an operator has also started a drain, that drain continues.
    func endNodeDrain() { isNodeDraining = false }

    /// Moves the clients to other nodes, like ``startNodeDrain(of:within:nodes:)``. But admin consoles stay connected,
    /// and the operator can cancel this drain.
    func startOperatorDrain(of clients: some Sequence<ClientConnection>, within window: Duration, nodes: [String]) {
        cancelOperatorDrain()
        operatorMoves = scheduleMoves(of: clients.filter { !$0.isConsole }, within: window, nodes: nodes)
    }

    /// Cancels the drain that an operator started, if there is one. A drain moves clients to other nodes. The clients
    /// that have not started to move stay on this node.
    func cancelOperatorDrain() {
        for move in operatorMoves ?? [] { move.cancel() }
        operatorMoves = nil
    }

    /// Refuses all new clients, and cancels an operator's drain if there is one. Call it when the loop stops.
    func stop() {
        isNodeDraining = true
        cancelOperatorDrain()
    }

    private func scheduleMoves(
        of clients: some Sequence<ClientConnection>, within window: Duration, nodes: [String]
    ) -> [Scheduled<Void>] {
        let spread = min(window, Self.moveSpread).milliseconds
        var timers: [Scheduled<Void>] = []
        for connection in clients {
            let pause = Duration.milliseconds(Int64.random(in: 0...max(0, spread)))
            let delay = Int64.random(in: 0...max(0, window.milliseconds))
            guard delay > 0 else {
                connection.move(retryAfter: pause, nodes: nodes)
                continue
            }
            timers.append(
                eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(delay)) {
                    connection.move(retryAfter: pause, nodes: nodes)
                })
        }
        return timers
    }
}
