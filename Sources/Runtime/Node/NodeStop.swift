import Logging
import Model
import NIOCore
import NIOPosix

/// Stops a node in the right order.
struct NodeStop {
    let front: Front
    let engine: Engine
    let listeners: [FrontListener]
    let group: MultiThreadedEventLoopGroup
    let logger: Logger

    /// How long to wait for pending HTTP responses. This gives a pending publish enough time to be acknowledged or to
    /// time out.
    private static let answerLimit: Duration = .seconds(6)
    /// How long to wait for the final saves of the consumers whose clients have disconnected.
    private static let saveLimit: Duration = .seconds(5)
    /// How long to wait for webhook requests that are in flight.
    private static let webhookLimit: Duration = .seconds(2)

    /// Moves the clients to other nodes, finishes pending responses, waits for peers to receive everything, and closes
    /// the node.
    ///
    /// After a failure the node closes at once.
    func run(_ outcome: Node.Outcome, window: Duration) async {
        logger.notice("stopping", metadata: outcome.reason.map { ["reason": "\($0)"] } ?? [:])
        engine.announceStop()
        switch outcome {
        case .stopped, .removed: await Self.drain(front, engine, window: window)
        case .failed, .left: break
        }
        for listener in listeners { await listener.close() }
        if outcome.reason == nil {
            await Self.wait(atMost: Self.answerLimit) { [front] in front.gate.requests == 0 }
        }
        front.gate.seal()
        await Self.wait(atMost: .seconds(1)) { [front] in front.gate.requests == 0 }
        await engine.stop(timeout: outcome.reason == nil ? Node.timeout : .zero)
        await front.stop()
        do { try await group.shutdownGracefully() } catch {
            logger.warning("the event loops for clients did not stop cleanly", metadata: ["error": "\(error)"])
        }
        await engine.shutDownLoop()
    }

    /// Moves all clients to other nodes within `window`, and waits until they have disconnected.
    ///
    /// Then saves the progress of the consumers and queue groups, so that the nodes that take them over do not
    /// redeliver acknowledged messages.
    static func drain(_ front: Front, _ engine: Engine, window: Duration) async {
        let nodes = await engine.clusterStatus().alternativeAddresses
        // If there is no other node, disconnect the clients at once.
        let window = nodes.isEmpty ? .zero : window
        await front.drain(within: window, nodes: nodes)
        await wait(atMost: window) { await front.clientCount() == 0 }
        // Wait until queue group members have acknowledged the messages that this node dispatched. Do this even if this
        // node has no clients left, because the members may be connected to other nodes.
        await wait(atMost: ClientConnection.ackLimit) { await front.pauseGroups() }
        // The wait needs a time limit, because some clients ignore the close frame.
        let grace: Duration = nodes.isEmpty ? .seconds(1) : ClientConnection.ackLimit + ClientConnection.moveLimit
        await wait(atMost: grace) { await front.clientCount() == 0 }
        await wait(atMost: saveLimit) { await !front.isSavingClosedConsumers() }
        _ = await front.pauseGroups()
        await wait(atMost: webhookLimit) { [front] in await !front.ports[0].isSendingWebhooks() }
    }

    private static func wait(atMost timeout: Duration, _ holds: @Sendable () async -> Bool) async {
        let clock = ContinuousClock()
        let deadline = clock.now + timeout
        while await !holds(), clock.now < deadline {
            do { try await Task.sleep(for: .milliseconds(20)) } catch { return }
        }
    }
}

extension Node.Outcome {
    /// Why the node failed; nil for a requested stop.
    var reason: String? {
        if case .failed(let reason) = self { reason } else { nil }
    }
}
