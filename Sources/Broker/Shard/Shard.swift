import Model

/// The part of the broker that one event loop owns: its sessions, their subscriptions, and the delivery of messages to
/// them.
///
/// A shard makes decisions but does no I/O. Its inputs are requests, new log records, and the results of its own reads.
/// Its outputs are effects, which the caller must carry out in order. A shard is never shared between threads.
///
/// This class only passes each input to the component that handles it. The components form layers. A component calls
/// the layers below it directly. It calls a layer above it only through a small protocol, such as ``RecordDeliverer``.
package final class Shard: ReadStarter, AnnouncementCounter, LoopViewSource {
    let context: ShardContext
    let consumers: Consumers
    let authorizer: Authorizer
    let acknowledger: Acknowledger
    let reads: ReadScheduler
    let monitoring: MonitoringHandler
    let feeds: Feeds
    let catchUp: CatchUp
    let closedSessions: ClosedSessions
    let closedConsumers: ClosedConsumers
    let finalSaves: FinalSaves
    let closedSubscriptions: ClosedSubscriptions
    let history: HistoryHandler
    let retained: RetainedHandler
    let numbering: NumberingHandler
    let queries: QueryHandler
    let presence: PresenceHandler
    let requests: RequestHandler
    let topicHandler: TopicHandler
    let consumerSender: ConsumerSender
    let consumerLifecycle: ConsumerLifecycle
    let groupMembers: GroupMemberHandler
    let groups: QueueGroupHandler
    let consumerHandler: ConsumerHandler
    let subscriptionLifecycle: SubscriptionLifecycle
    let deliverer: Deliverer
    let publisher: Publisher
    let gate: CommandGate
    let barriers: Barriers
    let topicWorker: TopicWorker
    let subscriptionHandler: SubscriptionHandler
    let sessionHandler: SessionHandler

    /// The shard's pending deadlines and reads. While an input is being processed, the ``Turn`` holds them and this
    /// property is empty.
    private var agenda: Agenda
    /// The current time, as given by the caller with the most recent input.
    private var time = Now(monotonic: .zero, wall: WallTime(milliseconds: 0))

    /// Creates a shard.
    ///
    /// - Parameters:
    ///   - location: the node and the event loop of the shard. The default suits a standalone shard.
    ///   - topics: the topics that exist at the start.
    ///   - heads: the last offsets that each topic had when the log ended at `deliveredThrough`.
    ///   - restrictedTopics: the topics that had private rows at that point.
    ///   - deliveredThrough: a local sequence number. All records up to this number are on disk, and the shard delivers
    ///     only later ones.
    ///   - receiversPerStep: limits how much is delivered at a time (see ``DeliveryBacklog``); unlimited by default. If
    ///     you set a limit, check ``isBehind`` after each input, and use ``WaitingInputs``.
    ///   - fence: lets other threads hold back new records.
    ///   - hasMemory: returns whether the node can spare this many bytes for subscriptions. It must not call the shard.
    ///   - hasPresenceBacklog: returns whether too many presence events wait for an event loop or the control plane.
    ///   - hasControlBacklog: returns whether too much of this traffic waits for the control plane.
    ///   - groupInboxPositions: returns this event loop's ``GroupInbox/positions``.
    ///   - growthMeter: finds the connections that take more memory than the node can spare.
    package init(
        settings: ShardSettings = ShardSettings(), access: AccessPolicy, ledger: any Ledger,
        location: ShardLocation = ShardLocation(), topics: [TopicDefinition] = [], heads: [TopicName: Cursor] = [:],
        restrictedTopics: [TopicName] = [], deliveredThrough: UInt64 = 0, receiversPerStep: Int = .max,
        fence: DeliveryFence = DeliveryFence(),
        hasMemory: @escaping (Int) -> Bool = { _ in true }, hasPresenceBacklog: @escaping () -> Bool = { false },
        hasControlBacklog: @escaping (ControlTraffic) -> Bool = { _ in false },
        groupInboxPositions: @escaping () -> Range<Int> = { 0..<0 }, growthMeter: (any GrowthMeter)? = nil
    ) {
        precondition(settings.reads.perConnection > 0, "a connection must be able to catch up")
        precondition(
            settings.reads.pageMessages > 0 && settings.reads.historyMessages > 0,
            "a page must be able to hold a message")
        agenda = Agenda(after: Self.firstNumber(at: location))
        context = ShardContext(
            settings: settings, access: access, ledger: ledger, location: location, topics: topics, heads: heads,
            deliveredThrough: deliveredThrough, hasMemory: hasMemory, hasPresenceBacklog: hasPresenceBacklog,
            hasControlBacklog: hasControlBacklog, groupInboxPositions: groupInboxPositions, growthMeter: growthMeter)
        for name in restrictedTopics {
            if let topic = context.topics.index(of: name) { context.topics[topic].isRestricted = true }
        }
        consumers = Consumers()
        let topicWork = TopicWork(topicsPerTurn: settings.topics.perTurn)
        authorizer = Authorizer(context: context)
        acknowledger = Acknowledger(context: context)
        reads = ReadScheduler(context: context, authorizer: authorizer)
        monitoring = MonitoringHandler(context: context)
        feeds = Feeds(context: context, authorizer: authorizer)
        catchUp = CatchUp(context: context, reads: reads, monitoring: monitoring, feeds: feeds)
        closedSessions = ClosedSessions(context: context, feeds: feeds)
        closedConsumers = ClosedConsumers(context: context, consumers: consumers)
        finalSaves = FinalSaves(context: context)
        history = HistoryHandler(context: context, authorizer: authorizer, reads: reads)
        retained = RetainedHandler(context: context, authorizer: authorizer, reads: reads)
        numbering = NumberingHandler(context: context, authorizer: authorizer, reads: reads)
        let rowDeletions = RowDeleter(context: context)
        queries = QueryHandler(context: context, authorizer: authorizer)
        presence = PresenceHandler(context: context, authorizer: authorizer, reads: reads)
        requests = RequestHandler(context: context, authorizer: authorizer)
        topicHandler = TopicHandler(
            context: context, authorizer: authorizer, acknowledger: acknowledger, reads: reads, retained: retained)
        let validator = PublishValidator(context: context, authorizer: authorizer, topicHandler: topicHandler)
        let saver = ConsumerSaver(context: context, consumers: consumers)
        let memoryLimiter = GroupMemoryLimiter(context: context, consumers: consumers)
        let loader = ConsumerLoader(context: context, consumers: consumers, authorizer: authorizer, saver: saver)
        consumerSender = ConsumerSender(
            context: context, consumers: consumers, authorizer: authorizer, saver: saver, memoryLimiter: memoryLimiter,
            loader: loader)
        let sharing = SharingHandler(
            context: context, consumers: consumers, authorizer: authorizer, consumerSender: consumerSender)
        consumerLifecycle = ConsumerLifecycle(
            context: context, consumers: consumers, authorizer: authorizer, monitoring: monitoring,
            validator: validator, saver: saver, memoryLimiter: memoryLimiter, loader: loader,
            consumerSender: consumerSender, sharing: sharing, closedConsumers: closedConsumers, finalSaves: finalSaves)
        groupMembers = GroupMemberHandler(context: context, monitoring: monitoring, sharing: sharing)
        let deadLetters = DeadLetterWriter(context: context)
        groups = QueueGroupHandler(
            context: context, authorizer: authorizer, groupMembers: groupMembers, deadLetters: deadLetters)
        consumerHandler = ConsumerHandler(
            context: context, consumers: consumers, acknowledger: acknowledger, saver: saver,
            memoryLimiter: memoryLimiter, loader: loader, consumerSender: consumerSender, sharing: sharing,
            consumerLifecycle: consumerLifecycle, groupMembers: groupMembers)
        closedSubscriptions = ClosedSubscriptions(context: context, presence: presence)
        subscriptionLifecycle = SubscriptionLifecycle(
            context: context, topicWork: topicWork, authorizer: authorizer, monitoring: monitoring, feeds: feeds,
            catchUp: catchUp, presence: presence, requests: requests, groupMembers: groupMembers,
            closedSubscriptions: closedSubscriptions)
        let topicUpdater = TopicUpdater(
            context: context, rowDeletions: rowDeletions, queries: queries, presence: presence, groups: groups,
            consumerHandler: consumerHandler, subscriptionLifecycle: subscriptionLifecycle)
        deliverer = Deliverer(
            context: context, consumers: consumers, monitoring: monitoring, feeds: feeds, catchUp: catchUp,
            retained: retained, numbering: numbering, consumerSender: consumerSender, groups: groups,
            consumerHandler: consumerHandler,
            topicUpdater: topicUpdater, receiversPerStep: receiversPerStep, fence: fence,
            subscriptionLifecycle: subscriptionLifecycle)
        publisher = Publisher(
            context: context, acknowledger: acknowledger, monitoring: monitoring, retained: retained,
            rowDeletions: rowDeletions, presence: presence, validator: validator, deliverer: deliverer)
        gate = CommandGate(
            context: context, authorizer: authorizer, topicHandler: topicHandler, validator: validator,
            deliverer: deliverer, rowDeletions: rowDeletions)
        barriers = Barriers(context: context, authorizer: authorizer)
        topicWorker = TopicWorker(
            context: context, topicWork: topicWork, authorizer: authorizer, reads: reads, feeds: feeds,
            catchUp: catchUp, presence: presence, subscriptionLifecycle: subscriptionLifecycle, deliverer: deliverer)
        subscriptionHandler = SubscriptionHandler(
            context: context, topicWork: topicWork, authorizer: authorizer, acknowledger: acknowledger,
            monitoring: monitoring, presence: presence, requests: requests, topicHandler: topicHandler,
            groupMembers: groupMembers, groups: groups, subscriptionLifecycle: subscriptionLifecycle,
            deliverer: deliverer, topicWorker: topicWorker, closedSessions: closedSessions,
            closedSubscriptions: closedSubscriptions)
        sessionHandler = SessionHandler(
            context: context, monitoring: monitoring, queries: queries, presence: presence,
            consumerLifecycle: consumerLifecycle, topicWorker: topicWorker)

        context.connect(to: deliverer, self)
        reads.starter = self
        monitoring.viewSource = self
    }

    /// When ``advance(to:into:while:)`` must be called next.
    package var nextDeadline: MonotonicTime { agenda.nextDeadline }

    /// Returns the current moment. Call this when you postpone requests that have just arrived.
    package func markArrival() -> Arrival {
        Arrival(sequence: context.ledger.lastSequence, number: agenda.nextNumber())
    }

    /// Returns the initial value of the counter behind ``Turn/nextNumber()``. The value is pseudorandom, so that each
    /// event loop uses a different range.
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
        context.counters[.refused] += turn.refusals.all
        context.counters[.subscriptionsRefused] += turn.refusals.ofSubscriptions
    }

    /// Returns the connection that is waiting for the result of a read. Returns nil for a read that must finish even if
    /// the client disconnects.
    package func connection(awaiting id: ReadID) -> ConnectionID? {
        guard case .consumer(let consumer) = agenda.purpose(of: id) else { return agenda.connection(awaiting: id) }
        return consumers[consumer]?.connection
    }

    /// Returns the main session of the connection that a session belongs to.
    package func root(of session: ConnectionID) -> ConnectionID {
        context.sessions.index(of: session).flatMap { context.sessions[$0].root } ?? session
    }

    /// Whether a log read is for a consumer. A session has at most one consumer, and that consumer needs only the
    /// result of its latest read.
    package func isForConsumer(_ id: ReadID) -> Bool {
        if case .consumer = agenda.purpose(of: id) { true } else { false }
    }

    /// Whether a read is for a consumer that has closed, or that no longer needs the result.
    package func isAbandoned(_ id: ReadID) -> Bool {
        guard case .consumer(let consumer) = agenda.purpose(of: id) else { return false }
        return consumers[consumer]?.reader.awaits(id) != true
    }

    /// Call this when the result of a read arrives. Returns a local sequence number. The shard must deliver all records
    /// up to that number before it handles the result.
    package func lastRecordNeeded(for id: ReadID, _ result: Result<TopicPage, Refusal>) -> UInt64 {
        result.lastRecordNeeded(for: agenda.purpose(of: id), from: context.ledger)
    }

    /// Forgets a pending read that nobody waits for. The shard then expects no result for it.
    package func cancelRead(_ id: ReadID) { agenda.cancelRead(id) }

    var view: LoopView {
        LoopView(
            location: context.location, access: context.access, peers: context.peers, sessions: context.sessions,
            topics: context.topics, subscriptions: context.subscriptions, memberships: groupMembers.memberships,
            consumers: consumers, readPermit: { self.authorizer.visibility(of: $0, $1, $2).permit })
    }

    var countedTopicCount: Int { presence.countedTopicCount }

    func announcementCounts(of user: String) -> (total: Int, own: Int) {
        let (topicMembers, responders) = (presence.announcements, requests.announcements)
        let (queueGroupMembers, sharers) = (groupMembers.memberships.counts, consumers.groups.counts)
        return (
            topicMembers.total + responders.total + queueGroupMembers.total + sharers.total,
            topicMembers[user] + responders[user] + queueGroupMembers[user] + sharers[user]
        )
    }

    func start(_ job: Session.ReadJob, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> Bool {
        switch job {
        case .resolve(let task, let name, let generation):
            topicWorker.readStart(of: task, in: name, generation: generation, sessionIndex, &turn)
        case .follow(let topic): catchUp.readNextPage(sessionIndex, topic, &turn)
        case .answer(let reference, let purpose, let read):
            reads.start(read, for: purpose, reference, sessionIndex, &turn)
        case .presence(let reference, let name): presence.readPresence(name, reference, sessionIndex, &turn)
        case .retained(let lookup): retained.continueLookup(lookup, sessionIndex, &turn)
        case .list(let listing): return topicHandler.resume(listing, sessionIndex, &turn)
        }
        return true
    }
}
