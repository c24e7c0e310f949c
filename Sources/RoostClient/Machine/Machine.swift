import Foundation
import JSON

/// The client's state machine. It has no sockets, clock or randomness of its own.
///
/// ``step(at:_:)`` is the only entry point. It returns effects to execute in order. ``deadline`` says when to call it
/// again.
package struct Machine {
    /// An event that the machine reacts to.
    package enum Input: Sendable {
        /// Replaces the addresses of the nodes. The current connection stays open.
        case setNodes([NodeURL])
        /// Enqueues a request.
        case request(CallID, method: String, attributes: JSONValue, RequestOptions)
        /// Enqueues an ack for a message, or a reply to a request. `connection` is the connection on which that message
        /// or request arrived. The client never sends the ack or reply on another connection, because message ids and
        /// request ids are valid on one connection only.
        case ackOrReply(CallID, method: String, attributes: JSONValue, connection: Int)
        case subscribe(CallID, SubscriberID, topic: String, SubscriptionOptions)
        case unsubscribe(SubscriberID)
        /// Pauses a subscriber because the application reads its messages too slowly. Delivery resumes with `unpause`.
        case pause(SubscriberID)
        case unpause(SubscriberID)
        /// Sets this client's presence state in a topic, now and after each reconnect.
        case setPresence(CallID, topic: String, JSONValue)
        /// Drops a call whose task was cancelled.
        case cancel(CallID)
        /// Sends a new token to the node. Also reconnects, if the client is disconnected because the node refused the
        /// previous token.
        case authenticate(String?)
        /// Whether the client has a token provider.
        case canRenewToken(Bool)
        case close

        /// The driver has fetched the token and is opening the socket. The connect timeout starts only now, because
        /// fetching the token may involve a slow login.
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
        /// Whether the request is sent without expecting a response.
        package var isFireAndForget = false
        /// The timeout. `nil` means the client's timeout.
        package var timeout: Duration?

        package init(isSentOnce: Bool = false, isFireAndForget: Bool = false, timeout: Duration? = nil) {
            self.isSentOnce = isSentOnce
            self.isFireAndForget = isFireAndForget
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
    private enum Timer: Int, CaseIterable {
        case connectTimeout, checkHeartbeat, connect, renewToken, discoverNodes, checkTimeouts
    }

    /// The first attempt to reconnect waits a random time between zero and this delay. The range doubles after each
    /// failed attempt.
    private static let baseReconnectDelay = Duration.milliseconds(200)
    /// The upper limit of the reconnect delay. It also limits a delay that a node requests.
    private static let maxReconnectDelay = Duration.seconds(15)
    /// The timeouts for establishing a session. Discovered addresses get less time than configured ones, because they
    /// may be unreachable from this client.
    private static let connectTimeout = Duration.seconds(10)
    private static let discoveredConnectTimeout = Duration.seconds(2)
    /// If a node is silent for this long, the client pings it. If the silence lasts twice as long, the client
    /// disconnects.
    private static let pingInterval = Duration.seconds(15)
    /// The reconnect delay returns to its minimum once a connection has lasted this long.
    private static let backoffResetAfter = Duration.seconds(5)
    /// The minimum time between token renewals. The node warns the client shortly before a token expires, and the
    /// client then renews the token. For a short-lived token, the warning comes at once. Without this minimum, the
    /// client would renew such tokens nonstop.
    private static let minRenewalInterval = Duration.seconds(5)
    /// The interval at which the client asks for the cluster's nodes.
    private static let discoveryInterval = Duration.seconds(30)
    /// How often the client checks for timeouts, and retries subscriptions that failed to resume.
    private static let timeoutCheckInterval = Duration.milliseconds(500)
    /// The client stops counting failures at this number, so that the exponential backoff cannot overflow.
    private static let maxFailures = 16

    private var context: MachineContext
    private var subscriptions = Subscriptions()
    private var phase = Phase.connecting
    private var timers: [Timer: Duration] = [.connect: .zero]
    private let random: @Sendable () -> Double
    private var settings: Settings
    /// If set, every call fails with this error.
    private var stopError: RoostError?

    /// The node addresses. The first `configuredCount` addresses come from the application. The rest were discovered.
    private var nodes: [NodeURL]
    private var configuredCount: Int
    private var nodeIndex = 0
    private var url: NodeURL?

    /// The details of the session, as sent by the node; `nil` if there is no session.
    private var session: JSONView?
    private var isOpen = false
    private var isAuthenticating = false
    private var isAwaitingPong = false
    private var connectedAt: Duration?
    private var renewedAt = Duration.zero - Machine.minRenewalInterval
    private var failures = 0
    /// A sentence that describes the last connection failure. It is appended to timeout errors, so it starts with a
    /// space. Empty while there is a session.
    private var lastFailure = ""
    private var requestedDelay: Duration?

    /// - Parameters:
    ///   - nodes: at least one address.
    ///   - random: returns a random number in `0..<1`.
    package init(nodes: [NodeURL], settings: Settings, random: @escaping @Sendable () -> Double) {
        precondition(!nodes.isEmpty, "a client needs the address of a node")
        self.nodes = nodes
        self.settings = settings
        self.random = random
        configuredCount = nodes.count
        context = MachineContext(timeout: settings.timeout)
    }

    /// When to call ``step(at:_:)`` again if no input arrives first.
    package var deadline: Duration? { timers.values.min() }

    /// Fires the timers that are due, and then processes the input.
    package mutating func step(at now: Duration, _ input: Input? = nil) -> [Effect] {
        context.now = now
        let due = timers.filter { $0.value <= now }.sorted { ($0.value, $0.key.rawValue) < ($1.value, $1.key.rawValue) }
        for (timer, time) in due where timers[timer] == time {
            timers[timer] = nil
            fire(timer)
        }
        if let input { process(input) }
        while context.isConnected, let request = context.outbox.dequeue() {
            context.addEffect(.send(request.text))
            if request.isFireAndForget { deliverResult(request, .success(nil)) }
        }
        let hasPendingWork =
            context.outbox.count > 0 || !context.pendingSubscribes.isEmpty || subscriptions.hasPendingRetries
        if hasPendingWork, timers[.checkTimeouts] == nil { setTimer(.checkTimeouts, after: Self.timeoutCheckInterval) }
        defer { context.effects = [] }
        return context.effects
    }

    private mutating func process(_ input: Input) {
        switch input {
        case .setNodes(let urls): setNodes(urls)
        case .request(let call, let method, let attributes, let options): request(call, method, attributes, options)
        case .ackOrReply(let call, let method, let attributes, let connection):
            sendAckOrReply(call, method, attributes, on: connection)
        case .subscribe(let call, let id, let topic, let options): subscribe(call, id, topic, options)
        case .unsubscribe(let id): subscriptions.remove(id, nil, &context)
        case .pause(let id): subscriptions.pause(id, &context)
        case .unpause(let id): subscriptions.unpause(id, &context)
        case .setPresence(let call, let topic, let state): setPresence(call, topic, state)
        case .cancel(let call): context.outbox.cancel(call)
        case .authenticate(let token): authenticate(token)
        case .canRenewToken(let canRenew): settings.canRenewToken = canRenew
        case .close:
            stop(.closed, RoostError(.closed, "The client was closed."))
            subscriptions.endAll(&context)
        case .dialing:
            setTimer(
                .connectTimeout,
                after: nodeIndex < configuredCount ? Self.connectTimeout : Self.discoveredConnectTimeout)
        case .opened(let token):
            isOpen = true
            if let token { authenticate(token) }
        case .received(let text): dispatch(text)
        case .closed(let code, let reason): closed(code, reason)
        }
    }

    // MARK: Calls

    private mutating func setNodes(_ urls: [NodeURL]) {
        guard !urls.isEmpty else { return }
        nodes = urls
        configuredCount = urls.count
        nodeIndex = url.flatMap(urls.firstIndex) ?? 0
    }

    private mutating func sendAckOrReply(_ call: CallID, _ method: String, _ attributes: JSONValue, on connection: Int)
    {
        guard connection == context.connectionNumber else {
            let error = stopError ?? RoostError(.disconnected, "The connection ended before the \(method).")
            return context.addEffect(.completeCall(call, .failure(error)))
        }
        request(call, method, attributes, RequestOptions(), isAckOrReply: true)
    }

    private mutating func request(
        _ call: CallID, _ method: String, _ attributes: JSONValue, _ options: RequestOptions, isAckOrReply: Bool = false
    ) {
        if let error = stopError ?? attributes["topicName"]?.string.flatMap(RoostError.init(commaIn:)) {
            return context.addEffect(.completeCall(call, .failure(error)))
        }
        guard context.outbox.count < settings.outboxLimit else {
            let error = RoostError(.outboxFull, "\(settings.outboxLimit) calls are already waiting.")
            return context.addEffect(.completeCall(call, .failure(error)))
        }
        context.outbox.add(
            method, attributes, for: isAckOrReply ? .ackOrReply(call) : .call(call),
            until: context.now + (options.timeout ?? settings.timeout),
            isSentOnce: options.isSentOnce, isFireAndForget: options.isFireAndForget)
    }

    private mutating func subscribe(
        _ call: CallID, _ id: SubscriberID, _ topic: String, _ options: SubscriptionOptions
    ) {
        context.addPendingSubscribe(id, call: call, until: context.now + (options.timeout ?? settings.timeout))
        let subscriber = Subscriber(topic: topic, options: options)
        if let error = stopError ?? subscriptions.add(id, subscriber, &context) { context.reportEnd(id, error) }
    }

    private mutating func setPresence(_ call: CallID, _ topic: String, _ state: JSONValue) {
        if subscriptions.storePresence(state, in: topic) {
            return context.addEffect(.completeCall(call, .success(nil)))
        }
        let attributes: JSONValue = ["topicName": JSONValue(stringLiteral: topic), "state": state]
        request(call, "set-presence", attributes, RequestOptions(isSentOnce: true))
    }

    private mutating func authenticate(_ token: String?) {
        if phase == .unauthorized {
            stopError = nil
            setPhase(.connecting)
            setTimer(.connect, after: .zero)
        } else if isOpen {
            isAuthenticating = true
            let value = token.map { JSONValue(stringLiteral: $0) } ?? nil
            let frame: JSONValue = ["id": "auth", "method": "auth", "attributes": ["token": value]]
            context.addEffect(.send(Array(frame.view.bytes)))
        }
    }

    // MARK: Frames

    private mutating func dispatch(_ text: [UInt8]) {
        // Allow more nesting than a message may have, because a history page nests each message a few levels deeper.
        guard let frame = try? JSONView(parsing: text, depthLimit: 128), let type = frame["type"]?.string else {
            return closed(1006, "the node sent an invalid frame")
        }
        isAwaitingPong = false
        setTimer(.checkHeartbeat, after: Self.pingInterval)
        switch type {
        case "session":
            session = frame["data"]
            startSession()
        case "response": deliverResponse(frame)
        case "event": deliverEvent(frame)
        case "cursor": subscriptions.receivedCursor(frame, &context)
        case "gap": subscriptions.receivedGap(frame, &context)
        case "unsubscribed": subscriptions.receivedUnsubscribed(frame, &context)
        case "presence": subscriptions.receivedPresence(frame, &context)
        case "typing": subscriptions.receivedTyping(frame, &context)
        case "request": subscriptions.receivedRequest(frame, &context)
        case "pong": if let ping = context.outbox.removeOldestPing() { deliverResult(ping, .success(nil)) }
        case "drain": requestedDelay = frame["data"]?["retryAfterMs"]?.integer.map { .milliseconds($0) }
        case "auth": reportExpiry(frame)
        case "error": context.reportError(RoostError(frame))
        default: break  // a frame type from a newer protocol version
        }
    }

    private mutating func deliverResponse(_ frame: JSONView) {
        let id = frame["id"]?.string
        let outcome: Result<JSONView?, RoostError> =
            frame["ok"]?.bool == true ? .success(frame["data"]) : .failure(RoostError(frame))
        if id == "auth" { return authenticated(outcome) }
        if let request = context.outbox.removeInFlight(id) {
            deliverResult(request, outcome)
        } else if case .failure(let error) = outcome, id == nil {
            context.reportError(error)
        }
    }

    private mutating func deliverEvent(_ frame: JSONView) {
        if let event = Event(frame, connection: context.connectionNumber) {
            return subscriptions.received(event, &context)
        }
        guard let number = frame["id"]?.string.flatMap({ Int($0) }),
            case .call(let call)? = context.outbox.inFlight[number]?.requester
        else { return }
        context.addEffect(.reply(call, JSONValue(frame)))
    }

    private mutating func reportExpiry(_ frame: JSONView) {
        if let end = frame["data"]?["expires_at"]?.string.flatMap({ Date(roost: $0) }) {
            context.addEffect(.emit(.expiring(end)))
        }
        if settings.canRenewToken {
            setTimer(.renewToken, after: max(.zero, renewedAt + Self.minRenewalInterval - context.now))
        }
    }

    /// Delivers a request's result to whoever made the request.
    private mutating func deliverResult(_ request: Request, _ outcome: Result<JSONView?, RoostError>) {
        switch request.requester {
        case .call(let call), .ackOrReply(let call):
            context.addEffect(.completeCall(call, outcome.map { $0.map(JSONValue.init) }))
        case .subscription(let subscriptionRequest):
            subscriptions.receivedResponse(
                to: subscriptionRequest, outcome, failedAttempts: request.failedAttempts, &context)
        case .memberList(let topic, let listRequest):
            subscriptions.receivedMemberList(of: topic, listRequest: listRequest, outcome, &context)
        case .presenceState(let topic): subscriptions.retryPresenceIfTransient(outcome, in: topic)
        case .discovery: updateDiscoveredNodes(outcome)
        case .ignored: break
        }
    }

    // MARK: Timers

    private mutating func setTimer(_ timer: Timer, after delay: Duration) { timers[timer] = context.now + delay }

    private mutating func fire(_ timer: Timer) {
        switch timer {
        case .connect:
            url = nodes[nodeIndex]
            context.addEffect(.connect(nodes[nodeIndex]))
        case .connectTimeout: closed(1006, "connect timeout")
        case .checkHeartbeat: checkHeartbeat()
        case .renewToken:
            renewedAt = context.now
            context.addEffect(.renewToken)
        case .discoverNodes: context.sendInternal("cluster", [:], for: .discovery)
        case .checkTimeouts: checkTimeouts()
        }
    }

    /// Pings a node that has been silent, and disconnects if the node stays silent. This detects half-open connections,
    /// which report no error.
    private mutating func checkHeartbeat() {
        if isAwaitingPong { return closed(1006, "ping timeout") }
        isAwaitingPong = true
        setTimer(.checkHeartbeat, after: Self.pingInterval)
        context.addEffect(.send(Array(#"{"method":"ping"}"#.utf8)))
    }

    private mutating func checkTimeouts() {
        let now = context.now
        let error = RoostError(.timeout, "No reply arrived in time; the outcome is unknown.\(lastFailure)")
        for request in context.outbox.remove(where: { $0.deadline <= now }) { deliverResult(request, .failure(error)) }
        for id in context.pendingSubscribes.filter({ $0.value.deadline <= now }).keys.sorted() {
            subscriptions.remove(id, error, &context)
        }
        if context.isConnected { subscriptions.retryResumes(&context) }
    }

    private mutating func updateDiscoveredNodes(_ outcome: Result<JSONView?, RoostError>) {
        guard case .success(let data?) = outcome, let url else { return }
        let found = url.memberURLs(data["members"]?.elements() ?? [])
        nodes.removeSubrange(configuredCount...)
        for node in found where !nodes.contains(node) { nodes.append(node) }
        nodeIndex = nodes.firstIndex(of: url) ?? 0
        setTimer(.discoverNodes, after: Self.discoveryInterval)
    }

    // MARK: The session

    /// Resumes subscriptions and requests if the session is ready. It is ready when the node has started it and has
    /// accepted any token that the client sent.
    private mutating func startSession() {
        guard !context.isConnected, let session, !isAuthenticating else { return }
        if session["authenticateWithinMs"] != nil {
            return unauthorized(RoostError(.authRequired, "The node needs a token."))
        }
        connectedAt = context.now
        lastFailure = ""
        timers[.connectTimeout] = nil
        setPhase(.connected)
        // Resume the subscriptions before sending the queued publishes, so that the client receives its own messages.
        let queued = context.outbox.removeQueued()
        subscriptions.connected(&context)
        context.outbox.append(queued)
        if settings.discovers { fire(.discoverNodes) }
    }

    private mutating func authenticated(_ outcome: Result<JSONView?, RoostError>) {
        isAuthenticating = false
        switch outcome {
        case .failure(let error) where context.isConnected: context.reportError(error)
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

    /// Handles a token that was refused or could not be fetched. A client with a fixed token waits for the application
    /// to set a new one. A client with a token provider reconnects and fetches another.
    ///
    /// Pending calls fail, with one exception. If the provider fails while the client is reconnecting, the calls keep
    /// waiting, as in any temporary outage.
    ///
    /// - Parameter code: a WebSocket close code. Pass 1006 if the provider failed.
    private mutating func unauthorized(_ error: RoostError, _ code: Int = 1008) {
        guard settings.canRenewToken else { return stop(.unauthorized, error) }
        if code == 1006, connectedAt != nil { context.reportError(error) } else { failAllPending(error) }
        scheduleReconnect(1008, error.code.rawValue)
    }

    private mutating func stop(_ phase: Phase, _ error: RoostError) {
        guard self.phase != .closed else { return }
        stopError = error
        failAllPending(error)
        endSession(phase, 1000, error.code.rawValue, retryIn: nil)
        timers = [:]
    }

    private mutating func failAllPending(_ error: RoostError) {
        if error.code != .closed { context.reportError(error) }
        for request in context.outbox.remove(where: { _ in true }) { deliverResult(request, .failure(error)) }
        for id in context.pendingSubscribes.keys.sorted() { subscriptions.remove(id, error, &context) }
    }

    private mutating func closed(_ code: Int, _ reason: String) {
        guard stopError == nil else { return }
        let authError = reason.hasPrefix("AUTH_") ? String(reason.prefix { $0 == "_" || $0.isLetter }) : nil
        if let authError, !(authError == RoostError.Code.authExpired.rawValue && settings.canRenewToken) {
            let message = reason.dropFirst(authError.count).drop { $0 == ":" || $0 == " " }
            unauthorized(RoostError(.init(rawValue: authError), message.isEmpty ? reason : String(message)), code)
        } else {
            scheduleReconnect(code, reason)
        }
    }

    /// Disconnects, and schedules a connection to the next node. Uses the delay that the node requested, if any.
    /// Otherwise uses exponential backoff with full jitter.
    private mutating func scheduleReconnect(_ code: Int, _ reason: String) {
        let cause = reason.isEmpty ? "\(code)" : reason
        lastFailure = url.map { " The last attempt to connect to \($0) failed: \(cause)." } ?? ""
        var nodeDelay = requestedDelay
        requestedDelay = nil
        if nodeDelay == nil, code == 1012 || code == 1013 {
            nodeDelay = Int64(reason.prefix { $0.isASCII && $0.isNumber }).map { .milliseconds($0) }
        }
        if context.isConnected, let connectedAt, context.now - connectedAt > Self.backoffResetAfter { failures = 0 }
        let maxDelay = min(Self.maxReconnectDelay, Self.baseReconnectDelay * (1 << failures))
        let delay = nodeDelay.map { min($0, Self.maxReconnectDelay) } ?? maxDelay * random()
        failures = min(failures + 1, Self.maxFailures)
        if nodeIndex >= configuredCount, session == nil {
            nodes.remove(at: nodeIndex)  // a discovered address may be unreachable from this client
        } else {
            nodeIndex += 1
        }
        nodeIndex %= nodes.count
        endSession(.connecting, code, reason, retryIn: delay)
        setTimer(.connect, after: delay)
    }

    private mutating func endSession(_ phase: Phase, _ code: Int, _ reason: String, retryIn: Duration?) {
        let node = session?["node"]?.string
        if let connection = session?["sessionId"]?.string { context.addPreviousSession(connection) }
        session = nil
        for timer in Timer.allCases where timer != .checkTimeouts { timers[timer] = nil }
        isOpen = false
        isAuthenticating = false
        context.addEffect(.disconnect)
        context.isConnected = false
        context.connectionNumber += 1
        setPhase(phase)
        subscriptions.disconnected()
        let isExpected = code == 1012 || reason.hasPrefix("AUTH_")
        for request in context.outbox.requeueInFlight(code: code, isExpected: isExpected) {
            let hasNoAttemptsLeft = request.failedAttempts >= Outbox.maxAttempts
            if hasNoAttemptsLeft { failures = 0 }  // this request caused the disconnects, so reset the backoff
            let error =
                hasNoAttemptsLeft && code == 1009
                ? RoostError(.messageTooLarge, "The message is too large.")
                : RoostError(.disconnected, "The connection ended before the reply (\(code) \(reason)).")
            deliverResult(request, .failure(error))
        }
        guard let url else { return }
        let end = Disconnection(code: code, reason: reason, address: "\(url)", node: node, retryIn: retryIn)
        context.addEffect(.emit(.disconnected(end)))
    }

    private mutating func setPhase(_ phase: Phase) {
        guard self.phase != phase else { return }
        self.phase = phase
        context.isConnected = phase == .connected
        context.addEffect(.emit(.state(state)))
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
