import Broker
import DequeModule
import Model

/// The subscriptions of one connection.
struct CentrifugoSubscriptions {
    private var subscriptions = SmallDictionary<TopicName, CentrifugoSubscription>()
    /// The number of subscriptions that must still be set up before the node can answer the client's `connect`.
    private(set) var connectingCount = 0
    private var connectBytes = 0

    /// The approximate limit for missed messages in the reply to `connect`, in bytes. Once the limit is reached, the
    /// remaining channels get their missed messages after the reply.
    private static let connectByteLimit = 1 << 20

    /// Whether the reply to `connect` has more than 4 KiB of missed messages, which makes it slow to encode.
    var hasLargeResults: Bool { connectBytes > 4_096 }

    /// Why the server ends a subscription. The raw value is the code that the client gets in the `unsubscribe` push.
    /// Clients subscribe again if the code is 2500 or higher.
    enum End: UInt64 {
        case final = 2000
        case insufficientState = 2500
        case expired

        /// The reply to a `subscribe` command that is still unanswered when its subscription ends.
        var refusal: CentrifugoError {
            switch self {
            case .final: CentrifugoError(.permissionDenied)
            case .insufficientState: .topicJustChanged
            case .expired: CentrifugoError(.tokenExpired)
            }
        }
    }

    /// The total size of the missed messages that are buffered for the client, in bytes.
    private(set) var heldBytes = 0

    subscript(topic: TopicName) -> CentrifugoSubscription? { subscriptions[topic] }

    mutating func add(
        _ subscription: CentrifugoSubscription, limit: Int, _ outbox: inout CentrifugoOutbox
    ) throws(CentrifugoError) {
        guard subscriptions[subscription.channel.topic] == nil else { throw CentrifugoError(.alreadySubscribed) }
        guard subscriptions.count < limit else {
            let code: CentrifugoError.Code =
                if case .command = subscription.cause { .limitExceeded } else { .channelLimit }
            throw CentrifugoError(code, "a connection may have at most \(limit) channels")
        }
        subscriptions[subscription.channel.topic] = subscription
        if subscription.cause == .connect { connectingCount += 1 }
        subscription.join(&outbox)
    }

    /// Continues the setup of a subscription after a reply from the broker.
    mutating func advance(_ topic: TopicName, with reply: Reply, at now: WallTime, _ outbox: inout CentrifugoOutbox) {
        guard var subscription = subscriptions[topic] else { return }
        let oldBytes = subscription.heldBytes
        let holdsPublications =
            switch subscription.cause {
            case .command: true
            case .connect: connectBytes < Self.connectByteLimit
            case .serverAPI: false
            }
        do { try subscription.advance(with: reply, holdsPublications: holdsPublications, &outbox) } catch {
            return fail(subscription, error, &outbox)
        }
        defer {
            subscriptions[topic] = subscription
            heldBytes += subscription.heldBytes - oldBytes
        }
        guard subscription.stage == .ready else { return }
        switch subscription.cause {
        case .command(let id): outbox.reply(.field("subscribe", 6, subscription.result(at: now)), to: id)
        case .serverAPI:
            outbox.push(.field("subscribe", 9, subscription.result(at: now)), in: subscription.channel.name)
        case .connect:
            connectingCount -= 1
            connectBytes += subscription.heldBytes
            return
        }
        subscription.start(&outbox)
    }

    private mutating func fail(
        _ subscription: CentrifugoSubscription, _ error: CentrifugoError, _ outbox: inout CentrifugoOutbox
    ) {
        let topic = subscription.channel.topic
        guard subscription.stage != .starting else { return end(topic, .insufficientState, &outbox) }
        remove(topic, &outbox)
        if case .command(let id) = subscription.cause { return outbox.fail(error, id: id) }
        if subscription.cause == .connect { connectingCount -= 1 }
        // The client sent no `subscribe` command, so there is nothing to answer with an error. Instead, close the
        // connection if one of these is true:
        // - The error is temporary. The client can retry only by reconnecting.
        // - The application's backend asked for the subscription, so the failure must not go unnoticed.
        if error.isTemporary || subscription.grant != nil { outbox.fail(CentrifugoError(.serverError, error.detail)) }
    }

    /// The field `subs` of the reply to `connect`; nil if there are no subscriptions.
    func results(at now: WallTime) -> CentrifugoField.Value? {
        guard subscriptions.count > 0 else { return nil }
        let sorted = Array(subscriptions.values).sorted(by: { $0.channel.topic < $1.channel.topic })
        return .map(sorted.map { ($0.channel.name, $0.result(at: now)) })
    }

    /// Starts live delivery for all subscriptions. Call it after sending the reply to `connect`.
    mutating func startAll(_ outbox: inout CentrifugoOutbox) {
        for topic in subscriptions.keys.sorted() { subscriptions[topic]?.start(&outbox) }
        heldBytes = 0
    }

    mutating func renew(_ topic: TopicName, with grant: CentrifugoGrant) { subscriptions[topic]?.grant = grant }

    /// - Parameter id: the id of the client's command; 0 if the node ends the subscription.
    mutating func remove(_ topic: TopicName, answering id: UInt64 = 0, _ outbox: inout CentrifugoOutbox) {
        heldBytes -= subscriptions.removeValue(forKey: topic)?.heldBytes ?? 0
        outbox.request(.unsubscribe([TopicFilter(topic)]), for: .unsubscribe(id: id))
    }

    /// Ends a subscription in any stage, and tells the client.
    mutating func end(_ topic: TopicName, _ end: End, _ outbox: inout CentrifugoOutbox) {
        guard let subscription = subscriptions[topic] else { return }
        remove(topic, &outbox)
        if subscription.stage != .live { outbox.cancelSetup(of: topic) }
        if subscription.stage != .starting, subscription.stage != .live {
            // The client has not been told about the subscription yet.
            if case .command(let id) = subscription.cause { return outbox.fail(end.refusal, id: id) }
            if subscription.cause == .connect, subscription.stage != .ready { connectingCount -= 1 }
            if end == .final { return }
        }
        let error = CentrifugoError(end == .expired ? .subscriptionExpired : .insufficientState)
        let isServerSide = subscription.cause == .connect || subscription.cause == .serverAPI
        guard end == .final || !isServerSide else { return outbox.fail(error) }
        let fields: [CentrifugoField] = [
            .field("code", 2, .number(end.rawValue)),
            .field("reason", 3, .text(end == .final ? "server unsubscribe" : error.message)),
        ]
        outbox.push(.field("unsubscribe", 7, .message(fields)), in: subscription.channel.name)
    }

    var topics: [TopicName] { subscriptions.keys }

    /// Ends a subscription if its token expired before `time`.
    mutating func expire(_ topic: TopicName, before time: WallTime, _ outbox: inout CentrifugoOutbox) {
        if let expiry = subscriptions[topic]?.grant?.expiry, expiry < time { end(topic, .expired, &outbox) }
    }
}

/// Commands that are waiting for an earlier `connect` or `subscribe` to finish. Clients send commands without waiting
/// for replies, so a command can arrive too early to run.
struct CentrifugoBacklog {
    /// The waiting commands, keyed by the topic whose `subscribe` they wait for. The key is nil for commands that wait
    /// for `connect`, or for a turn on the event loop.
    private var commands: [TopicName?: Deque<CentrifugoCommand>] = [:]
    private var count = 0
    /// The size of the commands on the wire.
    private var bytes = 0
    /// The approximate memory of the decoded commands, in bytes.
    private(set) var memorySize = 0
    /// The topics for which a `subscribe` may have finished. The commands that wait for these topics may now be ready
    /// to run.
    private var released: Deque<TopicName> = []

    /// The limits for the number, total size and memory of waiting commands. A client that exceeds one of them is
    /// disconnected.
    private static let countLimit = 2 * CentrifugoFormat.commandLimit
    private static let byteLimit = 2 << 20
    private static let memoryLimit = 6 << 20

    mutating func append(_ command: CentrifugoCommand, waitingFor topic: TopicName?) throws(CentrifugoError) {
        guard count < Self.countLimit, bytes < Self.byteLimit, memorySize < Self.memoryLimit else {
            throw CentrifugoError(.tooManyCommands, "wait for the replies to \"connect\" and \"subscribe\"")
        }
        commands[topic, default: []].append(command)
        (count, bytes) = (count + 1, bytes + command.size)
        memorySize += command.memorySize
    }

    /// Removes the queued `subscribe` calls for a channel, if they came from the server API.
    mutating func removeServerSubscribes(to channel: CentrifugoChannel) {
        let keys: [TopicName?] = [nil, channel.topic]
        for key in keys {
            var kept: Deque<CentrifugoCommand> = []
            for command in commands[key] ?? [] {
                if case .inChannel(let name, .serverSubscribe) = command.action,
                    name.utf8.elementsEqual(channel.name.utf8)
                {
                    (count, bytes) = (count - 1, bytes - command.size)
                    memorySize -= command.memorySize
                } else {
                    kept.append(command)
                }
            }
            commands[key] = kept.isEmpty ? nil : kept
        }
    }

    /// Call this when the `subscribe` to a topic may have finished. ``next(isSettled:)`` then checks whether the
    /// topic's waiting commands can run.
    mutating func release(_ topic: TopicName) {
        if commands[topic] != nil, !released.contains(topic) { released.append(topic) }
    }

    /// Returns the next command that can run. If the command was waiting for a `subscribe` to finish, also returns the
    /// topic of that `subscribe`. Such commands run first, because they are older than the others.
    ///
    /// - Parameter isSettled: returns false if a `subscribe` to the topic is in progress.
    mutating func next(isSettled: (TopicName) -> Bool) -> (command: CentrifugoCommand, topic: TopicName?)? {
        while let topic = released.first {
            if isSettled(topic), let command = commands[topic]?.first { return (command, topic) }
            released.removeFirst()
        }
        guard let command = commands[nil]?.first else { return nil }
        return (command, nil)
    }

    mutating func removeFirst(waitingFor topic: TopicName?) {
        guard let command = commands[topic]?.removeFirst() else { return }
        if commands[topic]?.isEmpty == true { commands[topic] = nil }
        (count, bytes) = (count - 1, bytes - command.size)
        memorySize -= command.memorySize
    }
}

extension CentrifugoCommand {
    /// Whether the command has a token to verify. Verifying is slow, so such commands must wait for their turn. False
    /// for `connect`, which needs no throttling because a client sends it only once.
    var hasToken: Bool {
        switch action {
        case .refresh(let token), .inChannel(_, .refresh(let token)): !token.isEmpty
        case .inChannel(_, .subscribe(let request)): !request.token.isEmpty
        default: false
        }
    }
}
