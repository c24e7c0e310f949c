import Broker
import DequeModule
import JSON
import Model

/// The state of a connection to an app, and the handlers for the client's events.
struct PusherClient {
    private let app: PusherApp
    private let report: @Sendable (PusherWebhookEvent) -> Void
    private var credentials: PusherCredentials
    private var subscriptions: PusherSubscriptions
    /// A sign-in that the node has not confirmed yet. The node confirms it once the client is subscribed to the user's
    /// channel.
    @Indirect private var pendingSignIn: PusherCredentials.SignIn?
    /// The users on the client's watchlist who are online. The list is filled during a sign-in, and is nil at all other
    /// times.
    private var onlineAtSignIn: [String]?
    /// The webhooks that are waiting for the broker, oldest first. When a client sends an event, its webhook waits here
    /// until the broker has published the event. The list stays short, because the broker answers in the same iteration
    /// of the event loop.
    private var unanswered = Deque<PusherWebhookEvent>()
    /// The rate limit's current one-second window: when it began, and how many client events it has counted.
    private var rate = (start: WallTime(milliseconds: 0), count: 0)

    init(app: PusherApp, session: SessionName, report: @escaping @Sendable (PusherWebhookEvent) -> Void) {
        self.app = app
        self.report = report
        credentials = PusherCredentials(app: app, session: session)
        subscriptions = PusherSubscriptions(app: app, report: report)
    }

    var heldBytes: Int { subscriptions.heldBytes }

    // MARK: From the client

    mutating func steps(for text: [UInt8], at now: WallTime) throws(PusherError) -> [DialectStep] {
        let frame = try JSONView(pusherObject: text, "the message")
        guard let event = frame["event"]?.string else { throw .invalid("the message needs a string in \"event\"") }
        // Clients send `data` either as a JSON value or as a string that contains JSON.
        let data = Array(frame["data"].map { $0.stringBytes ?? $0.bytes } ?? [])
        switch event {
        case "pusher:ping": return [.send(PusherFrames.pong)]
        case "pusher:subscribe": return try subscribe(try JSONView(pusherObject: data, "\"data\""))
        case "pusher:unsubscribe":
            let name = try channelName(in: try JSONView(pusherObject: data, "\"data\""))
            return subscriptions.remove(try app.settings.namespace.channel(name).topic)
        case "pusher:signin":
            do { return try signIn(try JSONView(pusherObject: data, "\"data\"")) } catch {
                return PusherConversation.close(.unauthorized, error.message)
            }
        case _ where event.hasPrefix("client-"):
            do { return [try send(event, data: data, to: try channelName(in: frame), at: now)] } catch {
                return [.send(PusherFrames.error(error.message, code: .clientEventRefused))]
            }
        default: return []
        }
    }

    private func channelName(in object: JSONView) throws(PusherError) -> String {
        guard let name = object["channel"]?.string else { throw .invalid("the event needs a string in \"channel\"") }
        return name
    }

    private mutating func subscribe(_ request: JSONView) throws(PusherError) -> [DialectStep] {
        let name = try channelName(in: request)
        do throws(PusherError) {
            let channel = try app.settings.namespace.channel(name)
            return try subscriptions.add(channel, as: try credentials.authorize(channel, request))
        } catch {
            return [.send(PusherFrames.subscriptionError(error, in: name))]
        }
    }

    private mutating func signIn(_ request: JSONView) throws(PusherError) -> [DialectStep] {
        let signIn = try credentials.signIn(request)
        pendingSignIn = signIn
        return [
            PusherRequest.silent.step(.assume(app.principal(of: signIn.user))),
            PusherRequest.signIn.step(.subscribe(PusherSubscription.subscribe(to: signIn.channel))),
        ]
    }

    /// Publishes a client event.
    private mutating func send(
        _ event: String, data: [UInt8], to name: String, at now: WallTime
    ) throws(PusherError) -> DialectStep {
        guard app.settings.allowsClientEvents else {
            throw .invalid("client events are disabled: set \"client-events: true\" for this app")
        }
        let channel = try app.settings.namespace.channel(name)
        guard channel.takesClientEvents else {
            throw .invalid("client events need a presence channel, or a private channel that is not encrypted")
        }
        guard let subscription = subscriptions[channel.topic] else { throw .invalid("subscribe to the channel first") }
        try countClientEvent(at: now)
        var publish = try app.publish(event, data: data, in: channel, except: credentials.socket)
        let user = subscription.identity?.user
        publish.headers = [MessageHeader(name: PusherFrames.senderHeader, value: Array((user ?? "").utf8))]
        if app.wants(.clientEvent) {
            var webhook = PusherWebhookEvent(.clientEvent, in: channel, of: app, user: user)
            webhook.clientEvent = .init(name: event, data: data, socket: credentials.socket.text)
            unanswered.append(webhook)
        }
        return PusherRequest.clientEvent.step(.publish(publish))
    }

    private mutating func countClientEvent(at now: WallTime) throws(PusherError) {
        if now < rate.start || now - rate.start >= .seconds(1) { rate = (now, 0) }
        let limit = app.settings.limits.clientEventsPerSecond
        guard rate.count < limit else { throw .limitReached("a client may send at most \(limit) events per second") }
        rate.count += 1
    }

    // MARK: From the core

    mutating func steps(for reply: Reply, to reference: RequestReference, at now: WallTime) -> [DialectStep] {
        switch (PusherRequest(rawValue: reference.method), reply) {
        // Close the connection to make the client try again. Pusher's clients do not retry a refused subscription, but
        // they do subscribe again after reconnecting.
        case (.subscribe, .refused(let refusal)) where refusal.isBriefOverload:
            return PusherConversation.close(.overCapacity, refusal.sentence)
        case (.subscribe, _): return subscriptions.steps(for: reply, to: reference.batch ?? 0, at: now)
        case (.clientEvent, .refused(let refusal)):
            _ = unanswered.popFirst()
            return [.send(PusherFrames.error(refusal.sentence, code: .clientEventRefused))]
        case (.clientEvent, _):
            if let event = unanswered.popFirst() { report(event) }
            return []
        // Pusher's protocol can report a refusal only for a subscription or a client event. If any other request is
        // refused, close the connection, so that the client does not assume success.
        case (_, .refused(let refusal)): return PusherConversation.close(.overCapacity, refusal.sentence)
        case (.signIn, _): return confirmSignIn()
        case (.watch, _):
            guard let online = onlineAtSignIn.take(), !online.isEmpty else { return [] }
            return [.send(PusherFrames.watchlist(online, areOnline: true))]
        case (.silent, _), (nil, _): return []
        }
    }

    private mutating func confirmSignIn() -> [DialectStep] {
        guard let signIn = pendingSignIn.take() else { return [] }
        var steps: [DialectStep] = [.send(PusherFrames.signedIn(userData: signIn.userData))]
        if signIn.isWatchlistCut {
            let message = "the watchlist is too long: only its first \(Occupancy.watchLimit) users are watched"
            steps.append(.send(PusherFrames.error(message, code: .watchlistTooLong)))
        }
        onlineAtSignIn = []
        return steps + [PusherRequest.watch.step(.watchOccupancy(signIn.watchlist))]
    }

    mutating func steps(for notice: Notice) -> [DialectStep] {
        switch notice {
        case .event(let item): [.send(app.encoding.encode(item))]
        case .presence(let event): subscriptions.steps(for: event)
        case .presenceCount(let topic, let count): steps(forCount: count, of: topic)
        case .subscriptionEnded(let topic, let refusal):
            subscriptions.fail(topic, with: PusherError(ofSubscription: refusal))
        case .refused(let refusal): [.send(PusherFrames.error(refusal.sentence))]
        // Some clients, such as Pysher, ignore close codes. They reconnect only if they receive this error event.
        case .draining: [.send(PusherFrames.error(Refusal.draining.sentence, code: .reconnect))]
        case .instruction: PusherConversation.close(.unauthorized, "the application has ended this user's connections")
        // The protocol has no cursors, gaps, tokens, requests or queue groups.
        default: []
        }
    }

    private mutating func steps(forCount count: Int, of topic: TopicName) -> [DialectStep] {
        guard let user = app.settings.namespace.user(of: topic) else {
            return [.send(PusherFrames.subscriptionCount(count, of: app.settings.namespace.channelName(of: topic)))]
        }
        guard onlineAtSignIn != nil else { return [.send(PusherFrames.watchlist([user], areOnline: count > 0))] }
        if count > 0 { onlineAtSignIn?.append(user) }
        return []
    }
}

/// The purpose of a request to the broker.
enum PusherRequest: String {
    case subscribe, signIn, watch, clientEvent
    /// A request that gets a reply only if it is refused.
    case silent

    func step(_ command: Command, number: UInt32? = nil) -> DialectStep {
        let reference = RequestReference(id: nil, method: rawValue, wantsReply: self != .silent, batch: number)
        return .request(Request(reference: reference, command: command))
    }
}
