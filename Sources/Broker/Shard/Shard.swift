import Model

/// The part of the broker that one event loop owns: its sessions, their subscriptions, and the delivery of messages to
/// them.
///
/// A shard only makes decisions. Its inputs are requests, records from the loop's mailbox, and answers to the shard's
/// own reads. Its outputs are effects, which the caller must carry out in order.
///
/// A subscriber receives the messages of a topic in one of three ways. In all three, it receives each message once:
/// - A subscriber that wants every message is on the topic's list of live receivers.
/// - For a subscriber with filters, the shard checks each message individually.
/// - A subscriber that has fallen behind reads from the log until it has caught up.
///
/// A shard is never shared. It is a class only for speed: as a struct, its 10 KB were copied on every call of a
/// non-mutating method, four times for each publish.
package final class Shard {
    let settings: ShardSettings
    let location: ShardLocation
    /// Orders the messages that this loop's clients publish, and assigns their offsets. It also holds the loop's
    /// mailbox, which is the queue of records to deliver.
    let ledger: any Ledger
    private(set) var access: AccessPolicy
    var sessions: Sessions
    var topics: Topics
    var subscriptions: Subscriptions
    var backlog: DeliveryBacklog
    /// Jobs that affect many topics, such as starting a wildcard subscription.
    var topicWork: TopicWork
    var rowDeletions: RowDeletions
    var queries: RunningQueries
    private var acknowledgements: PendingAcknowledgements
    var numbering = Numbering()
    var instructions = PendingInstructions()
    var presence: Presence
    var requests: RequestRouter
    var groups: QueueGroups
    var memberships: GroupMemberships
    var heldDeliveries = HeldDeliveries()
    var consumers = Consumers()
    /// The node's consumer directory; nil except on the first event loop.
    var directory: ConsumerDirectory?
    private(set) var peers = Peers()
    var monitoring: Monitoring
    /// The shard's pending deadlines and reads. While the shard processes an input, they move to the ``Turn`` and this
    /// property is empty.
    private var agenda: Agenda
    /// The most recent time passed in with an input.
    private var time = Now(monotonic: .zero, wall: WallTime(milliseconds: 0))

    /// What the shard has done so far.
    package internal(set) var counters = ShardCounters()

    /// What the answer to a read is used for.
    enum ReadPurpose {
        case resolve(SubscribeTask.ID, ConnectionID, TopicName)
        case follow(ConnectionID, TopicIndex)
        case history(ConnectionID, RequestReference, TopicName, generation: UInt32, rowsOnly: Bool)
        case row(ConnectionID, RequestReference, TopicName, generation: UInt32, key: String)
        case removal(TopicName)
        indirect case retained(ConnectionID, RetainedLookup)
        case numbered(ConnectionID, RequestReference, TopicName, generation: UInt32)
        /// Converts a ``Bookmark`` (a position given as one number) to a cursor, for the event loop that asked.
        case bookmark(RequestID)
        case describe(ConnectionID, RequestReference, TopicName, generation: UInt32)
        case presence(ConnectionID, RequestReference, TopicName)
        case cluster(ConnectionID, RequestReference)
        case figures(ConnectionID, RequestReference)
        case followedFigures
        /// The status of the cluster's members, for a trace.
        case trace(UInt64)
        case group(GroupKey)
        case groupRecords
        case consumer(ConsumerID)
        case consumerRecords
    }

    /// A kind of timer. Timers that belong to a connection are cancelled when the connection closes.
    enum Deadline: Hashable {
        case acknowledgements
        case cursorNotice(ConnectionID, TopicIndex)
        /// The client's token is about to expire, or has expired.
        case token(ConnectionID)
        case interest(InterestID)
        case orderReports
        case orderRenewal
        case bookmarkLookup(UInt64)
        case census(UInt64)
        case holdEnd(ConnectionID)
        case excessLimit(ConnectionID)
        case firstMessage(ConnectionID)
        case typing(ConnectionID, TopicName)
        /// A session resumes listing topics.
        case listing(ConnectionID)
        /// A session's queued queries may be able to start.
        case queuedQueries(ConnectionID)
        case presenceCount(TopicName)
        case subscriberCount(TopicName)
        /// The next batch of a ``PacedQueue`` is due.
        case paced(PacedWork)
        case figures
        /// One or more timeouts in ``Expiries`` are due at this time.
        case expiry(MonotonicTime)
        /// A node has been unreachable for too long. The requests that were routed to it now fail.
        case cutOff(NodeID)
        case groups
        /// It is time to check whether the record of a joining member's group has been delivered.
        indirect case groupRecord(SubscribeTask.ID, sequence: UInt64)
        /// It is time to check whether the ``HeldDeliveries`` can go to their members.
        case heldDeliveries
        case consumer(ConsumerID, ConsumerDeadline)
        /// It is time to check whether a consumer group's dispatcher must be opened or closed.
        indirect case consumerGroup(ConsumerKey)
        indirect case directory(DirectoryDeadline)
        case topicWork
        /// It is time to begin, repeat or end a round in which the peers are asked to confirm changes to topics. See
        /// ``TopicConfirmations``.
        case topicConfirmations
        /// It is time to renew the requests for trace events (``TraceOrder``), and to report missing messages.
        case traces
        /// A request for trace events (``TraceOrder``) expires because it was not renewed.
        case traceOrders
        /// It is time to check whether clients have read traced messages. The shard pings the clients, and measures
        /// the queued output of those that have not answered in time.
        case receipts
    }

    /// - Parameters:
    ///   - location: the node and the event loop of the shard. The default suits a standalone shard.
    ///   - topics: the topics that exist at the start.
    ///   - heads: the last offsets of each topic at or before `deliveredThrough`.
    ///   - deliveredThrough: the local sequence number after which the loop's mailbox starts. All records up to this
    ///     number are on disk.
    ///   - receiversPerStep: see ``DeliveryBacklog``. By default, the shard delivers all records at once. With a limit,
    ///     the caller must check ``isBehind`` after each input, and must use ``WaitingInputs``.
    package init(
        settings: ShardSettings = ShardSettings(), access: AccessPolicy, ledger: any Ledger,
        location: ShardLocation = ShardLocation(), topics: [TopicDefinition] = [], heads: [TopicName: Cursor] = [:],
        deliveredThrough: UInt64 = 0, receiversPerStep: Int = .max
    ) {
        precondition(settings.catchUpsPerConnection > 0, "a connection must be able to catch up")
        precondition(settings.pageMessages > 0 && settings.historyMessages > 0, "a page must be able to hold a message")
        self.settings = settings
        self.access = access
        self.ledger = ledger
        self.location = location
        backlog = DeliveryBacklog(receiversPerStep: receiversPerStep)
        sessions = Sessions(settings: settings)
        self.topics = Topics(deliveredThrough: deliveredThrough)
        presence = Presence(settings: settings, location: location)
        requests = RequestRouter(settings: settings, location: location)
        groups = QueueGroups(settings: settings, location: location)
        memberships = GroupMemberships(settings: settings, location: location)
        directory =
            location.loop == ConsumerDirectory.loop
            ? ConsumerDirectory(settings: settings, ledger: ledger) : nil
        topicWork = TopicWork(topicsPerTurn: settings.topicsPerTurn)
        agenda = Agenda(after: Self.firstNumber(at: location))
        acknowledgements = PendingAcknowledgements(
            storedThrough: deliveredThrough, limit: settings.acknowledgementLimit)
        subscriptions = Subscriptions(interestLimit: settings.interestLimit, loops: location.loops)
        rowDeletions = RowDeletions(readBytes: settings.historyBytes)
        monitoring = Monitoring(location: location)
        queries = RunningQueries(settings: settings)
        for definition in topics { self.topics.insert(definition, heads: heads[definition.name] ?? Cursor()) }
    }

    /// Checks an action against the principal's roles and token only, as if the topic did not exist. Returns nil if the
    /// action is allowed.
    package func refusal(of action: AccessAction, on name: TopicName, to principal: Principal) -> Refusal? {
        access.refusal(of: action, on: name, nil, for: principal)
    }

    /// When ``advance(to:into:)`` must be called next.
    package var nextDeadline: MonotonicTime { agenda.nextDeadline }

    /// How many connections of this loop receive a topic's messages.
    package func subscriberCount(of name: TopicName) -> Int {
        consumers.subscriberCount(of: name, among: topics)
    }

    /// The number of this loop's connections that receive each topic's messages. Topics without any are left out.
    package var subscriberCounts: [TopicName: UInt64] {
        topics.followerCounts.merging(
            consumers.counts(among: topics, limit: settings.namesPerTurn), uniquingKeysWith: +)
    }

    /// How many subscriptions are live on this loop.
    package var subscriptionCount: Int { subscriptions.count + consumers.filterCount }

    /// How many of these subscriptions have a wildcard.
    package var wildcardCount: Int { subscriptions.wildcardCount + consumers.wildcardCount }

    /// How many sessions are open, including additional sessions on a connection (branches) and HTTP requests.
    package var sessionCount: Int { sessions.count }

    /// Returns the initial value of the counter that generates `replyTo` and `ackId` numbers. The value is
    /// pseudorandom, so that each event loop uses a different range.
    ///
    /// A client that has reconnected to another node may still send a number from its old connection. Because the
    /// ranges differ, that number does not accidentally match a request or message on the new node.
    private static func firstNumber(at location: ShardLocation) -> UInt64 {
        let origin = location.origin
        var chance = RandomSource(seed: origin.node.rawValue ^ origin.epoch.rawValue << 16 ^ UInt64(location.loop))
        return chance.next() >> 16
    }

    /// Starts to process an input. If `now` is nil, the time of the previous input is used.
    func beginTurn(at now: Now? = nil, taking effects: inout [ShardEffect]) -> Turn {
        if let now { time = now }
        var turn = Turn(at: time)
        turn.exchange(&agenda, &effects)
        return turn
    }

    func endTurn(_ turn: inout Turn, into effects: inout [ShardEffect]) {
        turn.exchange(&agenda, &effects)
        counters[.refused] += turn.refusals.all
        counters[.subscriptionsRefused] += turn.refusals.ofSubscriptions
    }

    /// Applies a new access policy. If a session may no longer read a topic, it stops receiving the topic's messages
    /// and is notified.
    package func setAccess(_ policy: AccessPolicy, into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        access = policy
        wakeDispatchers(&turn)
        for sessionIndex in sessions.indexes { checkAccess(sessionIndex, &turn) }
    }

    /// Called when nodes have started, stopped or become unreachable. Stops routing requests and group messages to
    /// unreachable nodes, and schedules a reassignment of the queue groups' partitions.
    package func peersChanged(_ living: LivingPeers, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        let change = peers.update(living, at: turn.now)
        numbering.reports.renew(&turn)
        for node in change.lost { turn.schedule(.cutOff(node), at: turn.now.monotonic + settings.cutOffLimit) }
        if change.affectsReachability {
            groups.reachChanged(peers.unreachable.nodes, hasRecovered: !change.recovered.isEmpty, &turn)
        }
        let ignoringIfUnchanged = change.affectsReachability || change.hasEndedRuns && groups.hasAssignedPartitions
        groups.peersChanged(peers.runs, ignoringIfUnchanged: ignoringIfUnchanged, &turn)
        directory?.peersChanged(peers, &turn)
        if !change.recovered.isEmpty { wakeDispatchers(&turn) }
    }

    // MARK: Time and durability

    /// The connection that waits for the result of a pending read. Returns nil for a read that must finish even if its
    /// connection closes.
    package func connection(awaiting id: ReadID) -> ConnectionID? { agenda.connection(awaiting: id) }

    /// Forgets a pending read of a closed session. The shard then expects no result for it.
    package func cancelRead(_ id: ReadID) { agenda.cancelRead(id) }

    /// The number of pending requests on a connection.
    package func pendingCount(of connection: ConnectionID) -> Int {
        sessions.index(of: connection).map { sessions[$0].pendingCount } ?? 0
    }

    /// Whether any reply is waiting for a sync to this node's disk.
    package var awaitsStorage: Bool { acknowledgements.awaitsStorage }

    /// Whether any write is waiting for a majority of the replicas to sync it to disk.
    package var awaitsReplicas: Bool { acknowledgements.awaitsReplicas }

    /// Called when everything up to the local sequence number `sequence` is on this node's disk.
    package func durable(through sequence: UInt64, into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        for entry in acknowledgements.stored(through: sequence) { acknowledge(entry, &turn) }
    }

    /// Called when all of this node's own records up to the local sequence number `sequence` are on the disks of a
    /// majority of the replicas.
    package func replicated(through sequence: UInt64, into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        for entry in acknowledgements.replicated(through: sequence) { acknowledge(entry, &turn) }
    }

    /// Whether ``sent(at:)`` must be called to complete latency measurements.
    package var isMeasuring: Bool { counters.latencies.isPending }

    /// Called when everything so far has been written to the sockets.
    package func sent(at now: Now) { counters.latencies.sent(at: now) }

    /// Handles all deadlines that are due at `now`.
    package func advance(to now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        for deadline in turn.removeDue() {
            switch deadline {
            case .acknowledgements: expireAcknowledgements(&turn)
            case .cursorNotice(let connection, let topic): noticeIsDue(connection, topic, &turn)
            case .token(let connection): tokenIsDue(connection, &turn)
            case .interest(let id): interestConfirmed(id, &turn)
            case .orderReports: sendOrderReports(&turn)
            case .orderRenewal: numbering.reports.renew(&turn)
            case .bookmarkLookup(let number): continueRead(after: numbering.lookups.remove(number, &turn), &turn)
            case .census(let number): monitoring.censusIsDue(number, &sessions, &turn)
            case .holdEnd(let connection): sessions.holdEnds(connection, &turn)
            case .excessLimit(let connection):
                if sessions.limitExcess(connection, &turn) { counters[.excesses] += 1 }
            case .firstMessage(let connection): firstMessageIsDue(connection, &turn)
            case .typing(let connection, let name): presence.typingIsDue(connection, name, &turn)
            case .listing(let connection): listingIsDue(connection, &turn)
            case .queuedQueries(let connection): queuedQueriesAreDue(connection, &turn)
            case .presenceCount(let name): presence.countIsDue(name, &turn)
            case .subscriberCount(let name): presence.subscriberCountIsDue(name, &turn)
            case .paced(let work): resume(work, &turn)
            case .figures: monitoring.figuresAreDue(&turn)
            case .expiry(let time): expire(at: time, &turn)
            case .cutOff(let node): endCutOffRequests(at: node, &turn)
            case .topicWork: workOnTopics(&turn)
            case .topicConfirmations: confirmTopicWrites(&turn)
            case .groups: groupsAreDue(&turn)
            case .groupRecord(let id, let sequence): awaitGroupRecord(id, through: sequence, &turn)
            case .heldDeliveries: heldDeliveriesAreDue(&turn)
            case .consumer(let id, let deadline): consumerIsDue(id, deadline, &turn)
            case .consumerGroup(let key): placeDispatcher(of: key, &turn)
            case .directory(let deadline): directoryIsDue(deadline, &turn)
            case .traces: monitoring.traces.renew(&turn)
            case .traceOrders: monitoring.watches.endExpiredOrders(&turn)
            case .receipts: monitoring.watches.receiptsAreDue(&turn)
            }
        }
    }

    private func resume(_ work: PacedWork, _ turn: inout Turn) {
        switch work {
        case .ordinaryCounts: presence.announceWaitingCounts(ofSystemTopics: false, &turn)
        case .systemCounts: presence.announceWaitingCounts(ofSystemTopics: true, &turn)
        case .countNotices: presence.reportWaitingCounts(&turn)
        case .departures: presence.announceWaitingDepartures(&turn)
        case .unusedInterests: subscriptions.withdrawUnusedInterests(&turn)
        }
    }

    /// Sends a reply when its acknowledgement level is reached, or at once if it has been reached already.
    func awaitDurability(
        _ level: Acknowledgement, _ sequence: UInt64, _ content: PendingAcknowledgements.Content,
        _ connection: ConnectionID, _ reference: RequestReference, _ turn: inout Turn
    ) {
        let entry = acknowledgements.append(content, level, of: sequence, connection, reference, &turn)
        if let entry { acknowledge(entry, &turn) }
    }

    private func acknowledge(_ entry: PendingAcknowledgements.Entry, _ turn: inout Turn) {
        switch entry.content {
        case .announcement(let announcement): turn.schedule(.interest(announcement), at: .zero)
        case .consumerRecord(let holder): turn.send(.saved(holder.id, nil), to: holder)
        case .reply(let reply):
            guard let sessionIndex = sessions.index(of: entry.connection) else { return }
            sessions[sessionIndex].completeDeferredReply()
            if case .published(_, _, let level) = reply, entry.reference.wantsReply {
                counters.latencies.noteAcknowledgement(level, since: entry.startTime)
            }
            turn.answer(reply, entry.connection, entry.reference)
        }
    }

    private func expireAcknowledgements(_ turn: inout Turn) {
        let limit = settings.acknowledgementLimit.components.seconds
        let advice = "within \(limit) s: the outcome is unknown, a retry with the same messageId is safe"
        let (stored, replicated) = acknowledgements.removeExpired(&turn)
        for entry in stored { fail(entry, .internal("not stored on this node's disk \(advice)"), &turn) }
        for entry in replicated { fail(entry, .notReplicated("not replicated to a majority \(advice)"), &turn) }
    }

    private func fail(_ entry: PendingAcknowledgements.Entry, _ refusal: Refusal, _ turn: inout Turn) {
        switch entry.content {
        case .announcement(let announcement):
            for task in subscriptions.interestFailed(announcement) { abandon(task, refusal, &turn) }
        case .consumerRecord(let holder):
            let reason = "the consumer was not replicated to a majority in time: the outcome is unknown, try again"
            turn.send(.saved(holder.id, .unavailable(reason)), to: holder)
        case .reply:
            guard let sessionIndex = sessions.index(of: entry.connection) else { return }
            sessions[sessionIndex].completeDeferredReply()
            turn.refuse(refusal, entry.connection, entry.reference)
        }
    }
}
