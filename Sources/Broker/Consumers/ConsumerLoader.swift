import Model

/// Puts messages into a consumer's window, and reads them from the log if the consumer is behind.
final class ConsumerLoader {
    private let context: ShardContext
    private let consumers: Consumers
    private let authorizer: Authorizer
    private let saver: ConsumerSaver

    init(context: ShardContext, consumers: Consumers, authorizer: Authorizer, saver: ConsumerSaver) {
        self.context = context
        self.consumers = consumers
        self.authorizer = authorizer
        self.saver = saver
    }

    /// Whether the consumer's client may read a topic. False for a group's dispatcher, which has no client.
    func mayRead(_ topic: TopicIndex, _ consumer: Consumer) -> Bool {
        guard let sessionIndex = context.session(of: consumer) else { return false }
        return authorizer.readRefusal(sessionIndex, topic) == nil
    }

    /// Whether a consumer of any kind may load a topic's messages. A group's dispatcher may if at least one member of
    /// the group has permission to consume from the topic.
    func mayLoad(_ topic: TopicIndex, _ consumer: Consumer, _ turn: inout Turn) -> Bool {
        guard consumer.connection == nil else { return mayRead(topic, consumer) }
        return consumers.groups[consumer.key]?.hasMember(where: authorizer.mayShare(topic), &turn) ?? false
    }

    func append(_ item: Sequenced, to consumer: Consumer, _ turn: inout Turn) {
        consumer.count(&turn)
        consumer.saves?.value.noteProgress(&turn)
        guard !item.isSilent, let item = visibleForm(of: item, to: consumer), let message = item.record.message else {
            return
        }
        let matches = consumer.subscriptions(for: message)
        guard !matches.isEmpty else { return }
        let guarantee = consumer.guarantee(of: message, for: matches)
        let wasMissed = item.sequence <= consumer.reader.openedAfter
        if wasMissed, guarantee == .unacknowledged, !consumer.queuesUnacknowledged { return }
        consumer.window.append(PendingDelivery(item, message, guarantee, for: matches))
    }

    /// Returns a message as the consumer may see it now; nil if it is hidden. A row that the consumer has lost access
    /// to becomes a delete event.
    func visibleForm(of item: Sequenced, to consumer: Consumer) -> Sequenced? {
        // Never give table rows to a group, because groups do not check per-row permissions. Rows can appear even in a
        // stream, if two nodes concurrently created a stream and a table with the same name.
        if consumer.key.isGroup, item.record.message?.row != nil { return nil }
        guard let sessionIndex = context.session(of: consumer), let message = item.record.message else { return item }
        switch authorizer.visibility(of: item, message, sessionIndex) {
        case .shown: return item
        case .ended: return Authorizer.ending(item, message)
        case .hidden: return nil
        }
    }

    // MARK: The log

    /// Reads more of a consumer's backlog, from the next topic in which the consumer is behind.
    ///
    /// - Returns: true if the caller can call this method again at once; false if the consumer must wait.
    func readBacklog(of consumer: Consumer, _ turn: inout Turn) -> Bool {
        consumer.reader.unparkDue()
        guard let name = consumer.reader.nextTopic, !consumer.reader.isReading,
            consumer.window.room >= ConsumerLimits.readAhead / 2
        else { return false }
        guard let topic = context.topics.index(of: name) else {
            consumer.reader.forget(name, &context.topics)
            return true
        }
        guard mayLoad(topic, consumer, &turn) else {
            if consumer.key.isGroup {
                consumer.reader.park(name)
            } else {
                consumer.reader.endBacklog(of: name, &context.topics)
            }
            return true
        }
        if postponeBacklog(topic, of: consumer, &turn) { return true }
        guard context.allowsGrowth() else {
            consumer.retry(after: context.settings.groups.retryDelay, &turn)
            return false
        }
        // The consumer may have moved here from another node. It may have read messages there that have not reached
        // this node yet. Wait for those messages, because this node needs them to recognize duplicates.
        if consumer.subscriptions.hasExactlyOnce, let cursor = consumer.reader.cursors[name],
            cursor.offsets.contains(where: { isOnItsWay($1, of: $0, in: name, consumer, at: turn.now) })
        {
            // Other topics go on meanwhile.
            consumer.reader.park(name)
            let delay = ConsumerLimits.replicationPoll(topics: consumer.reader.parkedCount)
            turn.schedule(.consumer(consumer.id, .poll), at: turn.now.monotonic + delay)
            return true
        }
        guard let rest = consumer.reader.joinLive(topic, &context.topics) else {
            read(topic, consumer.reader.nextPage(of: topic, &context.topics), for: .backlog(name), consumer, &turn)
            return false
        }
        for item in rest { append(item, to: consumer, &turn) }
        return true
    }

    /// Starts to load the message for a pending delivery from the log. This is needed after the delivery was restored
    /// from storage, or its message was unloaded to save memory.
    ///
    /// - Returns: false if the caller must drop the delivery, because this node lacks the topic or the message.
    func loadMessage(of delivery: PendingDelivery, _ consumer: Consumer, _ turn: inout Turn) -> Bool {
        guard !consumer.reader.isReading else { return true }
        let (name, partition) = (delivery.topic, delivery.partition)
        if mustAwaitReplication(of: delivery, consumer, at: turn.now) {
            consumer.retry(after: ConsumerLimits.replicationPoll, &turn)
            return true
        }
        if isMissing(delivery.offset, of: partition, in: name) {
            stopWaiting(for: delivery, of: consumer, &turn)
            return false
        }
        guard let topic = context.topics.index(of: name),
            context.topics[topic].definition.generation == partition.generation
        else { return false }
        let before = Cursor([partition: max(1, delivery.offset) - 1])
        let mode = TopicRead.Mode.following(cursor: before, after: 0, through: context.topics.deliveredThrough)
        let limit = delivery.wasUnloaded ? ConsumerLimits.reloadedMessages : ConsumerLimits.readAhead
        let wanted: [PendingDelivery] = consumer.window.unloaded(like: delivery)
        let arrived: [PendingDelivery] = wanted.filter { !isMissing($0.offset, of: partition, in: name) }
        read(topic, mode, for: .deliveries(arrived), limit: limit, consumer, &turn)
        return true
    }

    /// Whether a delivery cannot be loaded yet, because a message for the same read has not been replicated.
    func mustAwaitReplication(of delivery: PendingDelivery, _ consumer: Consumer, at now: Now) -> Bool {
        guard !consumer.reader.isReading, now.monotonic < consumer.reader.waitsUntil else { return false }
        // Try the cheap check first, because a group repeats this for each waiting topic.
        if isOnItsWay(delivery.offset, of: delivery.partition, in: delivery.topic, consumer, at: now) { return true }
        let last: UInt64 = consumer.window.unloaded(like: delivery).map(\.offset).max() ?? 0
        return isOnItsWay(last, of: delivery.partition, in: delivery.topic, consumer, at: now)
    }

    /// Reports a missing message as lost, but lets the consumer read it if it still arrives.
    ///
    /// This node cannot tell whether it is far behind or the message is gone: peers do not send the offsets of expired
    /// messages and replaced rows. So waiting without a limit could block the consumer forever.
    private func stopWaiting(for delivery: PendingDelivery, of consumer: Consumer, _ turn: inout Turn) {
        reportLoss(of: delivery, to: consumer, &turn)
        if canReadAgain(delivery, consumer) { consumer.reader.markUnread(from: delivery) }
    }

    /// Call this before dropping a delivery. If the consumer may not read the topic, it gets the message again when
    /// access is granted (see ``hasSkippedMessages(of:_:at:)``). Where that is impossible, it gets a gap now.
    func keepPositionIfDenied(_ delivery: PendingDelivery, of consumer: Consumer, _ turn: inout Turn) {
        guard consumer.isDurable, !consumer.key.isGroup, delivery.assignment == nil, delivery.tag.isEmpty,
            delivery.guarantee != .unacknowledged, let topic = context.topics.index(of: delivery.topic),
            !mayRead(topic, consumer)
        else { return }
        guard canReadAgain(delivery, consumer) else { return reportLoss(of: delivery, to: consumer, &turn) }
        consumer.reader.markUnread(from: delivery)
    }

    /// Whether a consumer has skipped messages of a topic that it may now read, and should get them.
    ///
    /// A consumer skips a topic that it may not read. But this node may only have missed that access was granted, so
    /// the consumer keeps its position. If a wildcard has no position, the topic's messages may be older than the
    /// subscription. The consumer then reads them only if it has just resumed, as it would have with a timely grant.
    func hasSkippedMessages(of topic: TopicIndex, _ consumer: Consumer, at now: MonotonicTime) -> Bool {
        guard consumer.isDurable, !consumer.key.isGroup else { return false }
        let name = context.topics[topic].name
        let cursor: Cursor? = consumer.reader.cursors[name]
        guard !context.topics[topic].isCovered(by: cursor ?? Cursor()), mayRead(topic, consumer) else { return false }
        let hasJustResumed: Bool = !consumer.earlierSessions.isEmpty && now < consumer.reader.waitsUntil
        for match in consumer.subscriptions.matching(name) where !consumer.subscriptions.isStarting(match.id) {
            if cursor != nil || hasJustResumed || match.id.filter.exact != nil { return true }
        }
        return false
    }

    private func reportLoss(of delivery: PendingDelivery, to consumer: Consumer, _ turn: inout Turn) {
        let (name, partition) = (delivery.topic, delivery.partition)
        if let topic = context.topics[name]?.definition, topic.kind == .stream, topic.generation == partition.generation
        {
            let gap = Gap(partition: partition, from: delivery.offset, to: delivery.offset, reason: .lost)
            report(gap, in: name, to: consumer, &turn)
        }
    }

    /// A message that is read again gets a new number, so an exactly-once client could not recognize the duplicate.
    private func canReadAgain(_ delivery: PendingDelivery, _ consumer: Consumer) -> Bool {
        let matches = consumer.subscriptions.matching(delivery.topic)
        return delivery.tag.isEmpty && !matches.contains { $0.guarantee == .exactlyOnce }
    }

    /// Whether a message has not been replicated to this node. False for memory topics and deleted topics.
    private func isMissing(_ offset: UInt64, of partition: Partition, in name: TopicName) -> Bool {
        guard partition.generation > context.deletedGeneration(of: name) else { return false }
        guard let state = context.topics[name] else { return true }
        return state.delivered[partition] < offset && state.definition.durability != .memory
    }

    /// Whether a resumed consumer should wait for a message that has not been replicated to this node yet.
    private func isOnItsWay(
        _ offset: UInt64, of partition: Partition, in name: TopicName, _ consumer: Consumer, at now: Now
    ) -> Bool {
        guard now.monotonic < consumer.reader.waitsUntil, isMissing(offset, of: partition, in: name) else {
            return false
        }
        return !context.holdsCompleteRuns(of: Cursor([partition: Cursor.completeOffset]))
    }

    private func read(
        _ topic: TopicIndex, _ mode: TopicRead.Mode, for purpose: ConsumerReader.Purpose,
        limit: Int = ConsumerLimits.readAhead, _ consumer: Consumer, _ turn: inout Turn
    ) {
        let id = turn.newRead(for: .consumer(consumer.id))
        consumer.reader.readStarted(id, for: purpose)
        context.counters[.pages] += 1
        let partition: Partition? = if case .deliveries(let wanted) = purpose { wanted.first?.partition } else { nil }
        let read = TopicRead(
            topic: context.topics[topic].name, generation: context.topics[topic].definition.generation, mode: mode,
            messageLimit: limit, byteLimit: context.settings.reads.pageBytes, partition: partition)
        turn.emit(.read(id, read))
    }

    func load(_ page: TopicPage, into deliveries: [PendingDelivery], _ consumer: Consumer, _ turn: inout Turn) {
        let messages = Dictionary(page.messages.map { ($0.record.message?.offset, $0) }) { first, _ in first }
        for delivery in deliveries where !page.more || delivery.offset <= page.cursor[delivery.partition] {
            let found = messages[delivery.offset]
            guard consumer.window.contains(delivery.id) else { continue }
            if let item = found.flatMap({ visibleForm(of: $0, to: consumer) }), let message = item.record.message {
                let matches = delivery.tag.isEmpty ? consumer.subscriptions(for: message) : []
                consumer.window.load(item, for: matches, into: delivery.id.number)
                continue
            }
            if found == nil, let state = context.topics[delivery.topic], state.definition.kind == .stream {
                let reason: Gap.Reason = state.delivered[delivery.partition] < delivery.offset ? .lost : .expired
                let gap = Gap(partition: delivery.partition, from: delivery.offset, to: delivery.offset, reason: reason)
                report(gap, in: delivery.topic, to: consumer, &turn)
            }
            saver.drop(delivery, of: consumer, &turn)
        }
    }

    func report(_ gap: Gap, in topic: TopicName, to consumer: Consumer, _ turn: inout Turn) {
        context.counters[.gaps] += 1
        consumer.notify(.gap(topic, gap), &turn)
    }

    /// Reports the part of a gap in the live stream that a consumer has not read, up to the offset `last`.
    ///
    /// Reports nothing until the other nodes have confirmed a matching subscription. An earlier gap covers only
    /// messages that were published before those nodes began to forward the memory topic.
    func reportLive(_ gap: Gap, through last: UInt64, in topic: TopicName, to consumer: Consumer, _ turn: inout Turn) {
        let read: UInt64 = max(gap.from - 1, consumer.reader.cursors[topic]?[gap.partition] ?? 0)
        guard read < last, !consumer.key.isGroup else { return }
        let matches = consumer.subscriptions.matching(topic)
        guard matches.contains(where: { consumer.subscriptions.isConfirmed($0.id.filter) }) else { return }
        let unread = Gap(partition: gap.partition, from: read + 1, to: last, reason: gap.reason)
        report(unread, in: topic, to: consumer, &turn)
    }

    /// Whether this topic would block a group that consumes several topics. That happens when some members of the group
    /// are ready for a message, but none of those members is allowed to consume this topic.
    func blocksOthers(_ topic: TopicIndex, of dispatcher: Consumer, _ turn: inout Turn) -> Bool {
        guard dispatcher.key.isWildcardGroup, hasFreeMember(in: dispatcher, where: { _ in true }, &turn) else {
            return false
        }
        return !hasFreeMember(in: dispatcher, where: authorizer.mayShare(topic), &turn)
    }

    func hasFreeMember(in dispatcher: Consumer, where isAllowed: (Principal) -> Bool, _ turn: inout Turn) -> Bool {
        let name: String? = consumers.groups[dispatcher.key]?.freeMember(
            avoiding: context.peers.unreachable.nodes,
            where: { dispatcher.window.hasRoom(for: $0.user) && isAllowed($0) }, &turn)
        return name != nil
    }

    /// Postpones reading a topic's backlog if the group cannot dispatch the topic's messages at the moment. Returns
    /// whether it postponed the topic.
    private func postponeBacklog(_ topic: TopicIndex, of dispatcher: Consumer, _ turn: inout Turn) -> Bool {
        let name = context.topics[topic].name
        let hasSetAside = dispatcher.window.hasSetAside(name)
        guard hasSetAside || blocksOthers(topic, of: dispatcher, &turn) else { return false }
        // A polled topic may be waiting for replication. A free member would then resume it again and again.
        if !hasSetAside || consumers.groups[dispatcher.key]?.isPolled(name) != true {
            wait(name, for: authorizer.mayShare(topic), in: dispatcher, &turn)
        }
        dispatcher.reader.park(name)
        return true
    }

    func wait(_ topic: TopicName, for isAllowed: (Principal) -> Bool, in dispatcher: Consumer, _ turn: inout Turn) {
        guard consumers.groups[dispatcher.key]?.wait(topic, for: isAllowed, &turn) == true else { return }
        poll(topic, in: dispatcher, &turn)
    }

    /// Makes a group try a postponed topic again after a delay.
    func poll(_ topic: TopicName, in dispatcher: Consumer, _ turn: inout Turn) {
        guard consumers.groups[dispatcher.key]?.poll(topic) == true else { return }
        turn.schedule(.consumer(dispatcher.id, .poll), at: turn.now.monotonic + context.settings.groups.retryDelay)
    }
}
