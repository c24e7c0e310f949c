import Model

extension Shard {
    /// Whether records are waiting for delivery. If so, the loop must call ``deliverStep(takingAtMost:at:into:)``
    /// without waiting for a wake-up.
    package var isBehind: Bool { backlog.isBehind }

    /// Whether the shard has taken records from the mailbox that it has not delivered yet.
    package var hasBacklog: Bool { !backlog.isEmpty }

    /// The local sequence number of the last record that was delivered.
    package var deliveredThrough: UInt64 { topics.deliveredThrough }

    /// Delivers one step of records, in the order of local sequence numbers. See ``DeliveryBacklog``.
    ///
    /// - Parameter count: how many records the shard may take from the mailbox at once.
    /// - Returns: whether there were any records.
    @discardableResult
    package func deliverStep(takingAtMost count: Int, at now: Now, into effects: inout [ShardEffect]) -> Bool {
        let hadBacklog = hasBacklog
        if !hadBacklog { backlog.fill(with: ledger.drainMailbox(atMost: count)) }
        guard hasBacklog else { return false }
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        deliverBacklog(upTo: backlog.receiversPerStep, &turn)
        // Records may have arrived since the backlog was filled. The loop gets no further wake-up for them.
        if hadBacklog, !hasBacklog { backlog.fill(with: ledger.drainMailbox(atMost: count)) }
        return true
    }

    /// Delivers the backlog and then `batch`, however long that takes. `batch` must be all that was in the mailbox.
    package func deliver(_ batch: [Sequenced], at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        deliverAll(through: batch, &turn)
    }

    /// Whether anybody on this loop waits for new messages.
    package var hasReceivers: Bool { topics.hasFollowers || inspectsAllMessages }

    /// Whether a queue group, a consumer or a trace may need a message even if its topic has no subscribers.
    private var inspectsAllMessages: Bool { !groups.isEmpty || consumers.hasFilters || monitoring.isTracing }

    /// Empties the mailbox, and delivers as many of its records as fit into this step. Does nothing if the shard is
    /// behind, because the loop then continues the delivery anyway. So the caller cannot rely on seeing a record.
    func deliverPending(_ turn: inout Turn) {
        if !isBehind { startDelivery(of: ledger.drainMailbox(), &turn) }
    }

    /// Delivers as many records as fit into this step. The shard must not be behind, and `batch` must be all that was
    /// in the mailbox.
    func startDelivery(of batch: [Sequenced], _ turn: inout Turn) {
        backlog.fill(with: (batch, false))
        deliverBacklog(upTo: backlog.receiversPerStep, &turn)
    }

    /// Delivers all waiting records. This can block the loop for seconds, so it is only for work that cannot wait.
    func deliverAll(_ turn: inout Turn) { deliverAll(through: ledger.drainMailbox(), &turn) }

    private func deliverAll(through batch: [Sequenced], _ turn: inout Turn) {
        deliverBacklog(upTo: .max, &turn)
        backlog.fill(with: (batch, false))
        deliverBacklog(upTo: .max, &turn)
    }

    /// Delivers the records of the backlog until the turn has served `receiverLimit` receivers.
    private func deliverBacklog(upTo receiverLimit: Int, _ turn: inout Turn) {
        let batch = backlog.records
        var touched: [TopicIndex] = []
        var next = backlog.start
        while next < batch.count, turn.servedReceivers < receiverLimit {
            let item = batch[next]
            next += 1
            guard item.sequence > topics.deliveredThrough else { continue }
            topics.deliveredThrough = item.sequence
            if let transition = item.transition { apply(transition, &turn) }
            guard let message = item.record.message, let topic = topics.indexWithoutCopying(of: message.topic),
                topics[topic].definition.generation == message.generation
            else { continue }
            deliver(item, message, topic, &turn)
            if topics[topic].isUnread {
                if next < batch.count, !inspectsAllMessages { next = topics.skipUnreadMessages(in: batch, from: next) }
            } else if topics[topic].hasSilent || topics[topic].hasSelective, touched.last != topic {
                touched.append(topic)
            }
        }
        for topic in touched where topics[ifKnown: topic] != nil {
            sendListCursor(topic, &turn)
            for connection in topics[topic].selective {
                guard let sessionIndex = sessions.index(of: connection), let feed = sessions[sessionIndex].feeds[topic],
                    feed.selectors == nil, case .selective(let seen, let after) = feed.stage
                else { continue }
                goLive(sessionIndex, topic, seen: seen, after: after, &turn)
            }
        }
        backlog.advance(to: next)
    }

    private func deliver(
        _ item: Sequenced, _ message: Message, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        let partition = item.record.partition(of: message)
        let head = topics[topic].delivered[partition]
        guard message.offset > head else { return }
        let item = topics[topic].isNumbered ? numbered(item, message, topic, &turn) : item
        if monitoring.isTracing { trace(item, message, topic, &turn) }
        let lost = item.isLost ? message.offset : message.offset - 1
        if message.row?.readers != nil { restrict(topic, &turn) }
        if message.row != nil, message.topic == .retained, !item.isSilent {
            retainedChanged(message, at: item.sequence)
        }
        if let session = message.excludedSession { unlist(session, from: topic, &turn) }
        if lost > head {
            let gap = Gap(partition: partition, from: head + 1, to: lost, reason: jumpReason(topic))
            skipMissingOffsets(gap, topic, &turn)
        }
        topics[topic].delivered.advance(partition, to: message.offset)
        topics[topic].lastSequence = item.sequence
        topics.appendToRecent(item, of: topic, within: settings)
        if !groups.isEmpty || topics[topic].holdsGroups { groups.offer(item, message, &topics, &turn) }
        if topics[topic].holdsConsumers { directory?.merge(item, &turn) }
        if consumers.hasFilters { offerToConsumers(item, message, topic, &turn) }
        if item.isLost { return }
        let deliveredBefore = counters[.delivered]
        defer {
            let isOwn = item.record.origin == location.origin
            counters.latencies.noteDelivery(of: item.record, isOwn: isOwn, to: counters[.delivered] - deliveredBefore)
        }
        if let list = topics[topic].list {
            if item.isSilent {
                topics[topic].silent.advance(partition, to: message.offset)
            } else {
                sendListCursor(topic, &turn)
                counters[.delivered] += UInt64(topics[topic].listedCount)
                turn.countReceivers(topics[topic].listedCount, of: message)
                turn.emit(.fanOut(list, item))
            }
        }
        guard topics[topic].hasSelective else { return }
        var selected = SelectedMessage(message)
        for connection in topics[topic].selective {
            turn.countReceivers(1, of: message)
            guard let sessionIndex = sessions.index(of: connection),
                case .selective(let seen, let after) = sessions[sessionIndex].feeds[topic]?.stage,
                item.sequence > after, message.offset > seen[partition]
            else { continue }
            deliverIfSelected(item, &selected, sessionIndex, topic, &turn)
        }
    }

    /// Takes a session off the topic's list of live receivers, because that session must not get the next message.
    /// Everyone on the list gets every message. The session rejoins the list at the end of the batch.
    private func unlist(_ name: String, from topic: TopicIndex, _ turn: inout Turn) {
        for sessionIndex in topics[topic].followers(where: { sessions[ifOpen: $0]?.name == name }) {
            guard case .listed = sessions[sessionIndex].feeds[topic]?.stage else { continue }
            sendListCursor(topic, &turn)
            move(sessionIndex, topic, to: .selective(seen: topics[topic].heads, after: 0), &turn)
        }
    }

    /// Delivers a message to one subscriber. The message is skipped in these cases:
    /// - It is hidden from all subscribers, for example because it is a duplicate.
    /// - The subscriber may not read it.
    /// - It does not match the subscriber's filters.
    func deliverIfSelected(
        _ item: Sequenced, _ selected: inout SelectedMessage, _ sessionIndex: SessionIndex, _ topic: TopicIndex,
        _ turn: inout Turn
    ) {
        let isExcluded = !item.isSnapshot && selected.message.excludedSession == sessions[sessionIndex].name
        let sight =
            item.isSilent || isExcluded
            ? .hidden : visibility(of: item, selected.message, sessionIndex, &selected.reportReaders)
        var item = item
        var isShown = false
        switch sight {
        case .hidden: break
        case .shown:
            isShown =
                selected.passes(sessions[sessionIndex].feeds[topic]!.selectors)
                && !(item.isSnapshot && selected.message.isRowEnd)
        case .ended:
            // No delete event is needed during a snapshot, because the subscriber has not received this row.
            guard !item.isSnapshot else { break }
            item = Self.ending(item, selected.message)
            var end = SelectedMessage(item.record.message!)
            isShown = end.passes(sessions[sessionIndex].feeds[topic]!.selectors)
        }
        guard isShown else {
            let partition = item.record.partition(of: selected.message)
            return skip(partition, selected.message.offset, sessionIndex, topic, &turn)
        }
        sendCursorNotice(sessionIndex, topic, &turn)
        counters[.delivered] += 1
        turn.emit(.notify(sessions[sessionIndex].connection, .event(item)))
    }

    /// Skips a message that a subscriber must not see. Schedules a cursor notice, so that the client learns its new
    /// cursor promptly.
    func skip(
        _ partition: Partition, _ offset: UInt64, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        sessions[sessionIndex].feeds[topic]!.unseen.advance(partition, to: offset)
        guard !sessions[sessionIndex].feeds[topic]!.isNoticeScheduled else { return }
        sessions[sessionIndex].feeds[topic]!.isNoticeScheduled = true
        let connection = sessions[sessionIndex].connection
        turn.schedule(.cursorNotice(connection, topic), at: turn.now.monotonic + settings.cursorNoticeDelay)
    }

    /// Sends a subscriber its new cursor after messages were skipped for it.
    func sendCursorNotice(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let unseen = sessions[sessionIndex].feeds[topic]?.unseen, !unseen.offsets.isEmpty,
            let name = topics[ifKnown: topic]?.name
        else { return }
        sessions[sessionIndex].feeds[topic]!.unseen = Cursor()
        turn.emit(.notify(sessions[sessionIndex].connection, .cursor(name, unseen)))
    }

    /// Called when it is time to tell a subscriber its new cursor, after messages were skipped for it.
    func noticeIsDue(
        _ connection: ConnectionID, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        guard let sessionIndex = sessions.index(of: connection), sessions[sessionIndex].feeds[topic] != nil else {
            return
        }
        sessions[sessionIndex].feeds[topic]!.isNoticeScheduled = false
        if sessions[sessionIndex].isCongested, !sessions[sessionIndex].feeds[topic]!.unseen.offsets.isEmpty {
            // The connection is congested, so try again later. If a page of messages is sent before then, the notice
            // goes out with that page.
            sessions[sessionIndex].feeds[topic]!.isNoticeScheduled = true
            turn.schedule(.cursorNotice(connection, topic), at: turn.now.monotonic + settings.cursorNoticeDelay)
            return
        }
        sendCursorNotice(sessionIndex, topic, &turn)
    }

    /// Handles offsets that are missing from a topic's live stream, normally by reporting a gap. For a table, no gap is
    /// reported. There, the missing offsets belong to old row versions that were replaced before they reached this
    /// node.
    private func skipMissingOffsets(_ gap: Gap, _ topic: TopicIndex, _ turn: inout Turn) {
        guard liveGapReason(topic) == nil else { return reportLiveGap(gap, topic, &turn) }
        if topics[topic].list != nil { topics[topic].silent.advance(gap.partition, to: gap.to) }
        for connection in topics[topic].selective {
            guard let sessionIndex = sessions.index(of: connection),
                case .selective(let seen, _) = sessions[sessionIndex].feeds[topic]?.stage, gap.to > seen[gap.partition]
            else { continue }
            skip(gap.partition, gap.to, sessionIndex, topic, &turn)
        }
    }

    /// The reason to report when offsets are missing from a topic's live messages. Returns nil for a table: there, the
    /// missing offsets are only old row versions, which need no report.
    func liveGapReason(_ topic: TopicIndex) -> Gap.Reason? {
        topics[topic].definition.kind == .table ? nil : jumpReason(topic)
    }

    /// Reports a gap to all live subscribers.
    private func reportLiveGap(_ gap: Gap, _ topic: TopicIndex, _ turn: inout Turn) {
        let name = topics[topic].name
        if let list = topics[topic].list {
            sendListCursor(topic, &turn)
            counters[.gaps] += 1
            turn.emit(.fanOutGap(list, name, gap))
        }
        for connection in topics[topic].selective {
            guard let sessionIndex = sessions.index(of: connection),
                case .selective(let seen, _) = sessions[sessionIndex].feeds[topic]?.stage, gap.to > seen[gap.partition]
            else { continue }
            let from = max(gap.from, seen[gap.partition] + 1)
            sendCursorNotice(sessionIndex, topic, &turn)
            counters[.gaps] += 1
            let rest = Gap(partition: gap.partition, from: from, to: gap.to, reason: gap.reason)
            turn.emit(.notify(connection, .gap(name, rest)))
        }
    }

    /// Returns why offsets are missing from the live stream. For a memory topic, the reason is `overrun`: the ring
    /// buffer was overwritten. For other topics, it is `lost`: no node has the messages.
    func jumpReason(_ topic: TopicIndex) -> Gap.Reason {
        topics[topic].definition.durability == .memory ? .overrun : .lost
    }

    /// Sends a cursor notice to the topic's live receivers. The notice moves their cursors past messages that were not
    /// delivered, such as duplicates.
    func sendListCursor(_ topic: TopicIndex, _ turn: inout Turn) {
        guard topics[topic].hasSilent else { return }
        let silent = topics[topic].silent
        topics[topic].silent = Cursor()
        guard let list = topics[topic].list else { return }
        turn.emit(.fanOutCursor(list, topics[topic].name, silent))
    }
}
