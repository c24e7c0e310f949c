import Model

extension Shard {
    /// Makes a subscription to one topic live. The client receives first the reply, then the gaps, then the messages.
    func activate(_ id: SubscribeTask.ID, _ turn: inout Turn) {
        guard let task = subscriptions[task: id], let sessionIndex = sessions.index(of: task.connection),
            let name = task.filter.exact
        else {
            return
        }
        guard let topic = topics.index(of: name) else {
            guard task.waitsForTopic else { return abandon(id, .topicUnknown(name), &turn) }
            return activateWaiting(id, task, name, sessionIndex, &turn)
        }
        if let refusal = activationRefusal(task, sessionIndex, topic, at: turn.now.monotonic) {
            return abandon(id, refusal, &turn)
        }
        subscriptions.removeTask(id, &sessions, &turn)
        sessions[sessionIndex].completeDeferredReply()
        activate(task, in: topic, sessionIndex, &turn)
    }

    /// Activates a subscription immediately if it has nothing to wait for, which is the usual case. This avoids storing
    /// the subscription's task.
    ///
    /// - Returns: false if the subscription must go through the normal setup. That includes a subscription that must be
    ///   refused, because only the normal setup sends refusals.
    func activateAtOnce(_ task: SubscribeTask, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> Bool {
        // A subscription with a grant (extra rights on the topic) must use the normal setup, or it could lose the
        // grant. The call to `deliverThroughHeads` below can end an earlier subscription to the same topic. That
        // removes the topic's grant unless a stored task still needs it, and only the normal setup stores the task.
        guard task.needsNoSetup, task.channel.grant.isEmpty, let name = task.filter.exact,
            !topicWork.isBusy(with: task.connection)
        else { return false }
        deliverThroughHeads(of: [name], &turn)
        guard let topic = topics.index(of: name),
            activationRefusal(task, sessionIndex, topic, at: turn.now.monotonic) == nil
        else { return false }
        activate(task, in: topic, sessionIndex, &turn)
        return true
    }

    private func activate(
        _ task: SubscribeTask, in topic: TopicIndex, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let name = topics[topic].name
        let before = register(task, sessionIndex, &turn)
        // The topic may have become a memory topic since the client subscribed.
        holdInterest(of: sessionIndex, inMemoryTopic: topic, &turn)
        let page = page(of: task, topic)
        let missed = page?.missed ?? 0
        let start = page?.cursorBeforeGaps ?? currentCursor(sessionIndex, topic)
        let reply = Reply.subscribed(
            task.filter, cursors: [(name, summary(of: start, topic, for: task))], recovered: missed == 0, missed: missed
        )
        turn.answer(reply, task.connection, task.reference)
        let generation = topics[topic].definition.generation
        presence.subscribed(
            task.filter, task.presence, before: before, sessions[sessionIndex].participant, generation: generation,
            channel: task.channel,
            &turn)
        if task.responds {
            requests.activateResponder(name, generation: generation, sessions[sessionIndex].participant, &turn)
        } else {
            requests.unregisterResponder(name, sessions[sessionIndex].participant, &turn)
        }
        updateMembership(name, task.group, sessionIndex, &turn)
        if let page {
            followTopic(from: page, task, sessionIndex, topic, &turn)
            continueReading(from: page, sessionIndex, topic, &turn)
        } else if sessions[sessionIndex].feeds[topic] != nil {
            refresh(sessionIndex, topic, &turn)
        } else {
            follow(sessionIndex, topic, from: topics[topic].heads, &turn)
        }
    }

    /// Where a subscription starts in a topic, as a cursor and any gaps; nil if the subscription wants only new
    /// messages.
    func page(of task: SubscribeTask, _ topic: TopicIndex) -> TopicPage? {
        let definition = topics[topic].definition
        guard let start = task.start(of: definition) else { return nil }
        if let page = task.resolvedPage(of: definition) { return page }
        // The topic did not exist yet when the setup asked the log for start positions, so there is no result for it.
        guard case .cursor(let cursor) = start, definition.kind == .stream else { return TopicPage() }
        return TopicPage(cursor: cursor)
    }

    private func activationRefusal(
        _ task: SubscribeTask, _ sessionIndex: SessionIndex, _ topic: TopicIndex, at now: MonotonicTime
    ) -> Refusal? {
        if let refusal = readRefusal(sessionIndex, topic) { return refusal }
        // The topic may have been changed or replaced while the subscription waited.
        if let group = task.group, let refusal = memberRefusal(sessionIndex, topic, acknowledges: group.acknowledges) {
            return refusal
        }
        if let generation = task.groupGeneration, generation != topics[topic].definition.generation {
            return .topicUnknown(topics[topic].name)
        }
        if task.responds, let refusal = answerRefusal(sessionIndex, topic) { return refusal }
        return limitRefusal(task, sessionIndex) ?? joinRefusal(task, sessionIndex, at: now)
    }

    /// Returns the reason why a connection cannot have another subscription; nil if it can.
    func limitRefusal(_ task: SubscribeTask, _ sessionIndex: SessionIndex) -> Refusal? {
        if task.filter.exact == nil {
            let (user, quotas) = (sessions[sessionIndex].principal.user, self.subscriptions.quotas)
            if let refusal = sessions[sessionIndex].wildcards.refusal(of: task.filter, for: user, quotas) {
                return refusal
            }
        }
        let address = sessions[sessionIndex].address
        if let refusal = presence.refusal(of: task.channel.occupancy, for: task.filter, from: address) {
            return refusal
        }
        let limit = settings.subscriptionsPerConnection
        let subscriptions = sessions[sessionIndex].subscriptions
        return subscriptions[task.filter] == nil && subscriptions.count >= limit ? .subscriptionLimit(limit) : nil
    }

    /// Registers a subscription. Returns the presence options of the subscription that it replaces.
    func register(
        _ task: SubscribeTask, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> Command.PresenceOptions {
        let old = sessions[sessionIndex].subscriptions[task.filter]?.occupancy ?? []
        presence.changeOccupancy(
            task.filter, of: task.connection, at: sessions[sessionIndex].address, from: old, to: task.channel.occupancy,
            &turn)
        // Keep the client's cursors for topics that do not exist yet. They count towards the limit on cursor entries.
        // Treat topics that the session may not read in the same way. If their cursors did not count, a client could
        // use the limit to find out whether a private topic exists.
        var pending: [TopicName: Cursor] = [:]
        if task.filter.exact == nil, let cursors = task.since?.cursors {
            pending = cursors.filter { task.filter.matches($0.key) && readable($0.key, sessionIndex) == nil }
        }
        guard let replaced = subscriptions.insert(task, pendingCursors: pending, of: sessionIndex, &sessions, &turn)
        else {
            return .none
        }
        if replaced.presence != task.presence {
            presence.chargeLeaving(task.filter, replaced, sessions[sessionIndex].participant, at: turn.now.monotonic)
        }
        return replaced.presence
    }

    /// A session's cursor in a topic. It points just before the next message that the session will receive.
    func currentCursor(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Cursor {
        guard let feed = sessions[sessionIndex].feeds[topic] else { return topics[topic].heads }
        switch feed.stage {
        case .listed: return topics[topic].heads
        case .reading(let reading): return reading.cursor
        case .selective(var seen, _):
            for (partition, offset) in topics[topic].heads.offsets { seen.advance(partition, to: offset) }
            return seen
        }
    }

    /// Makes a session read a topic from the log, beginning at the subscription's start position. A session that
    /// already follows the topic is moved to that position.
    ///
    /// - Parameter isHeld: whether to hold back the messages until the reply to the subscribe request has been sent.
    func followTopic(
        from page: TopicPage, _ task: SubscribeTask, _ sessionIndex: SessionIndex, _ topic: TopicIndex,
        isHeld: Bool = false,
        _ turn: inout Turn
    ) {
        let selectors = selectors(sessionIndex, topics[topic].name)
        let isSnapshot = task.isSnapshot(topics[topic].definition)
        let reading = TopicFeed.Stage.reading(
            TopicFeed.Reading(
                cursor: page.cursorBeforeGaps, after: 0, snapshotThrough: isSnapshot ? topics.deliveredThrough : 0,
                isHeld: isHeld))
        if sessions[sessionIndex].feeds[topic] == nil {
            startFeed(TopicFeed(selectors: selectors, stage: reading), sessionIndex, topic, &turn)
        } else {
            sessions[sessionIndex].feeds[topic]!.selectors = selectors
            sessions[sessionIndex].feeds[topic]!.unseen = Cursor()
            move(sessionIndex, topic, to: reading, &turn)
        }
    }

    /// Starts a session's catch-up at the cursor of `page`. If messages are missing at that position, first reports
    /// them as gaps.
    func continueReading(
        from page: TopicPage, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        // Report only the gaps that directly follow the cursor. Later gaps are reported in order with the messages, as
        // pages are read.
        for gap in page.gaps where gap.from - 1 <= reader(sessionIndex, topic)?.cursor[gap.partition] ?? 0 {
            reportGap(gap, sessionIndex, topic, &turn)
        }
        skip(to: page.cursor, sessionIndex, topic, &turn)
        continueCatchUp(sessionIndex, topic, &turn)
    }

    /// Starts to deliver a topic's messages to a session, beginning after `cursor`. The session receives everything
    /// that this loop delivers from now on.
    ///
    /// - Parameter wildcards: the session's wildcards that match the topic, if the caller knows them already.
    func follow(
        _ sessionIndex: SessionIndex, _ topic: TopicIndex, from cursor: Cursor, wildcards: [TopicFilter]? = nil,
        _ turn: inout Turn
    ) {
        let selectors = selectors(sessionIndex, topics[topic].name, wildcards: wildcards)
        let stage: TopicFeed.Stage
        if sessions[sessionIndex].isCongested {
            stage = .reading(TopicFeed.Reading(cursor: cursor, after: topics.deliveredThrough))
        } else if selectors == nil, !topics[topic].isRestricted {
            stage = .listed
        } else {
            stage = .selective(seen: cursor, after: topics.deliveredThrough)
        }
        startFeed(TopicFeed(selectors: selectors, stage: stage), sessionIndex, topic, &turn)
    }

    /// Makes a session follow a topic that matches one of its wildcards.
    ///
    /// If the topic is new, the session reads it from the client's cursor in `since`, or from the beginning if there is
    /// no such cursor. If the session has just gained read access to an existing topic, it gets only future messages.
    ///
    /// - Parameters:
    ///   - filters: the session's wildcards that match the topic, in any order.
    ///   - isNew: whether the topic was created just now.
    func joinByWildcard(
        _ sessionIndex: SessionIndex, _ topic: TopicIndex, matching filters: [TopicFilter], isNew: Bool,
        _ turn: inout Turn
    ) {
        guard !filters.isEmpty, let connection = sessions[ifOpen: sessionIndex]?.connection,
            let name = topics[ifKnown: topic]?.name, sessions[sessionIndex].feeds[topic] == nil,
            readRefusal(sessionIndex, topic) == nil
        else { return }
        let heads = topics[topic].heads
        let isHeld = topicWork.gather(topic, named: name, for: connection)
        let startCursor = removePendingCursor(for: name, from: filters, sessionIndex)
        if isNew, startCursor != nil || !heads.offsets.isEmpty {
            var start = startCursor ?? Cursor()
            // Limit the cursor to this node's latest offsets, as the log does for an existing table. If the client's
            // cursor were ahead of them, the client would miss rows that reach this node later.
            if topics[topic].definition.kind == .table { start.limit(to: heads) }
            let reading = TopicFeed.Reading(cursor: start, after: 0, isHeld: isHeld)
            let feed = TopicFeed(selectors: selectors(sessionIndex, name, wildcards: filters), stage: .reading(reading))
            startFeed(feed, sessionIndex, topic, &turn)
            return continueCatchUp(sessionIndex, topic, &turn)
        }
        if isHeld { return holdReader(sessionIndex, topic, &turn) }
        if !isNew, !heads.offsets.isEmpty { turn.emit(.notify(connection, .cursor(name, heads))) }
        follow(sessionIndex, topic, from: heads, wildcards: filters, &turn)
    }

    /// Removes and returns the cursor that the client sent for a topic before the session could follow it. If several
    /// subscriptions have such a cursor, the one whose filter sorts last wins.
    private func removePendingCursor(
        for name: TopicName, from filters: [TopicFilter], _ sessionIndex: SessionIndex
    ) -> Cursor? {
        guard sessions[sessionIndex].pendingCursorEntries > 0 else { return nil }
        var found: [(filter: TopicFilter, cursor: Cursor)] = []
        for filter in filters {
            guard let cursor = sessions[sessionIndex].subscriptions[filter]?.pendingCursors.removeValue(forKey: name)
            else { continue }
            sessions[sessionIndex].pendingCursorEntries -= 1 + cursor.entryCount
            found.append((filter, cursor))
        }
        return found.max(by: { $0.filter < $1.filter })?.cursor
    }
}

extension TopicPage {
    /// The start cursor, moved back to just before any gaps. A cursor after a gap would let the client skip the gap
    /// without being told.
    var cursorBeforeGaps: Cursor {
        var startCursor = cursor
        for gap in gaps { startCursor.rewind(gap.partition, before: gap.from) }
        return startCursor
    }

    /// How many messages are missing in the gaps.
    var missed: UInt64 {
        gaps.reduce(0) { $0.addingWithSaturation($1.to - $1.from).addingWithSaturation(1) }
    }
}
