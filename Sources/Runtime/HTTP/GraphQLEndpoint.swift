import Broker
import Dialects
import HTTPTypes
import Hummingbird
import HummingbirdCore
import JSON
import Model
import NIOCore
import WebSocket

/// GraphQL over HTTP: `POST /graphql` accepts queries and mutations, `GET /graphql?query=…` only queries. Subscriptions
/// use the WebSocket at `/graphql/ws`.
struct GraphQLEndpoint: Sendable {
    let rest: RESTEndpoint

    func addRoutes(to router: Router<RoostContext>) {
        router.post("/graphql") { request, context in await answer(request, context) }
        router.get("/graphql") { request, context in await answer(request, context) }
    }

    /// Answers a GraphQL request.
    ///
    /// The status for an invalid request depends on the `Accept` header (GraphQL over HTTP §6.4). Clients that accept
    /// `application/graphql-response+json` get 400. All other clients get 200, because they look for errors only in the
    /// body.
    private func answer(_ request: Request, _ context: RoostContext) async -> Response {
        let isNewer = request.headers[values: .accept].contains { $0.contains("application/graphql-response+json") }
        let type = isNewer ? "application/graphql-response+json; charset=utf-8" : "application/json; charset=utf-8"
        do {
            let isPost = request.method == .post
            guard !isPost || request.headers[.contentType]?.hasPrefix("application/json") == true else {
                let refusal = Refusal.invalidMessage("the body must be JSON, and Content-Type application/json")
                return .content(.unsupportedMediaType, GraphQLCall.Rejected(refusal).response, type: type)
            }
            let principal = try rest.principal(request).get()
            let body = isPost ? try await rest.read(request, of: principal) : try Self.body(of: request)
            var call = try GraphQLCall(body: body, isReadOnly: !isPost, limits: rest.settings.graphQL)
            let channel = context.channel
            let memory = HandlerGuard(limit: rest.settings.memoryLimit)
            var heldBytes = 0
            while true {
                // Introspection needs no commands, so the front cannot stop it when the client leaves.
                if call.isQuery, (channel as? HTTPStream)?.isAbandoned == true {
                    throw Refusal.unavailable(HTTPCall.clientIsGone)
                }
                switch call.advance() {
                case .done(let response): return .content(.ok, response, type: type)
                case .needs(let commands):
                    let requestBytes = body.count + call.requestBytes
                    var replies = await rest.front(of: context).perform(
                        commands, as: principal, from: context.address, holding: heldBytes,
                        requestBytes: requestBytes, isClientGone: { !channel.isActive })
                    // In a shortage, go on without a turn, because only finishing frees the call's memory.
                    let mayWait = memory.allowsWaiting(holding: requestBytes + heldBytes)
                    if mayWait, await !rest.gate.waitForTurn(on: channel) {
                        throw Refusal.internal("the node is stopping: the request may have been executed")
                    }
                    // The memory may have filled up during the wait.
                    replies = memory.limiting(replies)
                    for reply in replies { heldBytes += reply.resultBytes }
                    call.addReplies(replies)
                }
            }
        } catch let rejected as GraphQLCall.Rejected {
            return .content(isNewer ? .badRequest : .ok, rejected.response, type: type)
        } catch let refusal as Refusal {
            return Self.refusal(refusal, type: type)
        } catch let error as RESTEndpoint.BodyTooLarge {
            let refusal = Refusal.invalidMessage("the body may have at most \(error.limit) bytes")
            return .content(.contentTooLarge, GraphQLCall.Rejected(refusal).response, type: type)
        } catch {
            let refusal = Refusal.internal("the request could not be read")
            return .content(.internalServerError, GraphQLCall.Rejected(refusal).response, type: type)
        }
    }

    /// Converts the query parameters of a GET to the JSON body of the equivalent POST (GraphQL over HTTP §6.2).
    private static func body(of request: Request) throws(Refusal) -> [UInt8] {
        guard let query = formItem("query", of: request) else {
            throw .invalidMessage("\"query\" is missing: GET /graphql needs ?query=…, POST a JSON body")
        }
        var writer = JSONWriter()
        writer.beginObject()
        writer.key("query")
        writer.string(query)
        if let name = formItem("operationName", of: request) {
            writer.key("operationName")
            writer.string(name)
        }
        if let variables = formItem("variables", of: request), !variables.isEmpty {
            writer.key("variables")
            do { writer.raw(Array(try JSONView(parsing: Array(variables.utf8)).bytes)) } catch {
                throw .invalidMessage("\"variables\" is not valid JSON: \(error.description)")
            }
        }
        writer.endObject()
        return writer.bytes
    }

    /// The decoded value of a query parameter. `+` means a space, because many clients encode the query like a form
    /// (URL Standard §5.1).
    private static func formItem(_ name: String, of request: Request) -> String? {
        for item in (request.uri.query ?? "").split(separator: "&") where item.hasPrefix(name + "=") {
            return percentDecoded(item.dropFirst(name.count + 1).utf8, plusIsSpace: true)
        }
        return nil
    }

    /// Converts an error to a GraphQL error response with the matching HTTP status.
    static func refusal(_ refusal: Refusal, type: String = "application/json; charset=utf-8") -> Response {
        let status = refusal.status
        return .content(
            HTTPResponse.Status(code: status.code, reasonPhrase: status.phrase), GraphQLCall.Rejected(refusal).response,
            type: type, status.code == 401 ? [.wwwAuthenticate: "Bearer"] : [:])
    }
}
