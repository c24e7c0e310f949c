import Broker
import Model

/// A connection's subscription to one channel.
///
/// The client must get the reply to `subscribe`, with the messages that it missed, before it gets any live message. The
/// setup therefore has four steps:
///
/// 1. Subscribe at the broker with a filter that matches nothing. This checks permissions, creates the topic and
///    registers the client's presence, but delivers nothing yet.
/// 2. Read the current position and the missed messages.
/// 3. Send the reply to the client.
/// 4. Subscribe again without the filter, starting where the read ended.
struct CentrifugoSubscription {
    let channel: CentrifugoChannel
    let cause: Cause
    /// The settings that the application's backend chose for this subscription, in a token or through the server API.
    /// Nil if the backend supplied none.
    @Indirect var grant: CentrifugoGrant?
    private(set) var stage = Stage.joining
    /// The state that is needed only during setup; nil once the subscription is live.
    private var setup: Setup?
    private let isRecoverable: Bool
    /// Whether the client is told when it misses publications.
    private(set) var isPositioned: Bool
    private let receivesJoinLeave: Bool
    /// The number of the newest publication that the channel had when the subscription began. Nil if the channel has no
    /// history.
    ///
    /// The value is `.max` until the real number is known. Until then, every publication is treated as older than the
    /// subscription.
    private var newestAtStart: UInt64? = .max

    /// The maximum number of join and leave notifications that are buffered until the result of `subscribe` is sent.
    /// Further notifications are dropped.
    private static let heldLimit = 64

    enum Cause: Equatable {
        case command(id: UInt64)
        case connect
        case serverAPI
    }

    enum Stage {
        case joining, recovering, findingNewest
        /// The reply to `subscribe` can be sent.
        case ready
        /// The client has its reply to `subscribe`. The broker has not yet confirmed that live delivery has started.
        case starting
        case live
    }

    private final class Setup {
        var subscribe: Command.Subscribe
        let request: CentrifugoCommand.Subscribe
        let filter: HeaderCondition?
        /// The position to report in the reply to `subscribe`.
        var position: Bookmark?
        /// The missed messages after `position` that pass `filter`; nil if recovery was skipped or failed.
        var recovered: [Sequenced]?
        var heldPushes: [[UInt8]] = []

        init(_ subscribe: Command.Subscribe, _ request: CentrifugoCommand.Subscribe, _ filter: HeaderCondition?) {
            (self.subscribe, self.request, self.filter) = (subscribe, request, filter)
        }
    }

    init(
        _ channel: CentrifugoChannel, _ request: CentrifugoCommand.Subscribe, grant: CentrifugoGrant?, cause: Cause,
        _ identity: CentrifugoIdentity
    ) throws(CentrifugoError) {
        func has(_ option: CentrifugoNamespace.Option) -> Bool {
            grant?.overrides[option] ?? channel.namespace.options.contains(option)
        }
        let user = identity.user
        guard grant != nil || channel.allows(.subscribe, to: user, isSubscribed: false) else {
            throw CentrifugoError(.permissionDenied, "the channel needs a subscription token")
        }
        let filter: HeaderCondition?
        do { filter = try request.filter?.get() } catch { throw CentrifugoError(error) }
        guard filter == nil || has(.allowTagsFilter) else {
            throw CentrifugoError(.badRequest, "a filter needs allow_tags_filter in the channel's namespace")
        }
        (self.channel, self.cause) = (channel, cause)
        _grant = Indirect(wrappedValue: grant)
        let mayRead = cause == .serverAPI || channel.allows(.history, to: user, isSubscribed: true)
        let wantsRecovery = request.wantsRecovery || request.since != nil
        let recovers = has(.forceRecovery) || wantsRecovery && (mayRead || has(.allowRecovery))
        isRecoverable = recovers
        isPositioned =
            recovers || has(.forcePositioning) || request.wantsPosition && (mayRead || has(.allowPositioning))
        let asksForJoinLeave = request.wantsJoinLeave && channel.allows(.presence, to: user, isSubscribed: true)
        receivesJoinLeave = has(.joinLeave) && (has(.forcePushJoinLeave) || asksForJoinLeave)

        var subscribe = Command.Subscribe(filters: [TopicFilter(channel.topic)])
        subscribe.conditions = filter.map { [.headers($0)] } ?? []
        let isOwnedByUser = identity.settings.usesRoles && grant == nil
        let defaults = channel.topicDefaults(isOwnedByUser: isOwnedByUser, isNamedByBackend: grant != nil)
        subscribe.channel.missingTopic = .create(defaults)
        if grant != nil { subscribe.channel.grant = [.read, .create] }
        if has(.presence) || has(.joinLeave) {
            let info = CentrifugoInfo(connection: identity.info, channel: grant?.info)
            subscribe.presence = .member
            subscribe.channel.identity = MemberIdentity(user: user, state: info.json)
            subscribe.channel.twin = channel.twin(identity.settings)
        }
        setup = Setup(subscribe, request, filter)
    }

    /// The total size of the missed messages that are buffered for the client, in bytes.
    var heldBytes: Int { Reply.byteCount(of: setup?.recovered ?? []) }

    /// Whether a publication reached this node after the subscription began.
    func isNew(_ item: Sequenced) -> Bool {
        guard let newestAtStart else { return true }
        // This node has numbered every message that arrived after the subscription began. So a message without a number
        // is older than the subscription.
        return item.number.map { $0 > newestAtStart } ?? false
    }

    func join(_ outbox: inout CentrifugoOutbox) {
        guard var muted = setup?.subscribe else { return }
        muted.conditions.append(.anyEvent([]))
        outbox.request(.subscribe(muted), for: .subscription(channel.topic))
    }

    /// Continues the setup after a reply from the broker.
    ///
    /// - Parameter holdsPublications: true to put the messages that the client missed into the reply to `subscribe`;
    ///   false to push them after that reply.
    mutating func advance(
        with reply: Reply, holdsPublications: Bool, _ outbox: inout CentrifugoOutbox
    ) throws(CentrifugoError) {
        switch (stage, reply) {
        case (.joining, .subscribed) where channel.namespace.history == nil,
            (.recovering, .refused(.notSupported)), (.findingNewest, .refused(.notSupported)):
            (stage, isPositioned, newestAtStart) = (.ready, false, nil)
        case (.joining, .subscribed):
            guard isRecoverable, let since = setup?.request.since else { return findNewest(&outbox) }
            var history = NumberedHistory(channel.topic, from: .local(.newest), limit: 1, isBackward: true)
            if !channel.namespace.recoversNewestOnly {
                guard let start = since.start else { return try giveUpRecovery(&outbox) }
                history = NumberedHistory(channel.topic, from: start, limit: CentrifugoQuery.clientLimit)
            }
            stage = .recovering
            outbox.request(.numberedHistory(history), for: .subscription(channel.topic))
        case (.recovering, .numbered(let page)):
            newestAtStart = page.page.number ?? page.newest.number
            if recover(page, holdsPublications) { stage = .ready } else { try giveUpRecovery(&outbox) }
        case (.findingNewest, .numbered(let numbered)):
            newestAtStart = numbered.page.number ?? 0
            setup?.position = Bookmark(issuer: numbered.newest.issuer, number: numbered.page.number ?? 0)
            setup?.subscribe.since = .start(.cursor(numbered.page.cursor))
            stage = .ready
        case (.starting, .subscribed): (stage, setup) = (.live, nil)
        case (.recovering, .refused(.topicUnknown)), (.findingNewest, .refused(.topicUnknown)): throw .topicJustChanged
        default: throw CentrifugoError(reply: reply)
        }
    }

    /// Uses a page of history to recover the publications that the client has missed. Returns false if there is a gap
    /// between the client's position and the start of the page.
    private func recover(_ numbered: NumberedPage, _ holdsPublications: Bool) -> Bool {
        var page = numbered.page
        guard let setup, let since = setup.request.since, let newest = page.number, page.gaps.isEmpty else {
            return false
        }
        let isLocal = since.epoch.isEmpty || since.epoch == numbered.newest.epoch
        if !channel.namespace.recoversNewestOnly {
            if isLocal, since.offset > newest { return false }
        } else if since.epoch == numbered.newest.epoch, since.offset == newest {
            page.messages = []
        } else if page.messages.isEmpty {
            return false
        }
        let offset = page.messages.first?.number?.subtractingWithSaturation(1) ?? newest
        while !holdsPublications, let record = page.messages.popLast()?.record, let message = record.message {
            page.cursor.rewind(record.partition(of: message), before: message.offset)
        }
        // Send the last recovered message with this node's newest offset instead of its own offset.
        //
        // This is needed because nodes may order messages differently. Suppose that this node has numbered three
        // messages 8, 9 and 10. The client already has 9 and 10 from another node, so it recovers only 8. If the client
        // stored 8 as its offset, it would get 9 and 10 again after its next reconnect. So this node sends message 8
        // with the offset 10.
        if !isLocal, !page.more, let last = page.messages.popLast() { page.messages.append(last.numbered(newest)) }
        setup.position = Bookmark(issuer: numbered.newest.issuer, number: offset)
        // Filtering can be slow. Do it now, because the event loop pauses between pages.
        setup.recovered = page.messages.filter { item in
            guard let filter = setup.filter, let message = item.record.message else { return true }
            return filter.matches(message)
        }
        setup.subscribe.since = .start(.cursor(page.cursor))
        return true
    }

    private mutating func giveUpRecovery(_ outbox: inout CentrifugoOutbox) throws(CentrifugoError) {
        if setup?.request.requiresRecovery == true { throw CentrifugoError(.unrecoverablePosition) }
        findNewest(&outbox)
    }

    private mutating func findNewest(_ outbox: inout CentrifugoOutbox) {
        stage = .findingNewest
        let history = NumberedHistory(channel.topic, from: .local(.newest))
        outbox.request(.numberedHistory(history), for: .subscription(channel.topic))
    }

    /// Builds the confirmation for the client: a `SubscribeResult`, or a `Subscribe` push if the subscription came from
    /// the server API. The two use different Protobuf field numbers.
    func result(at now: WallTime) -> CentrifugoField.Value {
        let (position, isPush) = (isPositioned ? setup?.position : nil, cause == .serverAPI)
        var fields: [CentrifugoField] = [
            .field("recoverable", isPush ? 1 : 3, .flag(isPositioned && isRecoverable)),
            .field("positioned", isPush ? 6 : 10, .flag(isPositioned)),
            .field("epoch", isPush ? 4 : 6, position.map { .text($0.epoch) }),
            .field("offset", isPush ? 5 : 9, position.map { .number($0.number) }),
            .field("data", isPush ? 7 : 11, grant?.data.map { .data($0) }),
        ]
        guard !isPush, let setup else { return .message(fields) }
        fields.append(.field("was_recovering", 12, .flag(setup.request.since != nil)))
        if let recovered = setup.recovered {
            fields.append(.field("recovered", 8, .flag(true)))
            fields.append(.field("publications", 7, CentrifugoPublication.list(recovered)))
        }
        return .message(fields + [CentrifugoField].expiry(grant?.expiry, at: now, first: 1))
    }

    /// Starts to push publications to the client. Call this method after the reply to `subscribe` has been sent.
    mutating func start(_ outbox: inout CentrifugoOutbox) {
        guard let setup else { return }
        stage = .starting
        for push in setup.heldPushes { outbox.send(push) }
        (setup.heldPushes, setup.recovered) = ([], nil)
        outbox.request(.subscribe(setup.subscribe), for: .subscription(channel.topic))
    }

    func push(_ event: PresenceEvent, _ outbox: inout CentrifugoOutbox) {
        guard receivesJoinLeave, event.what != .updated else { return }
        let info = CentrifugoInfo(json: event.entry.state).fields(user: event.entry.user, client: event.key.connection)
        let content = CentrifugoField.Value.message([.field("info", 1, .message(info))])
        let push = outbox.format.push(
            event.what == .joined ? .field("join", 5, content) : .field("leave", 6, content), in: channel.name)
        guard let setup, stage != .starting else { return outbox.send(push) }
        if setup.heldPushes.count < Self.heldLimit { setup.heldPushes.append(push) }
    }
}
