import Broker
import HTTPTypes
import Hummingbird
import HummingbirdCore
import Logging
import Model
import NIOCore

/// Builds the HTTP server: the routes, and the headers that every response has.
struct HTTPServing: Sendable {
    let rest: RESTEndpoint
    let operations: OperationsEndpoint
    let pages: PagesEndpoint
    let settings: FrontSettings
    let authentication: InUse<Authentication>
    let gate: FrontGate
    let admission: AdmissionControl
    let logger: Logger

    /// Creates Hummingbird's HTTP/1 channel with all routes.
    func takeover() -> HTTPTakeover {
        let router = Router(context: RoostContext.self)
        rest.addRoutes(to: router)
        GraphQLEndpoint(rest: rest).addRoutes(to: router)
        operations.addRoutes(to: router)
        CentrifugoEndpoint(rest: rest).addRoutes(to: router)
        pages.addRoutes(to: router)
        PusherEndpoint(rest: rest).addRoutes(to: router)
        let responder = router.buildResponder()
        let configuration = HTTP1Channel.Configuration(
            additionalChannelHandlers: [
                ChunkMerger(), ResponseEnds(),
                HTTPWatch(fronts: rest.fronts, idleTimeout: settings.timeouts.idle.timeAmount),
            ],
            httpDecoderConfiguration: HTTP1Channel.Configuration.DecoderConfiguration(
                maxHeaderFieldSize: settings.admission.headLimit, maxHeaderListSize: settings.admission.headLimit,
                maxHeaderFieldCount: settings.admission.headFieldLimit))
        let http = HTTP1Channel(
            responder: { request, writer, channel in
                // A proxy can reuse an admin's connection for another client.
                if let stream = channel as? HTTPStream { stream.isSendingBackup = false }
                // Admit the request only after the wait, so that a stopping node need not work off the backlog.
                if !request.isSmallProbe { _ = await gate.waitForTurn(on: channel) }
                let isOpen = gate.admitRequest()
                var refusal: Refusal? = isOpen ? nil : .draining
                var client: NetworkAddress?
                do throws(Refusal) {
                    client = try admission.beginRequest(
                        from: NetworkAddress(channel.remoteAddress),
                        forwardedFor: request.headers[values: .xForwardedFor])
                } catch {
                    refusal = error
                }
                defer {
                    if let client { admission.endRequest(of: client) }
                    (channel as? HTTPStream)?.closeCall()
                    gate.end()
                }
                let source = ApplicationRequestContextSource(channel: channel, logger: logger)
                var response: Response
                if let refusal {
                    response = .refusal(refusal)
                } else {
                    response = await respond(request.withNormalizedPath, RoostContext(source: source), responder)
                }
                addCommonHeaders(&response, to: request, isSecure: (channel as? HTTPStream)?.isSecure == true)
                let isHead = request.method == .head
                try await writer.write(response: response.head, body: isHead ? ResponseBody() : response.body)
            }, configuration: configuration)
        return HTTPTakeover(http: http, logger: logger)
    }

    private func respond(
        _ request: Request, _ context: RoostContext, _ responder: some HTTPResponder<RoostContext>
    ) async -> Response {
        if request.method == .options { return Response(status: .noContent) }
        var context = context
        context.address = settings.clientAddress(
            NetworkAddress(context.channel.remoteAddress), forwardedFor: request.headers[values: .xForwardedFor])
        if let refusal = refusalIfOverLimit(request, context) ?? refusalIfMisdirected(request) { return refusal }
        // A URL can be as costly to parse as a body, for example if it holds a GraphQL query or a cursor.
        guard memory.allowsParsing(request.head.path?.utf8.count ?? 0, isConnected: context.channel.isActive) else {
            return .refusal(HandlerGuard.inputRefusal)
        }
        do {
            // RFC 9110 §9.3.2: HEAD is GET without the body.
            var head = request.head
            if head.method == .head { head.method = .get }
            // The check of the login cookie needs the scheme. See `RESTEndpoint.credentials(of:)`.
            head.scheme = (context.channel as? HTTPStream)?.isSecure == true ? "https" : "http"
            let body = GuardedBody(body: request.body, memory: memory, gate: gate, channel: context.channel)
            let asked = Request(head: head, body: RequestBody(asyncSequence: body))
            let response = try await responder.respond(to: asked, context: context)
            if let refusal = refusalIfUnaffordable(response, to: asked) { return refusal }
            guard response.status == .notFound, response.headers[.contentType] == nil else { return response }
            // The router returns an empty 404 whenever no route matches. If the path exists and only the method is
            // wrong, the status must be 405 instead.
            if let methods = HTTPPaths.methods(at: request.uri.path) {
                let message = "\(request.method) is not supported here; use \(methods)"
                return .json(
                    .methodNotAllowed, errorEnvelope(code: "NOT_SUPPORTED", message: message), [.allow: methods])
            }
            return .json(.notFound, errorEnvelope(code: "NOT_FOUND", message: "this path does not exist"))
        } catch let error as HTTPError {
            let message = error.body ?? error.status.reasonPhrase
            return .json(error.status, errorEnvelope(code: "INVALID_MESSAGE", message: message))
        } catch {
            logger.error("request failed", metadata: ["error": "\(error)"])
            return .refusal(.internal("the request failed"))
        }
    }

    private var memory: HandlerGuard { HandlerGuard(limit: settings.memoryLimit) }

    /// Returns an error to send instead of a large response, if the node is short of memory. A small request can have a
    /// response of megabytes, which nothing counts while it waits for the event loop. Public paths, such as the
    /// metrics, and backup downloads are exempt.
    private func refusalIfUnaffordable(_ response: Response, to request: Request) -> Response? {
        guard let length = response.body.contentLength, length >= EvictionOrder.largeBytes,
            RequestBudget.counts(request), !memory.allows(length)
        else { return nil }
        let omitted = Refusal.internal(
            "the node is short of memory: the request may have been executed, but its response is left out")
        let refusal = request.method == .get ? HandlerGuard.shortage : omitted
        return request.uri.path == "/graphql" ? GraphQLEndpoint.refusal(refusal) : Response.refusal(refusal)
    }

    /// Returns a 421 response if the query parameter `node` names another node (RFC 9110 §15.5.20). A load balancer can
    /// deliver a request to the wrong node.
    private func refusalIfMisdirected(_ request: Request) -> Response? {
        let own = rest.services.identity
        guard request.uri.path.hasPrefix("/api/v1/"), let node = request.query("node"), node != own.name,
            node != own.id.description
        else { return nil }
        let message = "the request is for another node, but reached \(own.name): use that node's own address"
        return .json(.misdirectedRequest, errorEnvelope(code: "WRONG_NODE", message: message))
    }

    /// Returns a 429 response if the connection is over its rate limit. The body uses the error format of the endpoint
    /// that the request is for.
    private func refusalIfOverLimit(_ request: Request, _ context: RoostContext) -> Response? {
        // Private metrics count too, because verifying a token takes time.
        guard let budget = (context.channel as? HTTPStream)?.budget,
            RequestBudget.counts(request) || (request.uri.path == "/metrics" && !rest.hasPublicMetrics),
            let delay = budget.charge(at: settings.clock().monotonic)
        else { return nil }
        rest.front(of: context).run { $0.counters[.throttled] += 1 }
        var response =
            request.uri.path == "/graphql" ? GraphQLEndpoint.refusal(.rateLimited) : Response.refusal(.rateLimited)
        response.headers[.retryAfter] = "\(delay.roundedUpSeconds)"
        return response
    }

    /// Adds the headers that every response has, and the CORS headers if the request comes from an allowed origin.
    private func addCommonHeaders(_ response: inout Response, to request: Request, isSecure: Bool) {
        response.headers[.date] = httpDate(settings.clock().wall)
        response.headers[.server] = "roost"
        response.headers[.xContentTypeOptions] = "nosniff"
        response.headers[.referrerPolicy] = "no-referrer"
        response.headers[.xFrameOptions] = "DENY"
        // Most responses depend on the client's rights. A proxy that caches them would show them to other clients.
        if response.headers[.cacheControl] == nil { response.headers[.cacheControl] = "no-store" }
        if response.headers[.contentSecurityPolicy] == nil {
            response.headers[.contentSecurityPolicy] = "default-src 'none'; frame-ancestors 'none'"
        }
        // RFC 6797 §7.2: `Strict-Transport-Security` must not be sent over plain HTTP.
        if isSecure { response.headers[.strictTransportSecurity] = "max-age=31536000" }
        guard let origin = request.headers[.origin] else { return }
        response.headers[.vary] = response.headers[.vary].map { "\($0), Origin" } ?? "Origin"
        // This code can run outside a turn, so it must be cheap. No real host name has more than 253 bytes.
        guard origin.utf8.count + (request.head.authority?.utf8.count ?? 0) <= 600 else { return }
        guard authentication.value.allows(origin: origin, host: request.head.authority) else { return }
        response.headers[.accessControlAllowOrigin] = origin
        response.headers[.accessControlAllowMethods] = "GET, POST, PUT, DELETE"
        // Allow every request header that the browser asks for (Fetch §3.3.3). The node ignores unknown headers anyway.
        let wanted = request.headers[.accessControlRequestHeaders].flatMap { $0.utf8.count <= 1_024 ? $0 : nil }
        response.headers[.accessControlAllowHeaders] = wanted ?? "Authorization, Content-Type, Last-Event-ID"
        // Allow cookies only if the configuration lists this origin by name. `*` is not enough.
        if authentication.value.origins.contains(origin) { response.headers[.accessControlAllowCredentials] = "true" }
        response.headers[.accessControlMaxAge] = "600"
    }
}

extension Request {
    /// See ``HTTPPaths/normalized(_:)``.
    fileprivate var withNormalizedPath: Request {
        guard var target = HTTPPaths.normalized(uri.path) else { return self }
        if let query = uri.query { target += "?" + query }
        var normalized = head
        normalized.path = target
        return Request(head: normalized, body: body)
    }

    /// Whether this is a health probe with so few headers that answering it is certain to be cheap.
    fileprivate var isSmallProbe: Bool {
        guard head.path == "/healthz" || head.path == "/readyz", headers.count <= 16 else { return false }
        var size: Int = head.authority?.utf8.count ?? 0
        for field in headers { size += field.withUnsafeBytesOfValue { $0.count } }
        return size <= 512
    }
}

extension HTTPField.Name {
    /// Referrer Policy §4.1.
    fileprivate static var referrerPolicy: Self { name("Referrer-Policy") }
    /// RFC 7034.
    fileprivate static var xFrameOptions: Self { name("X-Frame-Options") }
    /// The client addresses that proxies add when they forward a request.
    static var xForwardedFor: Self { name("X-Forwarded-For") }

    private static func name(_ text: String) -> Self {
        guard let name = Self(text) else { preconditionFailure("invalid header name: \(text)") }
        return name
    }
}
