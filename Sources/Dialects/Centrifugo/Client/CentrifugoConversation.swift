import Broker
import Model

/// One client of Centrifugo's protocol: a WebSocket at `/connection/websocket`, or an event stream at
/// `/connection/uni_sse`. See the page "Moving from Centrifugo".
package final class CentrifugoConversation: Dialect {
    package static let subprotocols = ["centrifuge-json", "centrifuge-protobuf"]
    package static let name = "Centrifugo"

    private let clock: @Sendable () -> WallTime
    private var identity: CentrifugoIdentity
    private var outbox: CentrifugoOutbox
    private var subscriptions = CentrifugoSubscriptions()
    private var backlog = CentrifugoBacklog()
    private var stage = Stage.new
    private var ping = Ping.idle
    /// Whether the node has delayed the client's input since the timer last fired.
    private var wasInputDelayed = false
    /// The session's id.
    private var client = ""

    private enum Stage {
        case new
        /// The client opened an event stream and passed its `connect` command in the URL. The command has not run yet.
        indirect case requested(CentrifugoCommand.Connect)
        case connecting(id: UInt64)
        case connected
    }

    private enum Ping {
        case idle, unanswered, answered
    }

    package convenience init(_ context: ConversationContext, query: String) {
        let isNamed = ["format", "cf_protocol"].contains { DialectTable.parameter($0, of: query) == "protobuf" }
        self.init(context, isNamed || context.subprotocol == Self.subprotocols[1] ? .protobuf : .json)
    }

    private init(_ context: ConversationContext, _ format: CentrifugoFormat) {
        guard let authority = context.centrifugo else { preconditionFailure("every node has Centrifugo settings") }
        clock = context.clock
        identity = CentrifugoIdentity(authority, isOriginAllowed: context.isOriginAllowed)
        outbox = CentrifugoOutbox(format)
    }

    package var encoding: EventEncoding { outbox.format.encoding }

    package var heldBytes: Int { backlog.memorySize + subscriptions.heldBytes }

    package var tracksSubscriptions: Bool { true }

    /// Lets a client send frames of up to 64 KiB (Centrifugo's limit) before it is authenticated. centrifuge-js needs
    /// this, because its first frame holds all subscriptions as well as the login.
    package var authenticationGate: AuthenticationGate? { AuthenticationGate(key: "", allowed: [], byteLimit: 65_536) }

    /// Always starts the session as unauthenticated, even if the upgrade request had valid credentials. This keeps the
    /// limits for unauthenticated clients in force until the client sends `connect`.
    package func principal(given verdict: Result<Principal, Refusal>) -> Result<Principal, Refusal> {
        identity.upgraded(verdict)
        // Refuse a client with a forbidden `Origin` header now. Waiting for the `connect` command would not be safe: if
        // authentication is turned off, that command may accept a forged token.
        if case .failure(.originForbidden) = verdict, identity.settings.usesRoles { return verdict }
        return .failure(.authenticationRequired)
    }

    /// Whether the request revokes access. Such a request must run before any postponed requests.
    ///
    /// A client's own `unsubscribe` counts too, because this adapter forgets the subscription at once. If the request
    /// were postponed, the broker would keep sending messages. The adapter could no longer stop them when the backend
    /// revokes access or the token expires.
    package func isRevocation(_ request: Request) -> Bool {
        switch request.command {
        case .unsubscribe, .assume: true
        default: false
        }
    }

    package func closeCode(for code: UInt16, reason: String) -> UInt16 {
        let translated: CentrifugoError.Code? =
            switch code {
            case 1012: .shutdown
            case 1008 where reason.hasPrefix(Refusal.authenticationExpired.code): .connectionExpired
            case 1008 where reason.hasPrefix(Refusal.authenticationRequired.code): .stale
            case 1008 where reason.hasPrefix(Refusal.rateLimited.code): .tooManyCommands
            default: nil
            }
        return translated?.rawValue ?? code
    }

    // MARK: Commands

    package func steps(for text: [UInt8]) -> [DialectStep] { steps(forFrame: text) }

    package func steps(forBinary bytes: [UInt8]) -> [DialectStep]? { steps(forFrame: bytes) }

    private func steps(forFrame frame: [UInt8]) -> [DialectStep] {
        do {
            for command in try outbox.format.commands(in: frame) { runOrEnqueue(command) }
        } catch {
            runOrEnqueue(CentrifugoCommand(id: 0, action: .malformed(reason: error.sentence), size: frame.count))
        }
        return outbox.drainSteps()
    }

    /// Runs a new command, unless it must wait for a turn on the event loop. A command with a token always waits,
    /// because verifying a signature can take a millisecond. Later commands wait behind it.
    private func runOrEnqueue(_ command: CentrifugoCommand) {
        if case .inChannel(_, .serverUnsubscribe) = command.action { return run(command) }
        guard case .connected = stage, !outbox.isClosed, command.hasToken || outbox.isWaitingForTurn else {
            return run(command)
        }
        do throws(CentrifugoError) {
            try backlog.append(command, waitingFor: nil)
            outbox.waitForTurn()
        } catch {
            outbox.fail(error, id: command.id)
        }
    }

    package func stepsAfterYield() -> [DialectStep] {
        outbox.startTurn()
        runBacklog()
        return outbox.drainSteps()
    }

    /// Asks for a turn on the event loop if a queued command is ready. An event stream takes no turns, because its
    /// client cannot send commands.
    private func scheduleBacklog() {
        guard outbox.format != .eventStream else { return runBacklog() }
        guard case .connected = stage, !outbox.isClosed else { return }
        if backlog.next(isSettled: isSettled) != nil { outbox.waitForTurn() }
    }

    /// Runs the queued commands that are ready. Stops before the second command with a token, and asks the connection
    /// to continue later.
    private func runBacklog() {
        guard case .connected = stage, !outbox.isWaitingForTurn else { return }
        var tokenCount = 0
        while !outbox.isClosed, let (command, topic) = backlog.next(isSettled: isSettled) {
            if command.hasToken { tokenCount += 1 }
            guard tokenCount <= 1 else { return outbox.waitForTurn() }
            backlog.removeFirst(waitingFor: topic)
            run(command)
        }
    }

    private func run(_ command: CentrifugoCommand) {
        guard !outbox.isClosed else { return }
        let first = outbox.stepCount
        do throws(CentrifugoError) {
            switch (stage, command.action) {
            case (_, .malformed(let reason)): return outbox.fail(CentrifugoError(.protocolViolation, reason))
            case (.new, .connect(let request)): connect(request, id: command.id)
            case (.new, _), (.requested, _), (_, .connect):
                throw CentrifugoError(.protocolViolation, "send \"connect\" first, and only once")
            // An `unsubscribe` from the server API skips the client's command queue. A client can stall that queue by
            // not reading its socket, and must not be able to stay subscribed that way.
            case (_, .inChannel(let name, .serverUnsubscribe)):
                let channel = try CentrifugoChannel(name, identity.settings)
                try run(.serverUnsubscribe, in: channel, id: command.id)
            case (.connecting, _): return try backlog.append(command, waitingFor: nil)
            case (_, .pong):
                guard ping == .unanswered else { throw CentrifugoError(.protocolViolation, "a pong without a ping") }
                ping = .answered
            // Like Centrifugo, ignore `send`.
            case (_, .send): break
            case (_, .refresh(let token)): try refresh(token: token, id: command.id)
            case (_, .rpc(let method, let data)): try call(method, with: data, id: command.id)
            case (_, .inChannel(let name, let action)):
                let channel = try CentrifugoChannel(name, identity.settings)
                guard isSettled(channel.topic) else { return try backlog.append(command, waitingFor: channel.topic) }
                try run(action, in: channel, id: command.id)
            }
        } catch {
            outbox.fail(error, id: command.id)
        }
        outbox.charge(unlessRequestedFrom: first)
    }

    /// Whether the client's subscription to the topic is live. Also true if there is no such subscription.
    private func isSettled(_ topic: TopicName) -> Bool { subscriptions[topic]?.stage ?? .live == .live }

    /// Once the subscription to `topic` is set up, schedules the commands that were waiting for it.
    private func resume(after topic: TopicName) {
        answerConnectIfReady()
        backlog.release(topic)
        scheduleBacklog()
    }

    private func endIfExpired(_ topic: TopicName) {
        subscriptions.expire(topic, before: clock() - identity.settings.subscriptionGrace, &outbox)
    }

    private func run(
        _ action: CentrifugoCommand.ChannelAction, in channel: CentrifugoChannel, id: UInt64
    ) throws(CentrifugoError) {
        let topic = channel.topic
        switch action {
        case .subscribe(let request):
            let grant = try identity.grant(token: request.token, for: channel, at: clock())
            try subscribe(channel, request, grant: grant, cause: .command(id: id))
        case .serverSubscribe(let grant, let since):
            try subscribe(channel, CentrifugoCommand.Subscribe(since: since), grant: grant, cause: .serverAPI)
        case .unsubscribe: subscriptions.remove(topic, answering: id, &outbox)
        case .serverUnsubscribe:
            // Drop any queued `subscribe` calls from the server API for this channel. They would undo this unsubscribe.
            backlog.removeServerSubscribes(to: channel)
            subscriptions.end(topic, .final, &outbox)
            resume(after: topic)
        case .refresh(let token):
            guard subscriptions[topic] != nil, let grant = try identity.grant(token: token, for: channel, at: clock())
            else { throw CentrifugoError(.permissionDenied, "a refresh needs a subscription and a token") }
            subscriptions.renew(topic, with: grant)
            outbox.reply(.field("sub_refresh", 15, .message(.expiry(grant.expiry, at: clock(), first: 1))), to: id)
        case .publish(let data):
            try require(.publish, in: channel)
            let info = CentrifugoInfo(connection: identity.info, channel: subscriptions[topic]?.grant?.info)
            let header = MessageHeader(name: CentrifugoPublication.infoHeader, value: info.json)
            let publish = try channel.publish(data, headers: [header], isFromBackend: false, identity.settings)
            outbox.request(.publish(publish), for: .confirm(id: id, .field("publish", 8, .message([]))))
        case .query(let query):
            let command = try query.command(in: channel)
            try require(query.operation, in: channel)
            outbox.request(command, for: .query(id: id, query, channel))
        }
    }

    private func require(_ operation: CentrifugoChannel.Operation, in channel: CentrifugoChannel)
        throws(CentrifugoError)
    {
        guard channel.allows(operation, to: identity.user, isSubscribed: subscriptions[channel.topic] != nil) else {
            throw CentrifugoError(.permissionDenied, "the channel does not allow \(operation) for this client")
        }
    }

    private func subscribe(
        _ channel: CentrifugoChannel, _ request: CentrifugoCommand.Subscribe, grant: CentrifugoGrant?,
        cause: CentrifugoSubscription.Cause
    ) throws(CentrifugoError) {
        let subscription = try CentrifugoSubscription(channel, request, grant: grant, cause: cause, identity)
        try subscriptions.add(subscription, limit: identity.settings.channelLimit, &outbox)
    }

    private func call(_ method: String, with data: CentrifugoData?, id: UInt64) throws(CentrifugoError) {
        guard let topic = try? TopicName(method), !topic.isSystem else {
            throw CentrifugoError(.methodNotFound, "\"method\" must be the name of a topic with responders")
        }
        outbox.request(.request(Command.Ask(topic: topic, payload: data?.json ?? Message.null)), for: .rpc(id: id))
    }

    // MARK: Connecting

    private func connect(_ request: CentrifugoCommand.Connect, id: UInt64) {
        do throws(CentrifugoError) {
            let granted = try identity.connect(token: request.token, at: clock())
            stage = .connecting(id: id)
            outbox.request(identity.command, for: .connect)
            let requests = Dictionary(request.subscriptions.map { ($0.channel, $0.request) }) { $1 }
            for (name, grant) in granted {
                let channel = try CentrifugoChannel(name, identity.settings)
                guard subscriptions[channel.topic] == nil else { continue }
                try subscribe(channel, requests[name] ?? CentrifugoCommand.Subscribe(), grant: grant, cause: .connect)
            }
        } catch {
            outbox.fail(error, id: id)
            guard !outbox.isClosed else { return }
            // The close code `connectionExpired` makes the client fetch a new token and reconnect.
            let code: CentrifugoError.Code = error.code == .tokenExpired ? .connectionExpired : .protocolViolation
            return outbox.fail(CentrifugoError(code, error.message))
        }
        for (name, wanted) in request.subscriptions where !outbox.isClosed {
            // Silently skip a channel that the client may not join. Without a command id, `fail` sends no error reply.
            do { try subscribe(CentrifugoChannel(name, identity.settings), wanted, grant: nil, cause: .connect) } catch
            {
                outbox.fail(error)
            }
        }
    }

    /// Replies to the `connect` command. If the command started subscriptions, does nothing until all of them are
    /// ready.
    ///
    /// One event, such as a change to a topic, can make thousands of connections ready. So a large reply is left to
    /// the timer: the event loop pauses between timers.
    private func answerConnectIfReady() {
        guard case .connecting(let id) = stage, subscriptions.connectingCount == 0, !outbox.isClosed else { return }
        if subscriptions.hasLargeResults { outbox.wake(after: .zero) } else { answerConnect(id: id) }
    }

    private func answerConnect(id: UInt64) {
        // Check for expired subscriptions here, because the timer that normally ends them has not started yet.
        for topic in subscriptions.topics { endIfExpired(topic) }
        guard !outbox.isClosed else { return }
        stage = .connected
        let interval = identity.settings.pingInterval
        let fields: [CentrifugoField] = [
            .field("subs", 6, subscriptions.results(at: clock())),
            .field("ping", 7, .number(UInt64(clamping: interval.components.seconds))),
            .field("pong", 8, .flag(outbox.format != .eventStream)),
        ]
        outbox.reply(.field("connect", 5, .message(sessionFields + fields)), to: id)
        outbox.wake(after: interval)
        subscriptions.startAll(&outbox)
        scheduleBacklog()
    }

    private func refresh(token: String, id: UInt64) throws(CentrifugoError) {
        do { try identity.refresh(token: token, at: clock()) } catch {
            // If the new token has already expired, close the connection so that the client starts over. An error reply
            // would not help: after one, the client never tries to refresh its token again.
            throw error.code == .tokenExpired ? CentrifugoError(.connectionExpired) : error
        }
        outbox.request(identity.command, for: .confirm(id: id, .field("refresh", 14, .message(sessionFields))))
    }

    private var sessionFields: [CentrifugoField] {
        let fields: [CentrifugoField] = [.field("client", 1, .text(client)), .field("version", 2, .text(Version.text))]
        return fields + [CentrifugoField].expiry(identity.expiry, at: clock(), first: 3)
    }

    // MARK: Replies and notices

    package func steps(for reply: Reply, to reference: RequestReference) -> [DialectStep] {
        switch (outbox.removePurpose(of: reference), reply) {
        case (nil, _): break
        case (.connect, _): answerConnectIfReady()
        case (.subscription(let topic), _):
            endIfExpired(topic)
            subscriptions.advance(topic, with: reply, at: clock(), &outbox)
            resume(after: topic)
        case (.unsubscribe, .refused(let refusal)):
            // The broker refused to unsubscribe the client, so close the connection instead. Otherwise the client would
            // keep receiving messages, even after the subscription's token has expired.
            outbox.fail(CentrifugoError(.tooManyCommands, refusal.sentence))
        case (.unsubscribe(let id), _): if id > 0 { outbox.reply(.field("unsubscribe", 7, .message([])), to: id) }
        case (.confirm(let id, _), .refused(let refusal)): outbox.fail(CentrifugoError(refusal), id: id)
        case (.confirm(let id, let result), _): outbox.reply(result, to: id)
        case (.query(let id, let query, let channel), _):
            // Check the permission again, because the client may have lost it since sending the query. A long time can
            // have passed: this reply is held back for as long as the client does not read its socket.
            do throws(CentrifugoError) {
                try require(query.operation, in: channel)
                outbox.reply(try query.result(of: reply), to: id)
            } catch {
                outbox.fail(error, id: id)
            }
        case (.rpc(let id), .requested(.part(_, let payload, _, _))):
            let data = CentrifugoData(bytes: payload, type: .json)
            outbox.reply(.field("rpc", 13, .message([.field("data", 1, .data(data))])), to: id)
        case (.rpc(let id), .requested): outbox.reply(.field("rpc", 13, .message([])), to: id)
        case (.rpc(let id), .refused(.topicUnknown(let name))):
            // There is no topic for this RPC method. Centrifugo answers `notAvailable` (108) when RPC is not set up. Do
            // the same if this node is configured with Centrifugo's namespaces. Otherwise, answer `methodNotFound`.
            let code: CentrifugoError.Code = identity.settings.usesRoles ? .methodNotFound : .notAvailable
            outbox.fail(CentrifugoError(code, Refusal.topicUnknown(name).sentence), id: id)
        case (.rpc(let id), _): outbox.fail(CentrifugoError(reply: reply), id: id)
        }
        return outbox.drainSteps()
    }

    package func steps(for notice: Notice, on branch: BranchID?) -> [DialectStep] {
        switch notice {
        case .opened(let session, _, _):
            client = session
            if case .requested(let request) = stage { connect(request, id: 0) }
        case .event(let item) where mayPush(item): outbox.send(encoding.encode(item))
        case .presence(let event): subscriptions[event.key.scope.topic]?.push(event, &outbox)
        case .gap(let topic, _) where isSettled(topic) && subscriptions[topic]?.isPositioned == true:
            subscriptions.end(topic, .insufficientState, &outbox)
        // Until the broker has confirmed the first step of a subscription, the notice may be about an earlier one.
        case .subscriptionEnded(let topic, let refusal) where subscriptions[topic]?.stage != .joining:
            let wasInSetup = !isSettled(topic)
            let isDenied = CentrifugoError(refusal).code == .permissionDenied
            subscriptions.end(topic, isDenied ? .final : .insufficientState, &outbox)
            if wasInSetup { resume(after: topic) }
        case .instruction(let payload): obey(payload)
        default: break
        }
        return outbox.drainSteps()
    }

    package func parts(of notice: Notice) -> EventParts? {
        guard case .event(let item) = notice, mayPush(item) else { return nil }
        return EventParts(item, body: encoding)
    }

    /// Whether a publication may be pushed to the client. Returns false if the publication has `skip_history` and is
    /// older than the client's subscription.
    ///
    /// Older publications get here when a client asks for the publications that it has missed. If they do not all fit
    /// into the reply, the node pushes them.
    private func mayPush(_ item: Sequenced) -> Bool {
        guard let message = item.record.message, message.header(CentrifugoPublication.skipHeader) != nil else {
            return true
        }
        return subscriptions[message.topic]?.isNew(item) ?? false
    }

    private func obey(_ payload: [UInt8]) {
        // The sending node has already validated the instruction. Parsing fails only if that node runs a newer version
        // of Roost.
        guard let instruction = try? CentrifugoInstruction(payload: payload), instruction.applies(to: client) else {
            return
        }
        switch instruction.action {
        // End the subscription now, although the connection is about to close. The close may have to wait behind the
        // client's postponed requests, and the client must not receive the channel's messages meanwhile.
        case .inChannel(let name, .serverUnsubscribe) where outbox.isClosed:
            guard let channel = try? CentrifugoChannel(name, identity.settings) else { return }
            subscriptions.end(channel.topic, .final, &outbox)
        case .inChannel(let name, let action):
            runOrEnqueue(CentrifugoCommand(id: 0, action: .inChannel(name, action), size: payload.count))
        case .disconnect(let code, let reason): outbox.close(code: code, reason: reason)
        case .expire(let time):
            if let time, time <= clock() { return outbox.fail(CentrifugoError(.connectionExpired)) }
            identity.expire(at: time)
            outbox.request(identity.command)
            guard case .connected = stage else { return }
            outbox.push(.field("refresh", 12, .message(.expiry(time, at: clock(), first: 1))))
        }
    }

    package func publishWasPostponed() { wasInputDelayed = true }

    /// Handles the timer: ends expired subscriptions, then either sends a ping or checks that the client has answered
    /// the last ping. While the client is connecting, the timer only sends a postponed reply to `connect`.
    package func stepsWhenDue() -> [DialectStep] {
        if case .connecting(let id) = stage {
            if subscriptions.connectingCount == 0, !outbox.isClosed { answerConnect(id: id) }
            return outbox.drainSteps()
        }
        let settings = identity.settings
        for topic in subscriptions.topics {
            endIfExpired(topic)
            resume(after: topic)
        }
        switch ping {
        case .idle:
            ping = outbox.format == .eventStream ? .answered : .unanswered
            outbox.send(outbox.format.frame([]))
            outbox.wake(after: settings.pongTimeout)
        case .answered:
            ping = .idle
            outbox.wake(after: settings.pingInterval - settings.pongTimeout)
        case .unanswered where wasInputDelayed: outbox.wake(after: settings.pongTimeout)
        case .unanswered: outbox.fail(CentrifugoError(.noPong))
        }
        wasInputDelayed = false
        return outbox.drainSteps()
    }
}

extension CentrifugoConversation: StreamDialect {
    package static let contentType = "text/event-stream"

    /// Opens an event stream. The query parameter `cf_connect` holds the `connect` request.
    package static func open(
        _ context: ConversationContext, _ request: StreamRequest
    ) -> Result<any StreamDialect, Refusal> {
        Result { () throws(Refusal) -> any StreamDialect in
            let reader = try CentrifugoReader(json: Array((request.query("cf_connect") ?? "{}").utf8))
            let conversation = CentrifugoConversation(context, .eventStream)
            conversation.stage = .requested(try CentrifugoCommand.Connect(reader))
            return conversation
        }
    }

    package var opening: [UInt8] { [] }

    package var heartbeat: [UInt8] { Array(":\n\n".utf8) }

    package func ending(of item: Sequenced) -> [UInt8] { [] }

    package func closeEvent(code: UInt16, reason: String) -> [UInt8] {
        let code = closeCode(for: code, reason: reason)
        let fields: [CentrifugoField] = [
            .field("code", .number(UInt64(code))), .field("reason", .text(reason)),
            .field("reconnect", .flag(code % 1_000 < 500)),
        ]
        return outbox.format.push(.field("disconnect", .message(fields)))
    }
}
