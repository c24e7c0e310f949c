import Model

extension Shard {
    /// Delivers the records from the loop's mailbox, in the order of local sequence numbers.
    package mutating func deliver(_ batch: [Sequenced], at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        deliver(batch, &turn)
    }

    mutating func deliver(_ batch: [Sequenced], _ turn: inout Turn) {
        var touched: [TopicIndex] = []
        for item in batch where item.sequence > topics.deliveredThrough {
            topics.deliveredThrough = item.sequence
            if let transition = item.transition { apply(transition, &turn) }
            guard let message = item.record.message, let topic = topics.index(of: message.topic),
                topics[topic].definition.generation == message.generation
            else { continue }
            deliver(item, message, topic, &turn)
            if touched.last != topic { touched.append(topic) }
        }
        for topic in touched where topics[ifKnown: topic] != nil {
            tellSilent(topic, &turn)
            for connection in topics[topic].selective {
                guard let slot = sessions.index(of: connection), let following = sessions[slot].followings[topic],
                    following.selectors == nil, case .selective(let seen, let after) = following.stage
                else { continue }
                goLive(slot, topic, seen: seen, after: after, &turn)
            }
        }
    }

    private mutating func deliver(
        _ item: Sequenced, _ message: Message, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        let partition = item.record.partition(of: message)
        let head = topics[topic].heads[partition]
        guard message.offset > head else { return }
        if tracing.isWatching { trace(item, message, topic, &turn) }
        let lost = item.isLost ? message.offset : message.offset - 1
        if message.row?.readers != nil { restrict(topic, &turn) }
        if lost > head {
            let gap = Gap(partition: partition, from: head + 1, to: lost, reason: jumpReason(topic))
            passOnJump(gap, topic, &turn)
        }
        topics[topic].heads.advance(partition, to: message.offset)
        topics[topic].lastSequence = item.sequence
        topics[topic].recent.append(item, within: settings)
        if !groups.isEmpty || topics[topic].holdsGroups { groups.offer(item, message, &topics, &turn) }
        if item.isLost { return }
        let deliveredBefore = counters.delivered
        defer {
            let isOwn = item.record.origin == place.origin
            counters.latencies.noteDelivery(of: item.record, isOwn: isOwn, to: counters.delivered - deliveredBefore)
        }
        if let list = topics[topic].list {
            if item.isSilent {
                topics[topic].silent.advance(partition, to: message.offset)
            } else {
                tellSilent(topic, &turn)
                counters.delivered += UInt64(topics[topic].listedCount)
                turn.emit(.fanOut(list, item))
            }
        }
        guard !topics[topic].selective.isEmpty else { return }
        var selected = SelectedMessage(message)
        for connection in topics[topic].selective {
            guard let slot = sessions.index(of: connection),
                case .selective(let seen, let after) = sessions[slot].followings[topic]?.stage,
                item.sequence > after, message.offset > seen[partition]
            else { continue }
            show(item, &selected, slot, topic, &turn)
        }
    }

    /// Delivers a message to one subscriber, unless the message is silent, the subscriber may not read it, or its
    /// filters do not match.
    mutating func show(
        _ item: Sequenced, _ selected: inout SelectedMessage, _ slot: SessionIndex, _ topic: TopicIndex,
        _ turn: inout Turn
    ) {
        let sight = item.isSilent ? .hidden : sight(of: item, selected.message, slot)
        var item = item
        var isShown = false
        switch sight {
        case .hidden: break
        case .shown:
            isShown =
                selected.passes(sessions[slot].followings[topic]!.selectors)
                && !(item.isSnapshot && selected.message.isRowEnd)
        case .ended:
            // A subscriber that starts with the current rows does not have this row, so it needs no delete event.
            guard !item.isSnapshot else { break }
            item = Self.ending(item, selected.message)
            var end = SelectedMessage(item.record.message!)
            isShown = end.passes(sessions[slot].followings[topic]!.selectors)
        }
        guard isShown else {
            let partition = item.record.partition(of: selected.message)
            return passOver(partition, selected.message.offset, slot, topic, &turn)
        }
        tellUnseen(slot, topic, &turn)
        counters.delivered += 1
        turn.emit(.notify(sessions[slot].connection, .event(item)))
    }

    /// Skips a message that a subscriber must not see. Schedules a cursor notice, so that the client learns its new
    /// position in time.
    mutating func passOver(
        _ partition: Partition, _ offset: UInt64, _ slot: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        sessions[slot].followings[topic]!.unseen.advance(partition, to: offset)
        guard !sessions[slot].followings[topic]!.isNoticeScheduled else { return }
        sessions[slot].followings[topic]!.isNoticeScheduled = true
        let connection = sessions[slot].connection
        turn.schedule(.cursorNotice(connection, topic), at: turn.now.monotonic + settings.cursorNoticeDelay)
    }

    /// Tells a subscriber its new position after messages that it was not shown.
    mutating func tellUnseen(_ slot: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let unseen = sessions[slot].followings[topic]?.unseen, !unseen.offsets.isEmpty,
            let name = topics[ifKnown: topic]?.name
        else { return }
        sessions[slot].followings[topic]!.unseen = Cursor()
        turn.emit(.notify(sessions[slot].connection, .cursor(name, unseen)))
    }

    /// Called when a subscriber has waited for a cursor notice for the maximum time.
    mutating func noticeIsDue(
        _ connection: ConnectionID, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        guard let slot = sessions.index(of: connection), sessions[slot].followings[topic] != nil else { return }
        sessions[slot].followings[topic]!.isNoticeScheduled = false
        if sessions[slot].isCongested, !sessions[slot].followings[topic]!.unseen.offsets.isEmpty {
            // The connection has no room for the notice now. It receives the notice with its next page, or when this
            // deadline expires again.
            sessions[slot].followings[topic]!.isNoticeScheduled = true
            turn.schedule(.cursorNotice(connection, topic), at: turn.now.monotonic + settings.cursorNoticeDelay)
            return
        }
        tellUnseen(slot, topic, &turn)
    }

    /// Handles offsets that are missing in the live stream. In a table, these are old row versions that were replaced
    /// before they arrived here, so they are skipped and not reported as a gap.
    private mutating func passOnJump(_ gap: Gap, _ topic: TopicIndex, _ turn: inout Turn) {
        guard liveJump(topic) == nil else { return passOn(gap, topic, &turn) }
        if topics[topic].list != nil { topics[topic].silent.advance(gap.partition, to: gap.to) }
        for connection in topics[topic].selective {
            guard let slot = sessions.index(of: connection),
                case .selective(let seen, _) = sessions[slot].followings[topic]?.stage, gap.to > seen[gap.partition]
            else { continue }
            passOver(gap.partition, gap.to, slot, topic, &turn)
        }
    }

    /// The reason to report for offsets that are missing in the live stream; nil if nothing is lost.
    func liveJump(_ topic: TopicIndex) -> Gap.Reason? {
        topics[topic].definition.kind == .table ? nil : jumpReason(topic)
    }

    /// Reports a gap to all live subscribers.
    private mutating func passOn(_ gap: Gap, _ topic: TopicIndex, _ turn: inout Turn) {
        let name = topics[topic].name
        if let list = topics[topic].list {
            tellSilent(topic, &turn)
            counters.gaps += 1
            turn.emit(.fanOutGap(list, name, gap))
        }
        for connection in topics[topic].selective {
            guard let slot = sessions.index(of: connection),
                case .selective(let seen, _) = sessions[slot].followings[topic]?.stage, gap.to > seen[gap.partition]
            else { continue }
            let from = max(gap.from, seen[gap.partition] + 1)
            tellUnseen(slot, topic, &turn)
            counters.gaps += 1
            let rest = Gap(partition: gap.partition, from: from, to: gap.to, reason: gap.reason)
            turn.emit(.notify(connection, .gap(name, rest)))
        }
    }

    /// Why offsets are missing in the live stream: the ring buffer of a memory topic was overwritten (`overrun`), or no
    /// node has the messages (`lost`).
    func jumpReason(_ topic: TopicIndex) -> Gap.Reason {
        topics[topic].definition.durability == .memory ? .overrun : .lost
    }

    /// Tells the subscribers on the topic's list their new position after silent messages.
    mutating func tellSilent(_ topic: TopicIndex, _ turn: inout Turn) {
        guard !topics[topic].silent.offsets.isEmpty else { return }
        let silent = topics[topic].silent
        topics[topic].silent = Cursor()
        guard let list = topics[topic].list else { return }
        turn.emit(.fanOutCursor(list, topics[topic].name, silent))
    }
}
