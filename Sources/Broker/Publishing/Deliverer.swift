import Model

/// Delivers the records from the loop's mailbox, in the order of their local sequence numbers.
///
/// A subscriber receives the messages of a topic in one of three ways. In all three, it receives each message once:
/// - A subscriber that wants every message is on the topic's list of live receivers.
/// - For a subscriber with filters, each message is checked individually.
/// - A subscriber that has fallen behind reads from the log until it has caught up (``CatchUp``).
///
/// If the loop itself falls behind, it also makes subscribers read from the log if their subscriptions are expensive to
/// check (``DeliveryLag``). If that does not help, it may disconnect a user (``DelayLimiter``).
final class Deliverer: RecordDeliverer {
    private let context: ShardContext
    private let consumers: Consumers
    private let monitoring: MonitoringHandler
    private let feeds: Feeds
    private let catchUp: CatchUp
    private let retained: RetainedHandler
    private let numbering: NumberingHandler
    private let consumerSender: ConsumerSender
    private let groups: QueueGroupHandler
    private let consumerHandler: ConsumerHandler
    private let topicUpdater: TopicUpdater
    private let subscriptionLifecycle: SubscriptionLifecycle
    private var lag: DeliveryLag
    private let delayLimiter: DelayLimiter
    /// Swift's exclusivity checks are off. The backlog calls no other code, so accesses never overlap.
    @exclusivity(unchecked) private var backlog: DeliveryBacklog
    private let fence: DeliveryFence
    /// Delivery stops after the record with this local sequence number, so that later records do not overtake the
    /// ``WaitingInputs``. The value is `.max` if no input is waiting.
    private var inputLimit = UInt64.max

    init(
        context: ShardContext, consumers: Consumers, monitoring: MonitoringHandler, feeds: Feeds, catchUp: CatchUp,
        retained: RetainedHandler, numbering: NumberingHandler, consumerSender: ConsumerSender,
        groups: QueueGroupHandler, consumerHandler: ConsumerHandler, topicUpdater: TopicUpdater, receiversPerStep: Int,
        fence: DeliveryFence, subscriptionLifecycle: SubscriptionLifecycle
    ) {
        self.fence = fence
        self.context = context
        self.consumers = consumers
        self.monitoring = monitoring
        self.feeds = feeds
        self.catchUp = catchUp
        self.retained = retained
        self.numbering = numbering
        self.consumerSender = consumerSender
        self.groups = groups
        self.consumerHandler = consumerHandler
        self.topicUpdater = topicUpdater
        self.subscriptionLifecycle = subscriptionLifecycle
        lag = DeliveryLag(limits: context.settings.lag)
        delayLimiter = DelayLimiter(context: context, consumers: consumers)
        backlog = DeliveryBacklog(receiversPerStep: receiversPerStep)
    }

    /// Whether records are waiting for delivery.
    var isBehind: Bool { backlog.isBehind }

    /// Whether the shard has taken records from the mailbox that it has not delivered yet.
    var hasBacklog: Bool { !backlog.isEmpty }

    /// Whether anybody on this loop waits for new messages.
    var hasReceivers: Bool { context.topics.hasFollowers || inspectsAllMessages }

    /// Whether every message must be inspected, even in topics without subscribers. A queue group, a consumer or a
    /// trace may need such a message.
    private var inspectsAllMessages: Bool { !groups.isEmpty || consumers.hasFilters || monitoring.isTracing }

    /// Takes all records from the mailbox, and delivers as many as the work limit of one step allows. Some records may
    /// still be undelivered on return.
    ///
    /// Does nothing if a delivery is already in progress (`isBehind`). The event loop continues that delivery by
    /// itself.
    func deliverPending(_ turn: inout Turn) { if !isBehind { startDelivery(of: context.ledger.drainMailbox(), &turn) } }

    /// Starts to deliver the records in `batch`. Stops when it has done the work allowed for one step.
    ///
    /// The caller must first empty the loop's mailbox into `batch`. Call this only when no other delivery is in
    /// progress (`isBehind` is false).
    private func startDelivery(of batch: [Sequenced], _ turn: inout Turn) {
        backlog.fill(with: (batch, false))
        deliverStep(&turn)
    }

    /// Delivers waiting records for a request that cannot wait. Stops at the ``DeliveryFence``, or when the turn has
    /// reached ``DeliveryBacklog/receiversPerUrgentTurn``.
    func deliverUrgently(_ turn: inout Turn) {
        backlog.append(restOfMailbox: context.ledger.drainMailbox())
        deliverBacklog(receivers: backlog.receiversPerUrgentTurn, records: .max, through: fence.limit, &turn)
    }

    /// Delivers records from the backlog. Stops when `turn.servedReceivers` reaches `receiverLimit`, or after
    /// inspecting `recordLimit` records. Delivers no record after the local sequence number `last`.
    private func deliverBacklog(
        receivers receiverLimit: Int, records recordLimit: Int, through last: UInt64, _ turn: inout Turn
    ) {
        let batch = backlog.records
        var touched: [TopicIndex] = []
        var next = backlog.start
        if !hasReceivers { next = context.topics.skipUnreadMessages(in: batch, from: next, through: last) }
        let costlyChecks = context.settings.lag.costlyChecks
        for _ in 0..<recordLimit {
            guard next < batch.count, turn.servedReceivers < receiverLimit, batch[next].sequence <= last else { break }
            var item = batch[next]
            next += 1
            guard item.sequence > context.topics.deliveredThrough else { continue }
            if item.sequence < lag.overloadEnd { postponeKnownUsers(before: item, &turn) }
            context.topics.deliveredThrough = item.sequence
            if let transition = item.transition {
                let servedBefore = turn.servedReceivers
                topicUpdater.apply(transition, &turn)
                let steps = turn.servedReceivers - servedBefore
                if steps >= DelayLimiter.leastSteps, next < batch.count || backlog.hasMoreInMailbox {
                    delayLimiter.count(steps, for: transition, at: item.sequence, &turn)
                }
            }
            guard let message = item.record.message, let topic = context.topics.indexWithoutCopying(of: message.topic),
                context.topics[topic].definition.generation == message.generation
            else { continue }
            let (deliveredBefore, servedBefore) = (context.counters[.delivered], turn.servedReceivers)
            let checks = deliver(&item, message, topic, &turn)
            if checks >= costlyChecks, next < batch.count || backlog.hasMoreInMailbox {
                let deliveries = Int(clamping: context.counters[.delivered] - deliveredBefore)
                limitLag(after: item, topic, checks: checks, deliveries: deliveries, &turn)
            }
            let steps = max(checks, turn.servedReceivers - servedBefore)
            if steps >= DelayLimiter.leastSteps, next < batch.count || backlog.hasMoreInMailbox {
                let repeatsTopic = next >= 2 && batch[next - 2].record.message?.topic == message.topic
                delayLimiter.count(steps, for: message, repeatsTopic: repeatsTopic, at: item.sequence, &turn)
            }
            if checks > 0 || context.topics[topic].list != nil { catchUp.delivered(in: topic, &turn) }
            if context.topics[topic].isUnread {
                if next < batch.count, !inspectsAllMessages {
                    next = context.topics.skipUnreadMessages(in: batch, from: next, through: last)
                }
            } else if context.topics[topic].hasSilent || context.topics[topic].hasSelective, touched.last != topic {
                touched.append(topic)
            }
        }
        // Topics whose messages alternate are listed many times.
        if touched.count > 2 { touched = Set(touched).sorted() }
        for topic in touched where context.topics[ifKnown: topic] != nil {
            feeds.sendListCursor(topic, &turn)
            for connection in context.topics[topic].selective {
                guard let sessionIndex = context.sessions.index(of: connection),
                    let feed = context.sessions[sessionIndex].feeds[topic], feed.selectors == nil,
                    case .selective(let seen, let after) = feed.stage
                else { continue }
                feeds.goLive(sessionIndex, topic, seen: seen, after: after, &turn)
            }
        }
        backlog.advance(to: next)
        catchUp.deliveryAdvanced(to: isBehind ? context.topics.deliveredThrough : .max, &turn)
    }

    private func limitLag(after item: Sequenced, _ topic: TopicIndex, checks: Int, deliveries: Int, _ turn: inout Turn)
    {
        let definition = context.topics[topic].definition
        let shared = context.topics[topic].listedCount - feeds.listedBranches(of: topic).count
        lag.count(item.sequence, of: definition, checks: checks, sends: max(0, deliveries - shared), context.ledger)
        guard let postponement = lag.postponement(item.sequence, of: definition, checks: checks) else {
            return
        }
        let chosen = catchUp.postponeIndividualFeeds(
            of: topic, postponement, judgingBy: item, until: lag.overloadEnd, &turn)
        for sessionIndex in chosen { lag.postponed(context.sessions[sessionIndex].principal.user, in: definition) }
    }

    /// Postpones the users who have proved costly in other topics of the same owner. Call this before the message
    /// counts as delivered.
    @inline(never)
    private func postponeKnownUsers(before item: Sequenced, _ turn: inout Turn) {
        guard let name = item.record.message?.topic, let topic = context.topics.indexWithoutCopying(of: name),
            case let users = lag.postponedUsers(in: context.topics[topic].definition), !users.isEmpty
        else { return }
        catchUp.postponeIndividualFeeds(of: topic, for: users, until: lag.overloadEnd, &turn)
    }

    /// Delivers one message. If the topic numbers its messages, also stores the message's number in `item`.
    ///
    /// - Returns: how many subscriptions or conditions were checked individually. A slow check counts as several.
    private func deliver(_ item: inout Sequenced, _ message: Message, _ topic: TopicIndex, _ turn: inout Turn) -> Int {
        let partition = item.record.partition(of: message)
        let head = context.topics[topic].delivered[partition]
        guard message.offset > head else { return 0 }
        subscriptionLifecycle.enforceChangedRights(in: topic, &turn)
        if context.topics[topic].isNumbered { item = numbering.numbered(item, message, topic, &turn) }
        if monitoring.isTracing { monitoring.trace(item, message, topic, &turn) }
        let lost = item.isLost ? message.offset : message.offset - 1
        if message.row != nil {
            if message.row?.readers != nil { feeds.restrict(topic, &turn) }
            context.topics[topic].noteOverhead(ofRow: message)
        }
        if message.row != nil, message.topic == .retained, !item.isSilent {
            retained.retainedChanged(message, at: item.sequence)
        }
        if message.excludedSession != nil { feeds.unlistSession(excludedBy: message, from: topic, &turn) }
        var reportedGap: Gap?
        if lost > head {
            let gap = Gap(partition: partition, from: head + 1, to: lost, reason: feeds.jumpReason(topic))
            feeds.skipMissingOffsets(gap, topic, &turn)
            if feeds.liveGapReason(topic) != nil { reportedGap = gap }
        }
        context.topics[topic].delivered.advance(partition, to: message.offset)
        context.topics[topic].lastSequence = item.sequence
        context.topics.appendToRecent(item, of: topic, within: context.settings)
        if !groups.isEmpty || context.topics[topic].holdsGroups { groups.offer(item, message, &turn) }
        if context.topics[topic].holdsConsumers { consumerHandler.mergeRecord(item, &turn) }
        // Another thread has loaded a deleted row's last value, so this loop's memory checks have not counted it yet.
        if let former = message.formerPayload { _ = context.hasMemory(former.count) }
        var checks = 0
        if consumers.hasFilters {
            let offer = consumerSender.offerToConsumers(item, message, after: reportedGap, topic, lag, &turn)
            checks = offer.checks
            for sessionIndex in offer.postponed {
                lag.postponed(context.sessions[sessionIndex].principal.user, in: context.topics[topic].definition)
            }
        }
        if item.isLost { return 0 }
        let deliveredBefore = context.counters[.delivered]
        defer {
            let isOwn = item.record.origin == context.location.origin
            context.counters.latencies.noteDelivery(
                of: item.record, isOwn: isOwn, to: context.counters[.delivered] - deliveredBefore)
        }
        if let list = context.topics.list(of: topic) {
            if item.isSilent {
                context.topics[topic].silent.advance(partition, to: message.offset)
            } else {
                feeds.sendListCursor(topic, &turn)
                context.counters[.delivered] += UInt64(context.topics[topic].listedCount)
                turn.countReceivers(context.topics[topic].listedCount, of: item.record)
                checks += feeds.listedBranches(of: topic).count
                turn.emit(.fanOut(list, item))
            }
        }
        guard context.topics[topic].hasSelective else { return checks }
        var selected = SelectedMessage(message)
        for connection in context.topics[topic].selective {
            turn.countReceivers(1, of: item.record)
            guard let sessionIndex = context.sessions.index(of: connection),
                case .selective(let seen, let after) = context.sessions[sessionIndex].feeds[topic]?.stage,
                item.sequence > after, message.offset > seen[partition]
            else { continue }
            var receiver = feeds.receiver(sessionIndex, topic)
            feeds.deliverIfSelected(item, &selected, to: &receiver, &turn)
        }
        let filterCost: Int = selected.checkingCost + selected.parsingCost
        turn.countUpdates(filterCost)
        return checks + filterCost
            + max(context.topics[topic].selective.count, selected.checkedSelectorCount, selected.checkedFieldCount)
    }

    /// Delivers pending records to bring the given topics up to date. Stops early if it reaches the work limit of one
    /// delivery step.
    func deliverThroughHeads(of names: [TopicName], _ turn: inout Turn) {
        guard !isBehind else { return }
        let moment = context.ledger.heads(of: names)
        guard deliverMailbox(moment.batch, through: moment.sequence, &turn) else { return }
        for (name, heads) in zip(names, moment.heads) { raiseHeads(heads, of: name) }
    }

    /// Like ``deliverThroughHeads(of:_:)`` for a single topic.
    func deliverThroughHeads(ofTopic name: TopicName, _ turn: inout Turn) {
        guard !isBehind else { return }
        let moment = context.ledger.heads(ofTopic: name)
        if deliverMailbox(moment.batch, through: moment.sequence, &turn) { raiseHeads(moment.heads, of: name) }
    }

    /// Delivers `batch`, the records taken from the mailbox. `sequence` is the log's last local sequence number at the
    /// time when they were taken. Returns false if some records are still undelivered.
    private func deliverMailbox(_ batch: [Sequenced], through sequence: UInt64, _ turn: inout Turn) -> Bool {
        let mark = context.beginStep()
        startDelivery(of: batch, &turn)
        context.endStep(mark, of: nil, &turn)
        guard !isBehind else { return false }
        context.topics.deliveredThrough = max(context.topics.deliveredThrough, sequence)
        return true
    }

    /// Marks a topic's messages as delivered, up to the offsets in `heads`.
    ///
    /// This is needed for in-memory topics. Other nodes start to forward such a topic's messages only when this node
    /// asks for them. Earlier messages never arrive, so this node must not wait for them.
    private func raiseHeads(_ heads: Cursor, of name: TopicName) {
        guard let topic = context.topics.indexWithoutCopying(of: name) else { return }
        let generation = context.topics[topic].definition.generation
        for (partition, offset) in heads.offsets where partition.generation == generation {
            context.topics[topic].delivered.advance(partition, to: offset)
        }
    }

    /// Takes up to `count` records from the mailbox, if the backlog is empty.
    func fillBacklog(takingAtMost count: Int) {
        if !hasBacklog { backlog.fill(with: context.ledger.drainMailbox(atMost: count)) }
    }

    /// Delivers records from the backlog, up to the work limit of one step.
    func deliverStep(_ turn: inout Turn) {
        if hasBacklog {
            deliverBacklog(receivers: backlog.receiversPerStep, records: backlog.recordsPerStep, through: limit, &turn)
        }
    }

    func holdRecords(after sequence: UInt64?) { inputLimit = sequence ?? .max }

    /// Whether the next record in the backlog must wait, because the event loop has to handle an earlier input first.
    /// See ``WaitingInputs`` and ``DeliveryFence``.
    var isHeld: Bool { hasBacklog && backlog.records[backlog.start].sequence > limit }

    /// The highest local sequence number that may be delivered now. Another thread can lower this limit at any time
    /// (``DeliveryFence``). So take the records from the mailbox first, and read the limit afterwards.
    private var limit: UInt64 { min(inputLimit, fence.limit) }
}
