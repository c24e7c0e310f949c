import Broker
import Dialects
import Model
import NIOCore
import WebSocket

/// Accepts or refuses requests for a WebSocket or an event stream. Checks the endpoint, the connection limits, the
/// handshake and the credentials.
///
/// When the negotiator refuses a request, it only updates the event loop's metrics. The caller must write the response.
///
/// Each negotiator belongs to one event loop, and only that loop may use it.
struct UpgradeNegotiator {
    let loop: FrontLoop
    let shared: FrontShared
    /// The connection on which the request arrived.
    let transport: Transport
    /// Whether the connection uses TLS.
    let isSecure: Bool

    /// A request whose path matches a WebSocket endpoint or an event stream endpoint.
    struct UpgradeRequest {
        fileprivate let head: RequestHead
        fileprivate let endpoint: Endpoint

        fileprivate enum Endpoint {
            case webSocket(WebSocketEndpoint)
            case stream(DialectTable.StreamOpening)
        }
    }

    /// The decision on an upgrade request.
    enum Decision {
        /// The request is accepted. The closure creates a connection, which writes the response and serves the client.
        case accept(connection: () -> ClientConnection)
        /// The request is refused. `closing` tells whether to close the connection after the response.
        case refuse(response: [UInt8], closing: Bool)
    }

    /// Finds the WebSocket or event stream endpoint that a request asks for. Returns nil if no endpoint matches, even
    /// if the request asks for an upgrade. The caller then handles the request as normal HTTP.
    func upgradeRequest(_ head: RequestHead) -> UpgradeRequest? {
        guard let path = head.decodedPath else { return nil }
        guard head.asksForWebSocket else {
            guard head.method == "GET", let open = DialectTable.stream(forPath: path) else { return nil }
            return UpgradeRequest(head: head, endpoint: .stream(open))
        }
        let testEndpoints = loop.settings.testEndpoints
        guard let endpoint = DialectTable.endpoint(atPath: path, query: head.query, testEndpoints: testEndpoints) else {
            return nil
        }
        return UpgradeRequest(head: head, endpoint: .webSocket(endpoint))
    }

    /// Accepts or refuses a request. Cheap checks come first, and tokens are verified last.
    ///
    /// - Parameter keepsAlive: whether the connection may stay open after a refusal.
    func decide(_ request: UpgradeRequest, keepsAlive: Bool) -> Decision {
        let closing = !keepsAlive || !request.head.allowsReuseAfterRefusal
        switch request.endpoint {
        case .webSocket(let endpoint): return decide(request.head, endpoint, closing: closing)
        case .stream(let open): return decide(request.head, open, closing: closing)
        }
    }

    private func decide(_ head: RequestHead, _ endpoint: WebSocketEndpoint, closing: Bool) -> Decision {
        if let refusal = loop.drain.refusal(isConsole: head.isFromConsole) {
            return refuse(.draining, refusal, closing: true)
        }
        let acceptance: Handshake.Acceptance
        switch Handshake.accept(head, subprotocols: endpoint.subprotocols, compresses: loop.settings.output.compresses)
        {
        case .failure(let refusal):
            loop.counters.refused[.handshake] += 1
            return .refuse(response: refusal.response(closing: closing), closing: closing)
        case .success(let accepted): acceptance = accepted
        }
        if let refusal = admission(of: head) { return refusal }
        var context = shared.conversation
        context.subprotocol = acceptance.subprotocol
        // A browser always sends `Origin` when it opens a WebSocket.
        context.isOriginAllowed = head.pageOrigin == nil || allowsWithoutToken(head)
        let dialect = endpoint.open(context)
        switch dialect.principal(given: principal(head)) {
        case .success(let principal): return accept(head, dialect, acceptance, principal)
        case .failure(.authenticationRequired) where dialect.authenticatesByMessage:
            return accept(head, dialect, acceptance, nil)
        case .failure(.originForbidden) where dialect.authenticatesByMessage && !loop.authentication.ignoresTokens:
            // The request comes from a web page whose origin is not on the allowlist. Such a client may not use cookies
            // or connect anonymously, but it may log in with a token. Accept the connection, so that the client can
            // send the token in its first message.
            return accept(head, dialect, acceptance, nil)
        case .failure(let refusal):
            var reason = UpgradeRefusalReason.authentication
            if case .originForbidden = refusal { reason = .origin }
            // Browsers do not tell a web page why an upgrade was refused, so the page would retry forever. Instead of
            // refusing, accept the upgrade and send the error over the WebSocket.
            let mustExplain = dialect.explainsRefusals || head.fields["Origin"] != nil
            guard mustExplain, reason == .authentication else {
                return refuse(reason, refusal, closing: closing)
            }
            loop.counters.refused[reason] += 1
            return accept(head, dialect, acceptance, nil, telling: refusal)
        }
    }

    private func decide(_ head: RequestHead, _ open: DialectTable.StreamOpening, closing: Bool) -> Decision {
        let fields = crossOriginFields(head)
        if let refusal = loop.drain.refusal(isConsole: false) {
            return refuse(.draining, refusal, closing: true, fields: fields)
        }
        if head.announcesBody {
            let refusal = Refusal.invalidMessage("a request for an event stream must not have a body")
            return refuse(.request, refusal, closing: true, fields: fields)
        }
        if let refusal = admission(of: head, fields: fields) { return refusal }
        let request = StreamRequest(
            query: { head.queryItem($0) }, lastEventID: head.fields["Last-Event-ID"] ?? head.queryItem("lastEventId"),
            time: loop.settings.clock().wall, retryAfter: .milliseconds(Int64.random(in: 500...1_500)))
        var context = shared.conversation
        context.isOriginAllowed = allowsWithoutToken(head)
        let opened = open(context, request)
        var (verdict, logsInItself) = (self.principal(head), false)
        if case .success(let stream) = opened {
            (verdict, logsInItself) = (stream.principal(given: verdict), stream.authenticatesByMessage)
        }
        let principal: Principal?
        switch verdict {
        case .success(let found): principal = found
        case .failure(.authenticationRequired) where logsInItself: principal = nil
        case .failure(let refusal):
            var reason = UpgradeRefusalReason.authentication
            if case .originForbidden = refusal { reason = .origin }
            return refuse(reason, refusal, closing: closing, fields: fields)
        }
        switch opened {
        case .failure(let refusal): return refuse(.request, refusal, closing: closing, fields: fields)
        case .success(let stream):
            let address = clientAddress(head)
            return .accept { [loop, isSecure] in
                StreamConnection(
                    stream: stream, loop: loop, fields: fields,
                    opening: ClientOpening(principal: principal, isSecure: isSecure, address: address))
            }
        }
    }

    /// Creates the connection for a protocol on plain TCP. The same limits apply as for an upgrade.
    func acceptSocket() -> ClientConnection {
        var refusal = loop.drain.refusal(isConsole: false)
        if refusal != nil {
            loop.counters.refused[.draining] += 1
        } else if let (reason, _) = shared.admission.admit(forwardedFor: [], on: transport) {
            loop.counters.refused[reason] += 1
            refusal = reason.refusal ?? .connectionLimit
        }
        let opening = ClientOpening(
            principal: refusal == nil ? loop.authentication.anonymous : nil, isSecure: isSecure,
            address: loop.settings.clientAddress(transport.peer, forwardedFor: []))
        let dialect = DialectTable.socket(shared.conversation, refusal: refusal)
        return SocketConnection(dialect: dialect, form: .unframed(dialect.encoding), loop: loop, opening: opening)
    }

    private func allowsWithoutToken(_ head: RequestHead) -> Bool {
        loop.authentication.allowsWithoutToken(origin: head.pageOrigin, host: head.fields["Host"])
    }

    private func principal(_ head: RequestHead) -> Result<Principal, Refusal> {
        var credentials = Credentials(head, cookieName: loop.settings.cookieName)
        credentials.origin = head.pageOrigin
        credentials.isSecure =
            isSecure || Credentials.isSecure(forwardedProtocols: head.fields.all("X-Forwarded-Proto"))
        return loop.authentication.principal(for: credentials, at: loop.settings.clock().wall)
    }

    private func admission(of head: RequestHead, fields: [String] = []) -> Decision? {
        let forwarded = head.fields.all("X-Forwarded-For")
        guard let (reason, delay) = shared.admission.admit(forwardedFor: forwarded, on: transport) else { return nil }
        return refuse(
            reason, reason.refusal ?? .connectionLimit, closing: true, retryAfter: delay, fields: fields)
    }

    /// Returns the CORS headers that let a web page read the response, if the page's origin is allowed (Fetch §3.3.3).
    /// The headers allow cookies only if the configuration lists that origin explicitly; `*` is not enough.
    private func crossOriginFields(_ head: RequestHead) -> [String] {
        guard let origin = head.fields["Origin"] else { return [] }
        guard loop.authentication.allows(origin: origin, host: head.fields["Host"]) else { return ["Vary: Origin"] }
        let fields = ["Vary: Origin", "Access-Control-Allow-Origin: \(origin)"]
        return loop.authentication.origins.contains(origin)
            ? fields + ["Access-Control-Allow-Credentials: true"] : fields
    }

    private func clientAddress(_ head: RequestHead) -> NetworkAddress? {
        loop.settings.clientAddress(transport.peer, forwardedFor: head.fields.all("X-Forwarded-For"))
    }

    private func accept(
        _ head: RequestHead, _ dialect: any Dialect, _ acceptance: Handshake.Acceptance, _ principal: Principal?,
        telling refusal: Refusal? = nil
    ) -> Decision {
        let request = dialect.request(inURL: { head.queryItem($0) }, isAuthenticated: principal != nil)
        let opening = ClientOpening(
            principal: principal, greeting: acceptance.response, refusal: refusal,
            isSecure: isSecure, address: clientAddress(head), request: request, queryBytes: head.query.utf8.count)
        return .accept { [loop, deflate = acceptance.deflate, isConsole = head.isFromConsole] in
            loop.counters[.upgraded] += 1
            let connection = WebSocketConnection(dialect: dialect, loop: loop, deflate: deflate, opening: opening)
            connection.isConsole = isConsole
            return connection
        }
    }

    private func refuse(
        _ reason: UpgradeRefusalReason, _ refusal: Refusal, closing: Bool,
        retryAfter delay: Duration = UpgradeRefusal.pause,
        fields: [String] = []
    ) -> Decision {
        loop.counters.refused[reason] += 1
        let response = UpgradeRefusal.response(to: refusal, closing: closing, retryAfter: delay, fields: fields)
        return .refuse(response: response, closing: closing)
    }
}

extension RequestHead {
    /// Whether the connection can be reused for another request if this upgrade is refused.
    ///
    /// Reuse is unsafe if the request has a body. The node would leave the body unread, and later mistake it for the
    /// next request.
    ///
    /// Reuse is also limited to `GET` requests. After a `HEAD` request, a proxy expects a response without a body. But
    /// the node's error response has a body, which the proxy would mistake for the next response.
    fileprivate var allowsReuseAfterRefusal: Bool { isPersistent && method == "GET" && !announcesBody }

    /// The origin of the page that sent the request.
    fileprivate var pageOrigin: String? {
        Credentials.pageOrigin(fields["Origin"], fetchSite: fields["Sec-Fetch-Site"])
    }

    /// Whether the client claims to be the admin console. When an operator drains the node, other clients are
    /// disconnected but the console is not. The node does not verify the claim, because draining is not a security
    /// measure.
    fileprivate var isFromConsole: Bool { queryItem("console") == "true" }
}
