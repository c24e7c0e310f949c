import Foundation
import JSON

/// The client's state machine. It has no sockets, clock or randomness of its own.
///
/// ``step(at:_:)`` is the only entry point. It returns effects to execute in order. ``deadline`` says when to call it
/// again.
package struct Machine {
    /// An event that the machine reacts to.
    package enum Input: Sendable {
        // Replaces the addresses of the nodes. The current connection stays open.
        case useNodes([NodeURL])
        /// Enqueues a request.
        case request(CallID, method: String, attributes: JSONValue, RequestOptions)
        /// Enqueues an ack or a reply. It is sent only on `connection`, because the id that it refers to is valid only
        /// there.
        case answer(CallID, method: String, attributes: JSONValue, connection: Int)
        case subscribe(CallID, FollowerID, topic: String, SubscriptionOptions)
        case unsubscribe(FollowerID)
        /// The reader is too slow. The subscription receives no messages until `proceed`.
        case pause(FollowerID)
        case proceed(FollowerID)
        /// Sets this client's state in a topic's member list, now and again on each new node.
        case setPresence(CallID, topic: String, JSONValue)
        /// Drops a call whose task was cancelled.
        case cancel(CallID)
        /// Sends a new token. Reconnects if the client has no session because its previous token was refused.
        case authenticate(String?)
        /// Whether the client has a token provider.
        case canRenewToken(Bool)
        case close

        // The driver has fetched the token and is opening the socket. The connect timeout starts only now, because
        // fetching the token may involve a slow login.
        case dialing
        case opened(token: String?)
        case received([UInt8])
        /// The connection has ended or could not be opened.
        case closed(code: Int, reason: String)
    }

    /// How a request is sent.
    package struct RequestOptions: Sendable {
        /// Whether the request is sent at most once.
        package var isSentOnce = false
        /// Whether the node sends no response.
        package var isSilent = false
        /// The timeout. `nil` means the client's timeout.
        package var timeout: Duration?

        package init(isSentOnce: Bool = false, isSilent: Bool = false, timeout: Duration? = nil) {
            self.isSentOnce = isSentOnce
            self.isSilent = isSilent
            self.timeout = timeout
        }
    }

    /// The settings of a client.
    package struct Settings: Sendable {
        package var canRenewToken = false
        package var timeout = Duration.seconds(30)
        package var outboxLimit = 10_000
        package var discovers = true

        package init() {}
    }

    private enum Phase { case connecting, connected, unauthorized, closed }

    /// Timers that are due at the same time fire in this order.
    private enum Timer: Int, CaseIterable { case abandon, checkSilence, connect, renew, discover, sweep }

    /// The maximum delay before the first retry. It doubles with each failure.
    private static let backOffBase = Duration.milliseconds(200)
    /// The cap on the retry delay, including a delay that a node requests.
    private static let backOffLimit = Duration.seconds(15)
    /// The timeouts for establishing a session. Discovered addresses get less time than configured ones, because they
    /// may be unreachable from this client.
    private static let connectLimit = Duration.seconds(10)
    private static let discoveredLimit = Duration.seconds(2)
    /// The client sends a ping after this much silence, and disconnects if the silence lasts twice as long.
    private static let silenceLimit = Duration.seconds(15)
    /// Once a connection has lasted this long, the retry delay starts again from its minimum.
    private static let stable = Duration.seconds(5)
    /// The minimum time between token renewals. Without it, a short-lived token would trigger an expiry warning as soon
    /// as it is sent, and the client would renew in a loop.
    private static let renewal = Duration.seconds(5)
    /// The interval at which the client asks for the cluster's nodes.
    private static let discovery = Duration.seconds(30)
    /// The interval at which timeouts are checked and resumes are retried.
    private static let sweep = Duration.milliseconds(500)
    /// The cap on the failure count, which keeps the exponential backoff from overflowing.
    private static let failureLimit = 16

    private var link: Link
    private var subscriptions = Subscriptions()
    private var phase = Phase.connecting
    private var timers: [Timer: Duration] = [.connect: .zero]
    private let chance: @Sendable () -> Double
    private var settings: Settings
    /// If set, every call fails with this error.
    private var refusal: RoostError?

    /// The addresses. The first `givenCount` are from the caller, the others were discovered.
    private var nodes: [NodeURL]
    private var givenCount: Int
    private var turn = 0
    private var url: NodeURL?

    /// The session's data from the node; `nil` if there is no session.
    private var session: JSONView?
    private var isOpen = false
    private var isAuthenticating = false
    private var isSilent = false
    private var connectedAt: Duration?
    private var renewedAt = Duration.zero - Machine.renewal
    private var failures = 0
    /// A sentence about the last failed connection, to append to timeout errors. It starts with a space, and is empty
    /// while there is a session.
    private var trouble = ""
    private var askedWait: Duration?

    /// - Parameters:
    ///   - nodes: at least one address.
    ///   - chance: returns a random number from 0 up to 1.
    package init(nodes: [NodeURL], settings: Settings, chance: @escaping @Sendable () -> Double) {
        precondition(!nodes.isEmpty, "a client needs the address of a node")
        self.nodes = nodes
        self.settings = settings
        self.chance = chance
        givenCount = nodes.count
        link = Link(timeout: settings.timeout)
    }

    /// When to call ``step(at:_:)`` again if no input arrives first.
    package var deadline: Duration? { timers.values.min() }

    /// Fires the timers that are due, and then processes the input.
    package mutating func step(at now: Duration, _ input: Input? = nil) -> [Effect] {
        link.now = now
        let due = timers.filter { $0.value <= now }.sorted { ($0.value, $0.key.rawValue) < ($1.value, $1.key.rawValue) }
        for (timer, time) in due where timers[timer] == time {
            timers[timer] = nil
            fire(timer)
        }
        if let input { perform(input) }
        while link.isConnected, let request = link.outbox.next() {
            link.perform(.send(request.text))
            if request.isSilent { deliverResult(request, .success(nil)) }
        }
        let isWaiting = link.outbox.count > 0 || !link.unsettled.isEmpty || subscriptions.isWaiting
        if isWaiting, timers[.sweep] == nil { start(.sweep, after: Self.sweep) }
        defer { link.effects = [] }
        return link.effects
    }

    private mutating func perform(_ input: Input) {
        switch input {
        case .useNodes(let urls): use(urls)
        case .request(let call, let method, let attributes, let options): request(call, method, attributes, options)
        case .answer(let call, let method, let attributes, let connection):
            answer(call, method, attributes, on: connection)
        case .subscribe(let call, let id, let topic, let options): subscribe(call, id, topic, options)
        case .unsubscribe(let id): subscriptions.remove(id, nil, &link)
        case .pause(let id): subscriptions.pause(id, &link)
        case .proceed(let id): subscriptions.proceed(id, &link)
        case .setPresence(let call, let topic, let state): setPresence(call, topic, state)
        case .cancel(let call): link.outbox.cancel(call)
        case .authenticate(let token): authenticate(token)
        case .canRenewToken(let canRenew): settings.canRenewToken = canRenew
        case .close:
            stop(.closed, RoostError(.closed, "The client was closed."))
            subscriptions.endAll(&link)
        case .dialing: start(.abandon, after: turn < givenCount ? Self.connectLimit : Self.discoveredLimit)
        case .opened(let token):
            isOpen = true
            if let token { authenticate(token) }
        case .received(let text): receive(text)
        case .closed(let code, let reason): closed(code, reason)
        }
    }

    // MARK: Calls

    private mutating func use(_ urls: [NodeURL]) {
        guard !urls.isEmpty else { return }
        nodes = urls
        givenCount = urls.count
        turn = url.flatMap(urls.firstIndex) ?? 0
    }

    private mutating func answer(_ call: CallID, _ method: String, _ attributes: JSONValue, on connection: Int) {
        guard connection == link.connectionNumber else {
            let error = refusal ?? RoostError(.disconnected, "The connection ended before the \(method).")
            return link.perform(.settle(call, .failure(error)))
        }
        request(call, method, attributes, RequestOptions(), isAnswer: true)
    }

    private mutating func request(
        _ call: CallID, _ method: String, _ attributes: JSONValue, _ options: RequestOptions, isAnswer: Bool = false
    ) {
        if let refusal { return link.perform(.settle(call, .failure(refusal))) }
        guard link.outbox.count < settings.outboxLimit else {
            let error = RoostError(.outboxFull, "\(settings.outboxLimit) calls are already waiting.")
            return link.perform(.settle(call, .failure(error)))
        }
        link.outbox.add(
            method, attributes, for: isAnswer ? .answer(call) : .call(call),
            until: link.now + (options.timeout ?? settings.timeout),
            isSentOnce: options.isSentOnce, isSilent: options.isSilent)
    }

    private mutating func subscribe(
        _ call: CallID, _ id: FollowerID, _ topic: String, _ options: SubscriptionOptions
    ) {
        link.followerBegins(id, call: call, until: link.now + (options.timeout ?? settings.timeout))
        let follower = Follower(topic: topic, options: options)
        if let error = refusal ?? subscriptions.add(id, follower, &link) { link.followerEnded(id, error) }
    }

    private mutating func setPresence(_ call: CallID, _ topic: String, _ state: JSONValue) {
        if subscriptions.setPresence(state, in: topic) { return link.perform(.settle(call, .success(nil))) }
        let attributes: JSONValue = ["topicName": JSONValue(stringLiteral: topic), "state": state]
        request(call, "set-presence", attributes, RequestOptions(isSentOnce: true))
    }

    private mutating func authenticate(_ token: String?) {
        if phase == .unauthorized {
            refusal = nil
            enter(.connecting)
            start(.connect, after: .zero)
        } else if isOpen {
            isAuthenticating = true
            let value = token.map { JSONValue(stringLiteral: $0) } ?? nil
            let frame: JSONValue = ["id": "auth", "method": "auth", "attributes": ["token": value]]
            link.perform(.send(Array(frame.view.bytes)))
        }
    }

    // MARK: Frames

    private mutating func receive(_ text: [UInt8]) {
        // Allow extra depth, because a history page wraps messages that may themselves be at the usual depth limit.
        guard let frame = try? JSONView(parsing: text, depthLimit: 128), let type = frame["type"]?.string else {
            return closed(1006, "the node sent what is no frame")
        }
        isSilent = false
        start(.checkSilence, after: Self.silenceLimit)
        switch type {
        case "session":
            session = frame["data"]
            startSession()
        case "response": receiveResponse(frame)
        case "event": receiveEvent(frame)
        case "cursor": subscriptions.receivedCursor(frame, &link)
        case "gap": subscriptions.receivedGap(frame, &link)
        case "unsubscribed": subscriptions.receivedEnd(frame, &link)
        case "presence": subscriptions.receivedPresence(frame, &link)
        case "typing": subscriptions.receivedTyping(frame, &link)
        case "request": subscriptions.receivedRequest(frame, &link)
        case "pong": if let ping = link.outbox.answeredPing() { deliverResult(ping, .success(nil)) }
        case "drain": askedWait = frame["data"]?["retryAfterMs"]?.integer.map { .milliseconds($0) }
        case "auth": expiring(frame)
        case "error": link.report(RoostError(frame))
        default: break  // a frame type from a newer protocol version
        }
    }

    private mutating func receiveResponse(_ frame: JSONView) {
        let id = frame["id"]?.string
        let outcome: Result<JSONView?, RoostError> =
            frame["ok"]?.bool == true ? .success(frame["data"]) : .failure(RoostError(frame))
        if id == "auth" { return authenticated(outcome) }
        if let request = link.outbox.answered(id) {
            deliverResult(request, outcome)
        } else if case .failure(let error) = outcome, id == nil {
            link.report(error)
        }
    }

    private mutating func receiveEvent(_ frame: JSONView) {
        if let event = Event(frame, connection: link.connectionNumber) { return subscriptions.received(event, &link) }
        guard let number = frame["id"]?.string.flatMap({ Int($0) }),
            case .call(let call)? = link.outbox.sent[number]?.origin
        else { return }
        link.perform(.reply(call, JSONValue(frame)))
    }

    private mutating func expiring(_ frame: JSONView) {
        if let end = frame["data"]?["expires_at"]?.string.flatMap({ Date(roost: $0) }) {
            link.perform(.notify(.expiring(end)))
        }
        if settings.canRenewToken { start(.renew, after: max(.zero, renewedAt + Self.renewal - link.now)) }
    }

    /// Delivers a request's result to whoever made the request.
    private mutating func deliverResult(_ request: Request, _ outcome: Result<JSONView?, RoostError>) {
        switch request.origin {
        case .call(let call), .answer(let call): link.perform(.settle(call, outcome.map { $0.map(JSONValue.init) }))
        case .feed(let feed): subscriptions.answered(feed, outcome, strikes: request.strikes, &link)
        case .members(let topic, let ticket): subscriptions.answeredMembers(of: topic, ticket: ticket, outcome, &link)
        case .discovery: discovered(outcome)
        case .nobody: break
        }
    }

    // MARK: Timers

    private mutating func start(_ timer: Timer, after delay: Duration) { timers[timer] = link.now + delay }

    private mutating func fire(_ timer: Timer) {
        switch timer {
        case .connect:
            url = nodes[turn]
            link.perform(.connect(nodes[turn]))
        case .abandon: closed(1006, "connect timeout")
        case .checkSilence: checkSilence()
        case .renew:
            renewedAt = link.now
            link.perform(.renewToken)
        case .discover: link.ask("cluster", [:], for: .discovery)
        case .sweep: sweep()
        }
    }

    /// Sends a ping to a silent node, and disconnects if there is still no answer. This detects half-open connections,
    /// which report no error.
    private mutating func checkSilence() {
        if isSilent { return closed(1006, "ping timeout") }
        isSilent = true
        start(.checkSilence, after: Self.silenceLimit)
        link.perform(.send(Array(#"{"method":"ping"}"#.utf8)))
    }

    private mutating func sweep() {
        let now = link.now
        let error = RoostError(.timeout, "No reply arrived in time; the outcome is unknown.\(trouble)")
        for request in link.outbox.remove(where: { $0.deadline <= now }) { deliverResult(request, .failure(error)) }
        for id in link.unsettled.filter({ $0.value.deadline <= now }).keys.sorted() {
            subscriptions.remove(id, error, &link)
        }
        if link.isConnected { subscriptions.retry(&link) }
    }

    private mutating func discovered(_ outcome: Result<JSONView?, RoostError>) {
        guard case .success(let data?) = outcome, let url else { return }
        let found = url.addresses(ofMembers: data["members"]?.elements() ?? [])
        nodes.removeSubrange(givenCount...)
        for node in found where !nodes.contains(node) { nodes.append(node) }
        turn = nodes.firstIndex(of: url) ?? 0
        start(.discover, after: Self.discovery)
    }

    // MARK: The session

    /// Resumes subscriptions and requests when there is a session and its token was accepted.
    private mutating func startSession() {
        guard !link.isConnected, let session, !isAuthenticating else { return }
        if session["authenticateWithinMs"] != nil {
            return unauthorized(RoostError(.authRequired, "The node needs a token."))
        }
        connectedAt = link.now
        trouble = ""
        timers[.abandon] = nil
        enter(.connected)
        // Subscriptions go first, so that they receive the messages that are published next.
        let waiting = link.outbox.withdrawQueued()
        subscriptions.connected(&link)
        link.outbox.append(waiting)
        if settings.discovers { fire(.discover) }
    }

    private mutating func authenticated(_ outcome: Result<JSONView?, RoostError>) {
        isAuthenticating = false
        switch outcome {
        case .failure(let error) where link.isConnected: link.report(error)
        case .failure(let error): unauthorized(error)
        case .success(let data):
            if let session { self.session = Self.merge(session, data) }
            startSession()
        }
    }

    /// Returns the session's data, updated with the fields that the node sent when it accepted the token.
    private static func merge(_ session: JSONView, _ changes: JSONView?) -> JSONView {
        let changes = changes?.members() ?? []
        let kept = session.members().filter { member in
            member.key != "authenticateWithinMs" && !changes.contains { $0.key == member.key }
        }
        return JSONValue { writer in
            writer.beginObject()
            for (key, value) in kept + changes {
                writer.key(key)
                writer.raw(value.bytes)
            }
            writer.endObject()
        }.view
    }

    /// Handles a token that was refused or could not be fetched: pending calls fail. With a fixed token, the client
    /// then waits for a new one. With a token provider, the client reconnects and calls the provider again.
    ///
    /// Code 1006 means that the token provider failed. In that case, if the client has connected before, calls stay
    /// pending as they do during an outage.
    private mutating func unauthorized(_ error: RoostError, _ code: Int = 1008) {
        guard settings.canRenewToken else { return stop(.unauthorized, error) }
        if code == 1006, connectedAt != nil { link.report(error) } else { refuseAll(error) }
        retry(1008, error.code.rawValue)
    }

    private mutating func stop(_ phase: Phase, _ error: RoostError) {
        guard self.phase != .closed else { return }
        refusal = error
        refuseAll(error)
        endSession(phase, 1000, error.code.rawValue, retryIn: nil)
        timers = [:]
    }

    private mutating func refuseAll(_ error: RoostError) {
        if error.code != .closed { link.report(error) }
        for request in link.outbox.remove(where: { _ in true }) { deliverResult(request, .failure(error)) }
        for id in link.unsettled.keys.sorted() { subscriptions.remove(id, error, &link) }
    }

    private mutating func closed(_ code: Int, _ reason: String) {
        guard refusal == nil else { return }
        let refused = reason.hasPrefix("AUTH_") ? String(reason.prefix { $0 == "_" || $0.isLetter }) : nil
        if let refused, !(refused == RoostError.Code.authExpired.rawValue && settings.canRenewToken) {
            let words = reason.dropFirst(refused.count).drop { $0 == ":" || $0 == " " }
            unauthorized(RoostError(.init(rawValue: refused), words.isEmpty ? reason : String(words)), code)
        } else {
            retry(code, reason)
        }
    }

    /// Disconnects, and schedules a connection to the next node. Uses the delay that the node requested, if any.
    /// Otherwise uses exponential backoff with full jitter.
    private mutating func retry(_ code: Int, _ reason: String) {
        let cause = reason.isEmpty ? "\(code)" : reason
        trouble = url.map { " The last attempt to connect to \($0) failed: \(cause)." } ?? ""
        var asked = askedWait
        askedWait = nil
        if asked == nil, code == 1012 || code == 1013 {
            asked = Int64(reason.prefix { $0.isASCII && $0.isNumber }).map { .milliseconds($0) }
        }
        if link.isConnected, let connectedAt, link.now - connectedAt > Self.stable { failures = 0 }
        let bound = min(Self.backOffLimit, Self.backOffBase * (1 << failures))
        let wait = asked.map { min($0, Self.backOffLimit) } ?? bound * chance()
        failures = min(failures + 1, Self.failureLimit)
        if turn >= givenCount, session == nil {
            nodes.remove(at: turn)  // a discovered address may be unreachable from this client
        } else {
            turn += 1
        }
        turn %= nodes.count
        endSession(.connecting, code, reason, retryIn: wait)
        start(.connect, after: wait)
    }

    private mutating func endSession(_ phase: Phase, _ code: Int, _ reason: String, retryIn: Duration?) {
        let node = session?["node"]?.string
        if let connection = session?["sessionId"]?.string { link.left(connection) }
        session = nil
        for timer in Timer.allCases where timer != .sweep { timers[timer] = nil }
        isOpen = false
        isAuthenticating = false
        link.perform(.disconnect)
        link.isConnected = false
        link.connectionNumber += 1
        enter(phase)
        subscriptions.disconnected()
        let isExpected = code == 1012 || reason.hasPrefix("AUTH_")
        for request in link.outbox.disconnected(code: code, isExpected: isExpected) {
            let isGuilty = request.strikes >= Outbox.guilty
            if isGuilty { failures = 0 }  // the nodes were not to blame
            let error =
                isGuilty && code == 1009
                ? RoostError(.messageTooLarge, "The message is too large.")
                : RoostError(.disconnected, "The connection ended before the reply (\(code) \(reason)).")
            deliverResult(request, .failure(error))
        }
        guard let url else { return }
        let end = Disconnection(code: code, reason: reason, address: "\(url)", node: node, retryIn: retryIn)
        link.perform(.notify(.disconnected(end)))
    }

    private mutating func enter(_ phase: Phase) {
        guard self.phase != phase else { return }
        self.phase = phase
        link.isConnected = phase == .connected
        link.perform(.notify(.state(state)))
    }

    /// The state of the client.
    package var state: ConnectionState {
        switch phase {
        case .connecting: .connecting
        case .connected: .connected(Session(json: JSONValue(session ?? .emptyObject), address: url?.description ?? ""))
        case .unauthorized: .unauthorized
        case .closed: .closed
        }
    }
}
