import Broker
import JSON

/// One GraphQL request over HTTP ("GraphQL over HTTP", draft of May 2023). To execute it, call ``advance()`` and run
/// the commands that it returns, until it returns the response.
package struct GraphQLCall: Sendable {
    private var execution: GraphQLExecution
    private var pending: [GraphQLExecution.PendingCommand] = []

    /// The result of ``advance()``: either further commands for the broker, or the finished response.
    package enum Outcome: Sendable {
        /// Run these commands in order, and pass the replies to ``addReplies(_:)``.
        case needs([Command])
        /// The response body.
        case done([UInt8])
    }

    /// The request was rejected before execution. `response` has the errors.
    package struct Rejected: Error {
        package let response: [UInt8]

        init(_ errors: [GraphQLError]) {
            var writer = JSONWriter()
            writer.beginObject()
            writer.key("errors")
            GraphQLError.write(errors, to: &writer)
            writer.endObject()
            response = writer.bytes
        }

        /// Creates the response to a request that was refused as a whole.
        package init(_ refusal: Refusal) { self.init([GraphQLError(refusal, at: nil, path: [])]) }
    }

    /// Parses and validates the body of a request.
    ///
    /// - Parameter isReadOnly: whether to refuse mutations. True for GET, because any website can make a browser send a
    ///   GET.
    package init(body: [UInt8], isReadOnly: Bool = false, limits: GraphQLLimits) throws(Rejected) {
        let plan: GraphQLPlan
        do throws(GraphQLPlan.Rejection) {
            plan = try GraphQLPlan(try Self.request(body), limits: limits)
        } catch {
            throw Rejected(error.errors)
        }
        guard plan.operation.kind != .subscription else {
            throw Rejected([
                GraphQLError(
                    "subscriptions need a WebSocket: use /graphql/ws", at: plan.operation.location,
                    code: "NOT_SUPPORTED")
            ])
        }
        guard !isReadOnly || plan.operation.kind == .query else {
            throw Rejected([
                GraphQLError("mutations need POST", at: plan.operation.location, code: "NOT_SUPPORTED")
            ])
        }
        execution = GraphQLExecution(plan)
    }

    private static func request(_ body: [UInt8]) throws(GraphQLPlan.Rejection) -> GraphQLRequest {
        let view: JSONView
        do throws(JSONError) { view = try JSONView(parsing: body) } catch {
            throw GraphQLPlan.Rejection(errors: [GraphQLError("the body is not valid JSON: \(error.description)")])
        }
        do throws(GraphQLError) { return try GraphQLRequest(view) } catch {
            throw GraphQLPlan.Rejection(errors: [error])
        }
    }

    /// The approximate memory of the call in bytes, without the broker's replies.
    package var requestBytes: Int { execution.requestBytes }

    /// Whether the request is a query, which changes nothing.
    package var isQuery: Bool { execution.plan.operation.kind == .query }

    /// Continues to execute the request until it is finished or needs another reply from the broker.
    package mutating func advance() -> Outcome {
        switch execution.advance() {
        case .needs(let pending):
            self.pending = pending
            return .needs(pending.map(\.command))
        case .done(let response): return .done(response)
        }
    }

    /// Stores the broker's replies, which must be in the same order as the commands. A command without a reply gets an
    /// error.
    package mutating func addReplies(_ replies: [Reply]) {
        for (index, command) in pending.enumerated() {
            let reply = index < replies.count ? replies[index] : .refused(.internal("the broker sent no reply"))
            execution.addReply(command.path, reply)
        }
    }
}
