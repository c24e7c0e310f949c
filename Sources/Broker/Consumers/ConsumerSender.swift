import Model

/// Sends a consumer's pending messages to its client, or to the members of its group.
///
/// An exactly-once delivery follows MQTT 5.0 §4.3.3 and needs two replicated writes:
/// - Before sending a message, the node gives it a number and stores that number. A resent message has the same number,
///   so the client recognizes the duplicate.
/// - When the client confirms the message, the node stores the confirmation, and never sends the message again. Only
///   after storing it does the node tell the client to forget the number.
final class ConsumerSender {
    private let context: ShardContext
    private let consumers: Consumers
    private let authorizer: Authorizer
    private let saver: ConsumerSaver
    private let memoryLimiter: GroupMemoryLimiter
    private let loader: ConsumerLoader

    init(
        context: ShardContext, consumers: Consumers, authorizer: Authorizer, saver: ConsumerSaver,
        memoryLimiter: GroupMemoryLimiter, loader: ConsumerLoader
    ) {
        self.context = context
        self.consumers = consumers
        self.authorizer = authorizer
        self.saver = saver
        self.memoryLimiter = memoryLimiter
        self.loader = loader
    }

    /// A consumer's positions may always grow by this many bytes, so that it can fall behind instead of being closed.
    private static let tinyTableBytes = 1_024

    /// The minimum time between two searches for overdue deliveries.
    private static var timeoutResolution: Duration { .milliseconds(50) }

    /// How long a postponed consumer waits before it reads from the log.
    ///
    /// An overloaded loop postpones a consumer: it switches the consumer from live delivery to reading the log
    /// (``DeliveryLag``). Without this wait, the consumer could catch up and return to live delivery at once.
    private static var postponement: Duration { .milliseconds(100) }

    /// Sends a consumer as many messages as its client may receive now, and loads more messages to send.
    func serve(_ consumer: Consumer, _ turn: inout Turn) {
        guard consumer.isOpen, context.session(of: consumer).map({ context.sessions[$0].isCongested }) != true else {
            return
        }
        let timeout = consumer.window.nextTimeout
        var budget = context.settings.topics.perTurn
        var hasResumed: Bool
        // Some topics are paused because no group member could accept another message. Serve them first. Otherwise, one
        // busy topic could keep the members full, and the paused topics would wait forever.
        resumeReadyTopics(of: consumer, &turn)
        repeat {
            while !consumer.mustPause(turn), let delivery = consumer.window.next, send(delivery, of: consumer, &turn) {
                consumer.count(&turn)
            }
            consumer.count(&turn)
            budget = consumer.mustPause(turn) ? -1 : budget - 1
            let isIdle = !consumer.window.hasQueued && !consumer.reader.isReading
            hasResumed = budget >= 0 && isIdle && resumeReadyTopics(of: consumer, &turn)
        } while budget >= 0 && (loader.readBacklog(of: consumer, &turn) || hasResumed)
        memoryLimiter.limitMemory(of: consumer, &turn)
        if budget < 0 { consumer.retry(after: TopicWork.pause, &turn) }
        if consumer.window.nextTimeout < timeout {
            turn.schedule(.consumer(consumer.id, .ackTimeout), at: consumer.window.nextTimeout)
        }
    }

    /// Sends or drops the next delivery. Returns false if it must wait.
    private func send(_ delivery: PendingDelivery, of consumer: Consumer, _ turn: inout Turn) -> Bool {
        guard consumer.window.isOpen || delivery.guarantee == .unacknowledged else { return false }
        let deadline = consumer.ackTimeout.map { turn.now.monotonic + $0 } ?? .distantFuture
        guard delivery.stage == .unconfirmed else {
            consumer.window.markNextSent(until: deadline)
            if delivery.stage == .released { consumer.notify(.consumer(.released(delivery.id.number)), &turn) }
            return true
        }
        if consumer.key.isGroup, isWanted(delivery, by: consumer, at: turn.now) {
            return dispatch(delivery, of: consumer, &turn)
        }
        if delivery.needsMessage, loader.loadMessage(of: delivery, consumer, &turn) { return false }
        // Check the message's own readers again, because the client may have changed its token since it was queued.
        guard let queued = delivery.item, isWanted(delivery, by: consumer, at: turn.now),
            let item = loader.visibleForm(of: queued, to: consumer)
        else {
            if !delivery.tag.isEmpty, !delivery.wasSent { consumer.notify(.consumer(.withdrawn), &turn) }
            loader.keepPositionIfDenied(delivery, of: consumer, &turn)
            saver.drop(delivery, of: consumer, &turn)
            return true
        }
        if delivery.guarantee == .exactlyOnce, consumer.isDurable, delivery.id.serial > consumer.window.savedThrough {
            if consumer.saves?.value.isInFlight == false { consumer.saves?.value.saveSoon(&turn) }
            return false
        }
        context.counters[.delivered] += 1
        let notice = ConsumerDelivery(
            item: item, number: delivery.id.number, guarantee: delivery.guarantee, isRedelivery: delivery.wasSent,
            subscriptions: delivery.subscriptions, tag: delivery.tag)
        consumer.notify(.consumer(.delivery(notice)), &turn)
        if delivery.guarantee == .unacknowledged {
            saver.remove(delivery.id.number, of: consumer, isCompleted: true, &turn)
        } else {
            consumer.window.markNextSent(until: deadline)
        }
        return true
    }

    /// Whether a delivery should still be sent. While it waited, the message may have expired, or the consumer may have
    /// unsubscribed or lost its permission.
    private func isWanted(_ delivery: PendingDelivery, by consumer: Consumer, at now: Now) -> Bool {
        if let expiry = delivery.item?.record.message?.expiry, expiry <= now.wall { return false }
        guard delivery.tag.isEmpty else {
            guard let item = delivery.item, let retained = RetainedMessage(row: item) else { return true }
            guard let sessionIndex = context.session(of: consumer) else { return false }
            return authorizer.mayReceive(retained, at: now.wall, sessionIndex)
        }
        guard let topic = context.topics.index(of: delivery.topic),
            context.topics[topic].definition.generation == delivery.partition.generation
        else { return false }
        if consumer.key.isGroup { return true }
        // A group's redelivery was sent to another member, so this client is not waiting to complete it.
        let isUnfinished: Bool = delivery.wasSent && delivery.assignment == nil
        return loader.mayRead(topic, consumer)
            && (isUnfinished || delivery.subscriptions.contains { consumer.subscriptions[$0.id] != nil })
    }

    func redeliverOverdue(_ consumer: Consumer, _ turn: inout Turn) {
        let inbox = consumer.key.isGroup ? context.groupInboxPositions() : 0..<0
        guard let cutoff = consumer.timeoutBarrier.cutoff(at: turn.now.monotonic, inbox: inbox) else {
            return turn.schedule(.consumer(consumer.id, .ackTimeout), at: turn.now.monotonic + Self.timeoutResolution)
        }
        for delivery in consumer.window.overdueDeliveries(at: cutoff) {
            consumer.count(&turn)
            if let member = delivery.member { consumers.groups[consumer.key]?.unassign(from: member) }
            // Do not requeue a message that came from a group. The group has the same timeout and redelivers the
            // message itself.
            if delivery.assignment == nil {
                consumer.window.requeue(delivery.id.number)
            } else {
                consumer.window.remove(delivery.id.number)
            }
        }
        let next = max(consumer.window.nextTimeout, turn.now.monotonic + Self.timeoutResolution)
        turn.schedule(.consumer(consumer.id, .ackTimeout), at: next)
        serve(consumer, &turn)
    }

    // MARK: Commands

    func acknowledge(_ number: UInt16, of consumer: Consumer, _ turn: inout Turn) throws(Refusal) {
        guard consumer.window[number]?.wasSent == true else {
            throw .invalidMessage("no delivery with the number \(number) is waiting for an acknowledgement")
        }
        saver.remove(number, of: consumer, isCompleted: true, &turn)
        if let sessionIndex = context.session(of: consumer), context.isEvicted(sessionIndex) { return }
        serve(consumer, &turn)
    }

    func confirmReceipt(_ number: UInt16, of consumer: Consumer, _ turn: inout Turn) throws(Refusal) {
        guard let delivery = consumer.window[number], delivery.wasSent, delivery.guarantee == .exactlyOnce else {
            throw .invalidMessage("no exactly-once delivery with the number \(number) is in flight")
        }
        switch delivery.stage {
        case .unconfirmed:
            consumer.window.setStage(.received, of: number)
            saver.save(consumer, then: .release(delivery.id), &turn)
        case .received: break
        case .released: saver.run(.release(delivery.id), consumer, &turn)
        }
    }

    func enqueue(
        _ item: Sequenced, _ guarantee: DeliveryGuarantee, tag: [UInt8], for consumer: Consumer, _ turn: inout Turn
    ) throws(Refusal) {
        guard let message = item.record.message else { preconditionFailure("protocols enqueue only messages") }
        try ConsumerLimits.checkSize(tag.count, of: "the tag", in: 1...ConsumerLimits.tagBytes)
        guard consumer.window.acceptsEnqueued else { throw .rateLimited }
        // An unsaved enqueued message forces a save when the consumer closes, and that save ignores the allowance.
        // So check the allowance here.
        if guarantee != .unacknowledged, consumer.isDurable, case .exclusive(let user, _) = consumer.key,
            !context.ledger.allowsGrowth(by: String(decoding: user, as: UTF8.self), isEssential: true)
        {
            throw .allowanceUsedUp
        }
        var delivery = PendingDelivery(item, message, guarantee, for: [])
        delivery.tag = tag
        consumer.window.append(delivery)
        consumer.saves?.value.noteProgress(&turn)
        serve(consumer, &turn)
    }

    /// Gives a consumer group's next delivery to one of the group's members. Returns false if the delivery must wait.
    ///
    /// - Parameter dispatcher: the consumer that reads the group's messages and hands them out.
    private func dispatch(_ delivery: PendingDelivery, of dispatcher: Consumer, _ turn: inout Turn) -> Bool {
        guard let topic = context.topics.index(of: delivery.topic) else { return false }
        // If the group has rewound its read position, it may be about to read this message from the log again. In that
        // case, drop this delivery.
        if dispatcher.key.isWildcardGroup, dispatcher.reader.isBehind(in: delivery.topic),
            !dispatcher.reader.hasRead(delivery.offset, of: delivery.partition, in: delivery.topic)
        {
            dispatcher.window.remove(delivery.id.number)
            return true
        }
        // Earlier deliveries of this topic could not be sent yet, and are waiting outside the queue. This delivery must
        // wait with them, so that it does not overtake them.
        if dispatcher.window.hasSetAside(delivery.topic) {
            setNextAside(of: dispatcher, &turn)
            return true
        }
        let (key, isAllowed) = (dispatcher.key, authorizer.mayShare(topic))
        // To save memory, do not load the message from the log until a member can take it.
        if delivery.needsMessage, loader.hasFreeMember(in: dispatcher, where: isAllowed, &turn) {
            // The message may never arrive, so it must not hold up the group's other topics.
            if key.isWildcardGroup, loader.mustAwaitReplication(of: delivery, dispatcher, at: turn.now) {
                loader.poll(delivery.topic, in: dispatcher, &turn)
                setNextAside(of: dispatcher, &turn)
                return true
            }
            if loader.loadMessage(of: delivery, dispatcher, &turn) { return false }
            saver.drop(delivery, of: dispatcher, &turn)
            return true
        }
        func canTake(_ member: Principal) -> Bool { dispatcher.window.hasRoom(for: member.user) && isAllowed(member) }
        guard let item = delivery.item,
            let (name, member) = consumers.groups[key]?.assign(
                avoiding: context.peers.unreachable.nodes, where: canTake, &turn)
        else {
            guard loader.blocksOthers(topic, of: dispatcher, &turn) else { return false }
            loader.wait(delivery.topic, for: isAllowed, in: dispatcher, &turn)
            setNextAside(of: dispatcher, &turn)
            return true
        }
        dispatcher.window.markNextSent(
            until: turn.now.monotonic + member.ackTimeout, to: name, of: member.principal.user)
        let assignment = ConsumerMessage.Assignment(dispatcher: dispatcher.address, delivery: delivery.id)
        turn.send(
            .assigned(member.address.id, group: key, assignment, item.record, isRedelivery: delivery.wasSent),
            to: member.address, as: ClientTraffic(of: NameHash(of: member.principal.user)))
        return true
    }

    /// Sets aside the next delivery in a group's queue. Call this if that delivery cannot be sent yet. If too many
    /// deliveries are set aside, the group drops some from memory, and later reads them from the log again.
    private func setNextAside(of dispatcher: Consumer, _ turn: inout Turn) {
        dispatcher.window.setNextAside()
        while let excess = dispatcher.window.removeExcess() {
            for delivery in excess { dispatcher.reader.rewind(before: delivery) }
            dispatcher.saves?.value.noteProgress(&turn)
            // Subtract this work from `turn.groupBudget`. Finding the deliveries to drop costs about as much as
            // assigning 32 messages.
            dispatcher.count(steps: 32, &turn)
        }
    }

    func resumePolledTopics(of consumer: Consumer, _ turn: inout Turn) {
        if consumer.key.isGroup {
            for name in consumers.groups[consumer.key]?.removePolledTopics() ?? [] { consumer.resumePostponed(name) }
        } else {
            consumer.reader.unparkAll()
        }
        serve(consumer, &turn)
    }

    /// A consumer group pauses a topic when no member can take the topic's messages. This method resumes paused topics
    /// for which a member now has room. Members with the same permissions form a set, and one call resumes at most one
    /// topic per set. Returns whether any topic was resumed.
    @discardableResult private func resumeReadyTopics(of dispatcher: Consumer, _ turn: inout Turn) -> Bool {
        guard dispatcher.key.isGroup, !dispatcher.mustPause(turn),
            consumers.groups[dispatcher.key]?.hasReadyTopics == true
        else { return false }
        let ready: [TopicName] = consumers.groups[dispatcher.key]!.removeReadyTopics(
            avoiding: context.peers.unreachable.nodes, where: { dispatcher.window.hasRoom(for: $0) }, &turn)
        for name in ready { dispatcher.resumePostponed(name) }
        return !ready.isEmpty
    }

    /// Handles a group member's report that it has completed a message, or that it could not accept the message.
    func returned(_ assignment: ConsumerMessage.Assignment, isCompleted: Bool, _ turn: inout Turn) {
        guard let dispatcher = consumers[assignment.dispatcher.id], dispatcher.address == assignment.dispatcher,
            dispatcher.window.contains(assignment.delivery)
        else { return }
        let number = assignment.delivery.number
        let member = dispatcher.window[number]?.member
        if let member { consumers.groups[dispatcher.key]?.unassign(from: member) }
        if isCompleted {
            if let member { consumers.groups[dispatcher.key]?.acknowledged(by: member) }
            dispatcher.window.remove(number)
            dispatcher.saves?.value.noteProgress(&turn)
        } else if let member {
            dispatcher.window.requeue(number, wasDeclined: true)
            consumers.groups[dispatcher.key]?.pause(member, context.settings.groups, &turn)
        }
        serve(dispatcher, &turn)
    }

    /// Offers a topic's latest message to the topic's consumers. Skips the consumers that are behind or lack read
    /// permission.
    ///
    /// - Parameter gap: the offsets that are missing before the message, including its own if the message is lost.
    /// - Returns: the work of finding the consumers and of serving the remaining ones, as a number of checks
    ///   (``DeliveryLag``). Also the sessions whose consumers must switch to the log because the loop is overloaded.
    func offerToConsumers(
        _ item: Sequenced, _ message: Message, after gap: Gap?, _ topic: TopicIndex, _ lag: DeliveryLag,
        _ turn: inout Turn
    ) -> (checks: Int, postponed: Set<SessionIndex>) {
        let (name, partition) = (message.topic, item.record.partition(of: message))
        if !context.topics.withoutLiveConsumers.isEmpty, let conditions = context.topics.withoutLiveConsumers[name],
            conditions == ConsumerConditions(of: topic, consumers, context)
        {
            return (0, [])
        }
        let servedBefore = turn.servedReceivers
        let receivers = turn.countingSteps { consumers.receivers(ofMessageIn: name, steps: &$0) }
        let searchChecks = turn.servedReceivers - servedBefore
        let postponed =
            item.sequence < lag.overloadEnd
            ? postponedSessions(of: receivers, searchChecks: searchChecks, item, topic, lag) : []
        // The node accepts deletions in any shortage, so windows must not collect the deleted rows.
        let isTooLarge =
            (message.formerPayload?.count ?? 0) > ConsumerLimits.smallBytes
            && !context.hasMemory(RowDeletions.headroom(byteLimit: context.settings.waitingWriteBytes))
        var skippedCount = 0
        for consumer in receivers {
            turn.countReceivers(1, of: item.record)
            guard !consumer.reader.isBehind(in: name) else {
                skippedCount += 1
                continue
            }
            // A group that must pause falls behind in any case, so do not search its members.
            let isReadable: Bool = consumer.mustPause(turn) ? false : loader.mayLoad(topic, consumer, &turn)
            // An open consumer skips a message if it has no read permission. A group keeps the message, because a
            // member with read permission may join later.
            guard isReadable || !consumer.isOpen || consumer.key.isGroup else {
                skippedCount += 1
                continue
            }
            if consumer.reader.hasRead(message.offset, of: partition, in: name) { continue }
            guard admitMessage(in: name, to: consumer, &turn) else { continue }
            // Falling behind takes as much memory as the first delivery in a window.
            let lacksMemory = isTooLarge || (!context.allowsGrowth() && consumer.window.byteCount > 0)
            let isPostponed =
                lacksMemory || (!postponed.isEmpty && context.session(of: consumer).map(postponed.contains) == true)
            if !consumer.isOpen {
                consumer.reader.catchUp(in: name)
            } else if isReadable, !isPostponed, consumer.window.room > 0 {
                if let gap { loader.reportLive(gap, through: gap.to, in: name, to: consumer, &turn) }
                consumer.reader.advance(to: context.topics[topic].delivered, in: name)
                loader.append(item, to: consumer, &turn)
            } else {
                // The read of the log starts at this message, and reports it if it is lost.
                if let gap { loader.reportLive(gap, through: message.offset - 1, in: name, to: consumer, &turn) }
                consumer.reader.fallBehind(before: item, message, heads: context.topics[topic].heads)
                if isPostponed {
                    context.counters[.postponements] += 1
                    consumer.retry(after: Self.postponement, &turn)
                    continue
                }
            }
            serve(consumer, &turn)
        }
        if skippedCount == receivers.count, skippedCount >= context.settings.lag.costlyChecks {
            let conditions = ConsumerConditions(of: topic, consumers, context)
            context.topics.withoutLiveConsumers[name] = conditions
        }
        return (searchChecks + receivers.count - skippedCount, postponed)
    }

    /// Returns whether the node has memory for a consumer's position in a topic. If not, evicts the connection.
    ///
    /// Consumers with the same wildcard fill their tables at the same time, so thousands of tables can double at once.
    func admitMessage(in topic: TopicName, to consumer: Consumer, _ turn: inout Turn) -> Bool {
        guard !consumer.isOutOfMemory else { return false }
        let bytes = consumer.reader.bytesToGrow(for: topic)
        guard bytes > Self.tinyTableBytes, let connection = consumer.connection else { return true }
        if context.allowsGrowth(), bytes <= ConsumerLimits.smallBytes || context.hasMemory(bytes) { return true }
        consumer.isOutOfMemory = true
        context.evict(connection, &turn)
        return false
    }

    /// The sessions whose consumers must switch to the log.
    private func postponedSessions(
        of receivers: [Consumer], searchChecks: Int, _ item: Sequenced, _ topic: TopicIndex, _ lag: DeliveryLag
    ) -> Set<SessionIndex> {
        let definition = context.topics[topic].definition
        let (total, costly) = (searchChecks + receivers.count, context.settings.lag.costlyChecks)
        let postponement = lag.postponement(item.sequence, of: definition, checks: total)
        let knownUsers = lag.postponedUsers(in: definition)
        guard total >= costly, postponement != nil || !knownUsers.isEmpty else { return [] }
        var checks: [SessionIndex: Int] = [:]
        for consumer in receivers where !consumer.reader.isBehind(in: definition.name) {
            guard let sessionIndex = context.session(of: consumer),
                postponement != nil || knownUsers.contains(context.sessions[sessionIndex].principal.user),
                loader.mayRead(topic, consumer)
            else { continue }
            checks[sessionIndex] = consumer.subscriptions.matching(definition.name).count
        }
        let live = Array(checks.keys)
        let chosen = postponement?.select(from: live, in: context.sessions) { checks[$0] ?? 0 } ?? []
        // These users have proved costly in other topics of the same owner.
        let known = live.filter { knownUsers.contains(context.sessions[$0].principal.user) }
        let repeated = Postponement.users(withChecks: costly).select(from: known, in: context.sessions) {
            checks[$0] ?? 0
        }
        return Set(chosen + repeated)
    }

    /// Whether a consumer may keep a page from the log. Each consumer has its own copy of the messages in a page.
    private func hasMemory(for page: TopicPage, of consumer: Consumer) -> Bool {
        var bytes = page.messages.count * DeliveryWindow.deliveryBytes
        for item in page.messages { bytes += item.record.payloadCount }
        return context.hasMemory(bytes) || bytes + consumer.window.byteCount <= ConsumerLimits.smallBytes
    }

    func page(_ read: ReadID, _ result: Result<TopicPage, Refusal>, for id: ConsumerID, _ turn: inout Turn) {
        guard let consumer = consumers[id], let purpose = consumer.reader.readEnded(read) else { return }
        guard case .success(let page) = result, hasMemory(for: page, of: consumer) else {
            return consumer.retry(after: context.settings.groups.retryDelay, &turn)
        }
        switch purpose {
        case .backlog(let name):
            // While the log was being read, the consumer may have run out of room for more messages. If so, drop these
            // messages. They are read again later.
            guard consumer.window.room >= 0 else { break }
            for gap in page.gaps { loader.report(gap, in: name, to: consumer, &turn) }
            for item in page.messages { loader.append(item, to: consumer, &turn) }
            consumer.reader.advance(past: page, in: name)
        case .deliveries(let deliveries): loader.load(page, into: deliveries, consumer, &turn)
        }
        serve(consumer, &turn)
    }
}
