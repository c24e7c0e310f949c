import Broker
import Hummingbird
import HummingbirdCore
import JSON
import Model

/// `/api/v1/cluster/drain`: drains this node, or cancels the drain. Requires the right to manage the cluster.
extension RESTEndpoint {
    func drainNode(_ request: Request, _ context: RoostContext) async throws -> Response {
        let principal = try principal(request).get()
        let (window, isForced) = (try drainWindow(of: request), try request.flag("force"))
        let detail = "within \(window.components.seconds) s\(isForced ? ", forced" : "")"
        try await recording(AuditedAction(.drainNode, on: services.identity.name, detail), by: principal, context) {
            _ = try await operatorName(request, context)
            let nodes = await services.clusterStatus().alternativeAddresses
            guard isForced || !nodes.isEmpty else {
                throw Refusal.memberNeeded("no other member is alive to take the clients: use force to drain anyway")
            }
            drain.start(within: window, nodes: nodes)
        }
        return drainState(window: window)
    }

    func undrainNode(_ request: Request, _ context: RoostContext) async throws -> Response {
        let principal = try principal(request).get()
        try await recording(AuditedAction(.undrainNode, on: services.identity.name), by: principal, context) {
            _ = try await operatorName(request, context)
            drain.cancel()
        }
        return drainState(window: nil)
    }

    private func drainWindow(of request: Request) throws(Refusal) -> Duration {
        guard let text = request.query("seconds") else { return settings.drainWindow }
        guard let seconds = Int(text), FrontSettings.drainSeconds.contains(seconds) else {
            throw .invalidMessage("\"seconds\" must be a number from 0 to \(FrontSettings.drainSeconds.upperBound)")
        }
        return .seconds(seconds)
    }

    /// Creates the response to a request that starts or cancels a drain. During a drain, the node moves its clients to
    /// other nodes.
    ///
    /// - Parameter window: how much time the drain takes; nil if the drain was cancelled.
    private func drainState(window: Duration?) -> Response {
        .success { writer in
            writer.beginObject()
            writer.key("node")
            writer.string(services.identity.name)
            writer.key("drained")
            writer.bool(window != nil)
            if let window {
                writer.key("seconds")
                writer.integer(window.components.seconds)
            }
            writer.endObject()
        }
    }
}
