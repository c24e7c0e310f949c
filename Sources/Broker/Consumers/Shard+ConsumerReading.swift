import Model

// How messages get into a consumer's window: from the live stream, or from the log.

extension Shard {
    /// Offers the latest message of a topic to the consumers that read it.
    func offerToConsumers(_ item: Sequenced, _ message: Message, _ topic: TopicIndex, _ turn: inout Turn) {
        let (name, partition) = (message.topic, item.record.partition(of: message))
        for consumer in consumers.receivers(ofMessageIn: name) {
            turn.countReceivers(1, of: message)
            guard !consumer.reader.isBehind(in: name), !consumer.reader.hasRead(message.offset, of: partition, in: name)
            else { continue }
            let isReadable = mayRead(topic, consumer)
            if !consumer.isOpen {
                consumer.reader.catchUp(in: name)
            } else if isReadable, consumer.window.room > 0, !consumer.mustPause(turn) {
                consumer.reader.advance(to: topics[topic].delivered, in: name)
                append(item, to: consumer, &turn)
            } else if isReadable || consumer.key.isGroup {
                consumer.reader.fallBehind(before: item, message, heads: topics[topic].heads)
            }
            serve(consumer, &turn)
        }
    }

    /// Updates the consumers of a topic that was created or changed.
    func updateConsumers(of topic: TopicIndex, isNew: Bool, _ turn: inout Turn) {
        let name = topics[topic].name
        // Messages can arrive before the record that creates their topic.
        let hasBacklog = isNew && !topics[topic].delivered.isEmpty
        if hasBacklog, name == .consumers { directory?.load(topics, &turn) }
        for consumer in consumers.reading(name) {
            for match in consumer.subscriptions.matching(name) {
                turn.countUpdates(1)
                holdInterest(in: match.id.filter, for: consumer, &turn)
            }
            if hasBacklog || (isNew && consumer.reader.cursors[name] != nil) { consumer.reader.catchUp(in: name) }
            if !isNew { consumer.resumePostponed() }
            serve(consumer, &turn)
        }
    }

    func removeConsumers(ofDeleted name: TopicName, _ turn: inout Turn) {
        if name == .consumers { directory?.tableDeleted() }
        for consumer in consumers.reading(name) {
            turn.countUpdates(1)
            consumer.window.requeueSetAside(of: name)
            consumers.groups[consumer.key]?.stopWaiting(name)
            consumer.reader.forget(name, &topics)
        }
    }

    /// Whether the consumer's session may read a topic. A group's dispatcher has no session: it may read the topic if
    /// at least one member may consume it.
    func mayRead(_ topic: TopicIndex, _ consumer: Consumer) -> Bool {
        if let sessionIndex = session(of: consumer) { return readRefusal(sessionIndex, topic) == nil }
        return consumers.groups[consumer.key]?.hasMember(where: mayShare(topic)) ?? false
    }

    private func append(_ item: Sequenced, to consumer: Consumer, _ turn: inout Turn) {
        consumer.count(&turn)
        consumer.saves.noteProgress(&turn)
        guard !item.isSilent, let item = visibleForm(of: item, to: consumer), let message = item.record.message else {
            return
        }
        let matches = consumer.subscriptions(for: message)
        guard !matches.isEmpty else { return }
        let guarantee = consumer.guarantee(of: message, for: matches)
        let wasMissed = item.sequence <= consumer.reader.openedAfter
        if wasMissed, guarantee == .unacknowledged, !consumer.options.queuesUnacknowledged { return }
        consumer.window.append(PendingDelivery(item, message, guarantee, for: matches))
    }

    private func visibleForm(of item: Sequenced, to consumer: Consumer) -> Sequenced? {
        // Groups skip table rows, because they do not check who may read a row. Even a stream can contain rows, if
        // another node created a table with the same name at the same time.
        if consumer.key.isGroup, item.record.message?.row != nil { return nil }
        guard let sessionIndex = session(of: consumer), let message = item.record.message else { return item }
        switch visibility(of: item, message, sessionIndex) {
        case .shown: return item
        case .ended: return Self.ending(item, message)
        case .hidden: return nil
        }
    }

    // MARK: The log

    /// Picks the next topic in which a consumer is behind, and continues to read that topic's backlog. Returns whether
    /// the caller can move on to another topic at once.
    func readBacklog(of consumer: Consumer, _ turn: inout Turn) -> Bool {
        guard let name = consumer.reader.nextTopic, !consumer.reader.isReading,
            consumer.window.room >= ConsumerLimits.readAhead / 2
        else { return false }
        guard let topic = topics.index(of: name) else {
            consumer.reader.forget(name, &topics)
            return true
        }
        guard mayRead(topic, consumer) else {
            if consumer.key.isGroup {
                consumer.reader.park(name)
            } else {
                consumer.reader.endBacklog(of: name, &topics)
            }
            return true
        }
        if postponeBacklog(topic, of: consumer, &turn) { return true }
        // A publisher may have published the same message twice, and the consumer may have read the original while it
        // was on another node. This node can recognize the duplicate only if it also has the original. So wait until
        // the messages that the consumer has already read have been replicated to this node.
        if consumer.subscriptions.hasExactlyOnce, let cursor = consumer.reader.cursors[name],
            cursor.offsets.contains(where: { isOnItsWay($1, of: $0, in: name, consumer, at: turn.now) })
        {
            retry(consumer, after: ConsumerLimits.replicationPoll, &turn)
            return false
        }
        guard let rest = consumer.reader.joinLive(topic, &topics) else {
            read(topic, consumer.reader.nextPage(of: topic, &topics), for: .backlog(name), consumer, &turn)
            return false
        }
        for item in rest { append(item, to: consumer, &turn) }
        return true
    }

    /// Starts to read a delivery's message from the log. A delivery lacks its message if it was restored from a saved
    /// record, or if the message was unloaded to save memory. Returns false if the message no longer exists.
    func loadMessage(of delivery: PendingDelivery, _ consumer: Consumer, _ turn: inout Turn) -> Bool {
        guard !consumer.reader.isReading else { return true }
        let (name, partition) = (delivery.topic, delivery.partition)
        let wanted = consumer.window.unloaded(like: delivery)
        if isOnItsWay(wanted.map(\.offset).max() ?? 0, of: partition, in: name, consumer, at: turn.now) {
            retry(consumer, after: ConsumerLimits.replicationPoll, &turn)
            return true
        }
        guard let topic = topics.index(of: name), topics[topic].definition.generation == partition.generation else {
            return false
        }
        let before = Cursor([partition: max(1, delivery.offset) - 1])
        let mode = TopicRead.Mode.following(cursor: before, after: 0, through: topics.deliveredThrough)
        let limit = delivery.wasUnloaded ? ConsumerLimits.reloadedMessages : ConsumerLimits.readAhead
        read(topic, mode, for: .deliveries(wanted), limit: limit, consumer, &turn)
        return true
    }

    /// Whether a resumed consumer should wait for a message that has not been replicated to this node yet.
    private func isOnItsWay(
        _ offset: UInt64, of partition: Partition, in name: TopicName, _ consumer: Consumer, at now: Now
    ) -> Bool {
        guard now.monotonic < consumer.reader.waitsUntil, partition.generation > deletedGeneration(of: name) else {
            return false
        }
        if let state = topics[name], state.delivered[partition] >= offset || state.definition.durability == .memory {
            return false
        }
        return !holdsCompleteRuns(of: Cursor([partition: Cursor.completeOffset]))
    }

    private func read(
        _ topic: TopicIndex, _ mode: TopicRead.Mode, for purpose: ConsumerReader.Purpose,
        limit: Int = ConsumerLimits.readAhead, _ consumer: Consumer, _ turn: inout Turn
    ) {
        let id = turn.newRead(for: .consumer(consumer.id))
        consumer.reader.readStarted(id, for: purpose)
        counters[.pages] += 1
        let partition: Partition? = if case .deliveries(let wanted) = purpose { wanted.first?.partition } else { nil }
        let read = TopicRead(
            topic: topics[topic].name, generation: topics[topic].definition.generation, mode: mode,
            messageLimit: limit, byteLimit: settings.pageBytes, partition: partition)
        turn.emit(.read(id, read))
    }

    func page(_ read: ReadID, _ result: Result<TopicPage, Refusal>, for id: ConsumerID, _ turn: inout Turn) {
        guard let consumer = consumers[id], let purpose = consumer.reader.readEnded(read) else { return }
        guard case .success(let page) = result else { return retry(consumer, after: settings.groupRetry, &turn) }
        switch purpose {
        case .backlog(let name):
            // If the window has filled up in the meantime, the page is read again later.
            guard consumer.window.room >= 0 else { break }
            for gap in page.gaps { report(gap, in: name, to: consumer, &turn) }
            for item in page.messages { append(item, to: consumer, &turn) }
            consumer.reader.advance(past: page, in: name)
        case .deliveries(let deliveries): load(page, into: deliveries, consumer, &turn)
        }
        serve(consumer, &turn)
    }

    private func load(
        _ page: TopicPage, into deliveries: [PendingDelivery], _ consumer: Consumer, _ turn: inout Turn
    ) {
        let messages = Dictionary(page.messages.map { ($0.record.message?.offset, $0) }) { first, _ in first }
        for delivery in deliveries where !page.more || delivery.offset <= page.cursor[delivery.partition] {
            let found = messages[delivery.offset]
            guard consumer.window.contains(delivery.id) else { continue }
            if let item = found.flatMap({ visibleForm(of: $0, to: consumer) }), let message = item.record.message {
                let matches = delivery.tag.isEmpty ? consumer.subscriptions(for: message) : []
                consumer.window.load(item, for: matches, into: delivery.id.number)
                continue
            }
            if found == nil, let state = topics[delivery.topic], state.definition.kind == .stream {
                let reason: Gap.Reason = state.delivered[delivery.partition] < delivery.offset ? .lost : .expired
                let gap = Gap(partition: delivery.partition, from: delivery.offset, to: delivery.offset, reason: reason)
                report(gap, in: delivery.topic, to: consumer, &turn)
            }
            drop(delivery, of: consumer, &turn)
        }
    }

    private func report(_ gap: Gap, in topic: TopicName, to consumer: Consumer, _ turn: inout Turn) {
        counters[.gaps] += 1
        notify(consumer, .gap(topic, gap), &turn)
    }
}
