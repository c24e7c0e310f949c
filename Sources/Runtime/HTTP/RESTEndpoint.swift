import Broker
import Hummingbird
import HummingbirdCore
import JSON
import Model
import NIOCore
import WebSocket

/// The REST API. It translates each request into a broker command, runs the command on the connection's event loop, and
/// writes the reply.
struct RESTEndpoint: Sendable {
    /// The maximum size of a login request's body in bytes. It is small because the sender is not authenticated yet.
    private static let loginLimit = 4_096

    let fronts: [ObjectIdentifier: FrontPort]
    let settings: FrontSettings
    let authentication: InUse<Authentication>
    let services: any NodeServices
    let logins: LoginService
    let gate: FrontGate
    let drain: OperatorDrain
    let collectors: StatusCollectors
    let rankings = RankingLimit()

    /// Adds the routes under `/api/v1`, and `/metrics`.
    func addRoutes(to router: Router<RoostContext>) {
        router.post("/api/v1/auth/login") { request, context in
            await answerOrDrain { try await login(request, context) }
        }
        router.post("/api/v1/auth/refresh") { request, _ in await answerOrDrain { try await renewLogin(request) } }
        router.post("/action/world/publish_to_topic") { request, context in
            await answerOrDrain { try await publishAction(request, context) }
        }
        router.get("/api/v1/topics") { request, context in
            await answerOrDrain { try await listTopics(request, context) }
        }
        router.post("/api/v1/topics") { request, context in
            await answerOrDrain { try await createTopic(request, context) }
        }
        for method in [HTTPRequest.Method.get, .put, .post, .delete] {
            router.on("/api/v1/topics/**", method: method) { request, context in
                await answerOrDrain { try await topic(request, context) }
            }
        }
        router.post("/api/v1/dead-letters/**") { request, context in
            await answerOrDrain { try await retryDeadLetters(request, context) }
        }
        router.get("/api/v1/tables/**") { request, context in await answer { try await table(request, context) } }
        router.get("/api/v1/schedules") { request, context in await answer { try await listSchedules(request, context) }
        }
        router.post("/api/v1/schedules") { request, context in
            await answerOrDrain { try await createSchedule(request, context) }
        }
        router.get("/api/v1/schedules/{id}") { request, context in
            await answer { try await schedule(request, context) }
        }
        router.put("/api/v1/schedules/{id}") { request, context in
            await answerOrDrain { try await changeSchedule(request, context) }
        }
        router.delete("/api/v1/schedules/{id}") { request, context in
            await answerOrDrain { try await removeSchedule(request, context) }
        }
        router.post("/api/v1/query") { request, context in await answer { try await query(request, context) } }
        BackupEndpoint(rest: self).addRoutes(to: router)
        router.get("/api/v1/connections") { request, _ in await answer { try await listConnections(request) } }
        router.delete("/api/v1/connections") { request, context in
            await answerOrDrain { try await disconnectUser(request, context) }
        }
        router.delete("/api/v1/connections/{id}") { request, context in
            await answerOrDrain { try await disconnect(request, context) }
        }
        router.get("/api/v1/trace") { request, context in await answerOrDrain { try await trace(request, context) } }
        router.get("/api/v1/status") { request, context in await answer { try await nodeStatus(request, context) } }
        router.get("/api/v1/figures") { request, context in
            await answer { try await recentFigures(request, context) }
        }
        router.get("/api/v1/subscribers") { request, context in
            await answer { try await countSubscribers(request, context) }
        }
        router.get("/api/v1/top-topics") { request, context in
            await answerOrDrain { try await rankTopics(request, context) }
        }
        router.get("/api/v1/groups") { request, context in await answer { try await listGroups(request, context) } }
        router.get("/api/v1/users") { request, context in await answer { try await listUsers(request, context) } }
        router.get("/api/v1/roles") { request, context in await answer { try await listRoles(request, context) } }
        addClusterRoutes(to: router)
    }

    private func addClusterRoutes(to router: Router<RoostContext>) {
        router.get("/metrics") { request, context in await answer { try await metrics(request, context) } }
        router.get("/api/v1/cluster") { request, context in await answer { try await cluster(request, context) } }
        router.post("/api/v1/cluster/drain") { request, context in
            await answerOrDrain { try await drainNode(request, context) }
        }
        router.delete("/api/v1/cluster/drain") { request, context in
            await answerOrDrain { try await undrainNode(request, context) }
        }
        router.post("/api/v1/cluster/leave") { request, context in
            await answerOrDrain { try await leave(request, context) }
        }
        router.post("/api/v1/cluster/purge") { request, context in
            await answerOrDrain { try await purge(request, context) }
        }
        router.delete("/api/v1/cluster/members/{member}") { request, context in
            await answerOrDrain { try await forget(request, context) }
        }
    }

    /// Answers a request, or refuses it if the node is shutting down.
    func answerOrDrain(_ body: () async throws -> Response) async -> Response {
        if gate.isClosed { return .refusal(.draining) }
        return await answer(body)
    }

    /// Answers a request; turns errors into error responses.
    private func answer(_ body: () async throws -> Response) async -> Response {
        do {
            return try await body()
        } catch let refusal as Refusal {
            return .refusal(refusal)
        } catch let error as BodyTooLarge {
            return .json(
                .contentTooLarge,
                errorEnvelope(code: "INVALID_MESSAGE", message: "the body may have at most \(error.limit) bytes"))
        } catch {
            return .refusal(.internal("the request could not be read"))
        }
    }

    private func login(_ request: Request, _ context: RoostContext) async throws -> Response {
        let body = try RequestReading.object(try await read(request, upTo: Self.loginLimit))
        guard let name = try RequestReading.string(body, "username"),
            let password = try RequestReading.string(body, "password")
        else { throw Refusal.invalidMessage("\"username\" and \"password\" are required") }
        let stream = context.channel as? HTTPStream
        do throws(LoginService.Failure) {
            let (token, expiry) = try await logins.token(
                name: name, password: password, from: context.address, isAbandoned: { stream?.isAbandoned ?? false })
            return success(token, until: expiry)
        } catch {
            switch error {
            case .refused(let refusal): return .refusal(refusal)
            case .tooMany(let words, let delay):
                let seconds = delay.roundedUpSeconds
                return .json(
                    .tooManyRequests,
                    errorEnvelope(code: Refusal.rateLimited.code, message: "\(words): try again in \(seconds) s"),
                    [.retryAfter: "\(seconds)"])
            }
        }
    }

    private func success(_ token: String, until expiry: WallTime) -> Response {
        .success { writer in
            writer.beginObject()
            writer.key("token")
            writer.string(token)
            writer.key("expires_at")
            writer.string(text(of: expiry))
            writer.endObject()
        }
    }

    /// Exchanges a valid login token for a newer one.
    private func renewLogin(_ request: Request) async throws -> Response {
        // Run the normal authentication, which includes the origin check. Only web pages from an allowed origin may
        // send their token in a cookie. If the cookie was ignored, the request may still pass as anonymous.
        guard try !principal(request).get().isAnonymous else { throw Refusal.authenticationRequired }
        let credentials = credentials(of: request)
        guard let token = credentials.token ?? credentials.cookie else { throw Refusal.authenticationRequired }
        let (newer, expiry) = try logins.renew(token)
        return success(newer, until: expiry)
    }

    /// Publishes a message, for clients that were written for the Daptin server's API. The request body is
    /// `{"attributes": {"topicName", "message"}}`. The response contains a notification for Daptin's web pages to
    /// display.
    private func publishAction(_ request: Request, _ context: RoostContext) async throws -> Response {
        let principal = try principal(request).get()
        let body = try await publishBody(of: request, principal)
        guard body["attributes"] == nil || body["readers"] == nil else {
            throw Refusal.invalidMessage("\"readers\" must be inside \"attributes\"")
        }
        let attributes = body["attributes"] ?? body
        guard let name = try RequestReading.string(attributes, "topicName") else {
            throw Refusal.invalidMessage("\"topicName\" is missing in \"attributes\"; it must be a topic name")
        }
        let command = try RequestReading.publish(try RequestReading.topicName(name), attributes)
        guard case .published = try await perform(command, as: principal, context) else { throw unexpected }
        let notice = #"{"type":"success","title":"Success","message":"message published"}"#
        return .json(.ok, Array(#"[{"ResponseType":"client.notify","Attributes":\#(notice)}]"#.utf8))
    }

    /// Reads the body of a publish. Other parameters in the URL are ignored, but ignoring `readers` would make a
    /// private row public.
    private func publishBody(of request: Request, _ principal: Principal) async throws -> JSONView {
        let body = try RequestReading.object(try await read(request, of: principal))
        guard ["readers", "reader", "Readers"].allSatisfy({ request.query($0) == nil }) else {
            throw Refusal.invalidMessage("\"readers\" must be in the body, not in the URL")
        }
        return body
    }

    private func listTopics(_ request: Request, _ context: RoostContext) async throws -> Response {
        let command = try RequestReading.listTopics(query: request.query)
        guard case .topics(let topics, let more) = try await perform(command, request, context) else {
            throw unexpected
        }
        return .success { writer in
            writer.beginObject()
            writer.key("topics")
            writer.beginArray()
            for topic in topics { writer.topic(topic) }
            writer.endArray()
            writer.key("more")
            writer.bool(more)
            writer.endObject()
        }
    }

    private func createTopic(_ request: Request, _ context: RoostContext) async throws -> Response {
        let principal = try principal(request).get()
        let command = try RequestReading.createTopic(try RequestReading.object(try await read(request, of: principal)))
        guard case .topicCreated(let topic) = try await perform(command, as: principal, context) else {
            throw unexpected
        }
        return .success(.created) { $0.topic(topic) }
    }

    /// Handles `/{topic}` and `/{topic}/messages`. Slashes in the topic's name may be written as `/` or `%2F`.
    private func topic(_ request: Request, _ context: RoostContext) async throws -> Response {
        let path = request.uri.path.dropFirst("/api/v1/topics/".count)
        let hasMessages = path.hasSuffix("/messages")
        let encoded = hasMessages ? path.dropLast("/messages".count) : path
        guard let text = percentDecoded(encoded.utf8) else {
            throw Refusal.invalidMessage("the topic's name is not percent-encoded UTF-8")
        }
        let name = try RequestReading.topicName(text)
        let principal = try principal(request).get()
        switch (request.method, hasMessages) {
        case (.get, false): return try await success(.describeTopic(name), as: principal, context)
        case (.delete, false): return try await success(.destroyTopic(name), as: principal, context)
        case (.put, false):
            let body = try RequestReading.object(try await read(request, of: principal))
            return try await success(try RequestReading.changeTopic(name, body), as: principal, context)
        case (.post, true):
            let body = try await publishBody(of: request, principal)
            return try await success(try RequestReading.publish(name, body), as: principal, context)
        case (.get, true):
            return try await success(try RequestReading.history(name, query: request.query), as: principal, context)
        default:
            return .json(
                .methodNotAllowed,
                errorEnvelope(code: "NOT_SUPPORTED", message: "\(request.method) is not supported here"),
                [.allow: hasMessages ? "GET, POST" : "GET, PUT, DELETE"])
        }
    }

    /// `/{table}` lists the rows of a table, `/{table}/{key}` returns one row. A slash in either part must be written
    /// `%2F`.
    private func table(_ request: Request, _ context: RoostContext) async throws -> Response {
        let parts = request.uri.path.dropFirst("/api/v1/tables/".count).split(
            separator: "/", omittingEmptySubsequences: false)
        let texts = parts.compactMap { percentDecoded($0.utf8) }
        guard texts.count == parts.count, (1...2).contains(texts.count) else {
            throw Refusal.invalidMessage(
                "give a table, or a table and a row's key, percent-encoded: a slash in either of them is %2F")
        }
        let name = try RequestReading.topicName(texts[0])
        if texts.count == 2 {
            return try await success(.row(name, key: texts[1]), as: try principal(request).get(), context)
        }
        let command = try RequestReading.rows(name, query: request.query)
        guard case .history(_, let page) = try await perform(command, request, context) else { throw unexpected }
        return .success { $0.rows(page) }
    }

    private func success(
        _ command: Command, as principal: Principal, _ context: RoostContext
    ) async throws -> Response {
        switch try await perform(command, as: principal, context) {
        case .topic(let description): .success { $0.topic(description) }
        case .topicChanged(let topic): .success { $0.topic(topic) }
        case .topicDestroyed(let name):
            .success { writer in
                writer.beginObject()
                writer.key("name")
                writer.string(name.text)
                writer.key("destroyed")
                writer.bool(true)
                writer.endObject()
            }
        case .published(_, let receipt, let level): .success(.created) { $0.receipt(receipt, level) }
        case .history(_, let page): .success { $0.history(page) }
        case .row(_, let item): .success { $0.row(item) }
        case .subscribed, .unsubscribed, .topicCreated, .topics, .permission, .rows, .queriesCancelled, .presence,
            .presenceSet, .typingNoted, .requested, .acknowledged, .consumer, .retained, .authenticated, .cluster,
            .figures, .followingFigures, .traced, .pong, .refused, .numbered, .instructed, .census:
            throw unexpected
        }
    }

    private func query(_ request: Request, _ context: RoostContext) async throws -> Response {
        let principal = try principal(request).get()
        let query = try QueryEndpoint.query(try RequestReading.object(try await read(request, of: principal)))
        return try await QueryEndpoint(
            query: query, principal: principal, address: context.address, front: front(of: context)
        ).respond(context)
    }

    /// Returns the state of the cluster. Any authenticated user may read the members.
    ///
    /// The positions need the right to monitor. Anybody can compute the slot of a topic, so they show when a private
    /// topic is written.
    private func cluster(_ request: Request, _ context: RoostContext) async throws -> Response {
        let mayMonitor = await front(of: context).refusalOfMonitoring(to: try principal(request).get()) == nil
        let status = await collectors.cluster.next()
        var writer = JSONWriter(reservingCapacity: 4_096)
        writer.cluster(status, withPositions: mayMonitor)
        return .json(.ok, writer.bytes)
    }

    /// Makes this node hand over its data and leave the cluster permanently.
    private func leave(_ request: Request, _ context: RoostContext) async throws -> Response {
        let (principal, name) = (try principal(request).get(), services.identity.name)
        do {
            let operatorName = try await operatorName(request, context)
            // Write the audit entry first, because this node cannot write to the log after it has left the cluster.
            record(AuditedAction(.leaveCluster, on: name, "began to hand over"), by: principal, context)
            let left = try await services.leave(user: operatorName).get()
            return .success { $0.removal(left) }
        } catch let refusal as Refusal {
            record(AuditedAction(.leaveCluster, on: name, refusal: refusal), by: principal, context)
            throw refusal
        }
    }

    /// Permanently removes a dead or unreachable node from the cluster.
    private func forget(_ request: Request, _ context: RoostContext) async throws -> Response {
        let principal = try principal(request).get()
        let path = request.uri.path.dropFirst("/api/v1/cluster/members/".count)
        guard let member = percentDecoded(path.utf8), !member.isEmpty else {
            throw Refusal.invalidMessage("the member's name is not percent-encoded UTF-8")
        }
        let isForced = try request.flag("force")
        let action = AuditedAction(.forgetMember, on: member, isForced ? "forced" : "")
        let removed = try await recording(action, by: principal, context) {
            let operatorName = try await operatorName(request, context)
            return try await services.forget(member, isForced: isForced, user: operatorName).get()
        }
        return .success { $0.removal(removed) }
    }

    /// Runs an operator's action and records it in the audit log with its outcome.
    ///
    /// - Parameter principal: the requesting user. Authenticate it first, because its token may expire during `body`.
    func recording<Outcome>(
        _ action: AuditedAction, by principal: Principal, _ context: RoostContext, _ body: () async throws -> Outcome
    ) async throws -> Outcome {
        do {
            let outcome = try await body()
            record(action, by: principal, context)
            return outcome
        } catch let refusal as Refusal {
            var action = action
            action.refusal = refusal
            record(action, by: principal, context)
            throw refusal
        }
    }

    /// Records an action of a user in the audit log, whether it succeeded or not. Requests that are refused for lack of
    /// credentials are not recorded.
    func record(_ action: AuditedAction, by principal: Principal, _ context: RoostContext) {
        guard action.refusal != .authenticationRequired else { return }
        services.record(AuditEntry(action, by: principal.user, from: context.address))
    }

    /// Throws a refusal if the requesting user may not monitor the node.
    func requireMonitoring(_ request: Request, _ context: RoostContext) async throws {
        let principal = try principal(request).get()
        if let refusal = await front(of: context).refusalOfMonitoring(to: principal) { throw refusal }
    }

    /// Returns the name of the requesting user, after checking that the user may manage the cluster. Throws a refusal
    /// if the user lacks the `manage` right on the topic `$cluster`.
    func operatorName(_ request: Request, _ context: RoostContext) async throws -> String {
        let principal = try principal(request).get()
        if let refusal = await front(of: context).refusal(
            of: .manage, on: try RequestReading.topicName("$cluster"), to: principal)
        {
            throw refusal
        }
        return principal.user
    }

    func perform(_ command: Command, _ request: Request, _ context: RoostContext) async throws -> Reply {
        try await perform(command, as: try principal(request).get(), context)
    }

    private func perform(_ command: Command, as principal: Principal, _ context: RoostContext) async throws -> Reply {
        let reply = await front(of: context).perform(command, as: principal, from: context.address)
        if case .refused(let refusal) = reply { throw refusal }
        return reply
    }

    func front(of context: RoostContext) -> FrontPort {
        guard let front = fronts[ObjectIdentifier(context.channel.eventLoop)] else {
            preconditionFailure("every HTTP channel runs on an event loop of the front")
        }
        return front
    }

    func principal(_ request: Request) -> Result<Principal, Refusal> {
        authentication.value.principal(for: credentials(of: request), at: settings.clock().wall)
    }

    func credentials(of request: Request) -> Credentials {
        let headers = request.headers
        let fetchSite: String? = headers.first { $0.name.canonicalName == "sec-fetch-site" }?.value
        let protocols: [String] = headers.compactMap { $0.name.canonicalName == "x-forwarded-proto" ? $0.value : nil }
        var credentials = Credentials(
            token: bearerToken(headers[.authorization]) ?? request.query("token"),
            cookie: cookieValue(named: settings.cookieName, in: headers[values: .cookie]),
            origin: Credentials.pageOrigin(headers[.origin], fetchSite: fetchSite), host: request.head.authority)
        credentials.isSecure = request.head.scheme == "https" || Credentials.isSecure(forwardedProtocols: protocols)
        return credentials
    }

    /// Reads a request's body. The `Principal` parameter is not used. It only forces callers to authenticate first, so
    /// that unauthenticated clients cannot make the node buffer large bodies.
    func read(_ request: Request, of _: Principal) async throws -> [UInt8] {
        try await read(request, upTo: settings.messageLimit + FrontSettings.envelopeLimit)
    }

    private func read(_ request: Request, upTo limit: Int) async throws -> [UInt8] {
        // If Content-Length exceeds the limit, refuse the body without reading it.
        if let length = request.headers[.contentLength].flatMap({ Int($0) }), length > limit {
            throw BodyTooLarge(limit: limit)
        }
        var bytes: [UInt8] = []
        var parts = request.body.makeAsyncIterator()
        while let part = try await Self.next(&parts) {
            guard bytes.count + part.readableBytes <= limit else { throw BodyTooLarge(limit: limit) }
            bytes.append(contentsOf: part.readableBytesView)
        }
        return bytes
    }

    /// Reads the next part of the body. Reports an incomplete body or a malformed chunk as a client error.
    private static func next(_ parts: inout RequestBody.AsyncIterator) async throws(Refusal) -> ByteBuffer? {
        do {
            return try await parts.next()
        } catch let refusal as Refusal {
            throw refusal
        } catch {
            throw .invalidMessage("the body is incomplete, or its Content-Length or chunked encoding is wrong")
        }
    }

    struct BodyTooLarge: Error {
        let limit: Int
    }

    var unexpected: Refusal { .internal("the broker sent an unexpected reply") }
}

extension Request {
    /// The percent-decoded value of a query parameter.
    func query(_ name: String) -> String? { uri.queryParameters[Substring(name)].map(String.init) }

    /// A query parameter that is `true` or `false`; false if it is missing.
    func flag(_ name: String) throws(Refusal) -> Bool {
        guard let value = Bool(query(name) ?? "false") else {
            throw .invalidMessage("\"\(name)\" must be true or false")
        }
        return value
    }
}
