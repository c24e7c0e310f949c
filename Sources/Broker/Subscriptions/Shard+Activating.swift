import Model

extension Shard {
    /// Makes a subscription to one topic live. The client receives first the reply, then the gaps, then the messages.
    mutating func activate(_ id: SubscribeTask.ID, _ turn: inout Turn) {
        guard let task = tasks[id], let slot = sessions.index(of: task.connection), let name = task.filter.exact else {
            return
        }
        guard let topic = topics.index(of: name) else { return abandon(id, .topicUnknown(name), &turn) }
        if let refusal = activationRefusal(task, slot, topic) { return abandon(id, refusal, &turn) }
        removeTask(id, &turn)
        sessions[slot].completeDeferredReply()
        let before = register(task, slot, &turn)
        // The topic may have changed from disk to memory since the client subscribed.
        holdInterest(of: slot, inMemoryTopic: topic, &turn)
        let page = page(of: task, topic)
        let missed = page?.missed ?? 0
        let start = page?.placeBeforeGaps ?? place(slot, topic)
        let reply = Reply.subscribed(
            task.filter, cursors: [(name, summary(of: start, topic, for: task))], recovered: missed == 0, missed: missed
        )
        turn.answer(reply, task.connection, task.reference)
        presence.subscribed(task.filter, task.presence, before: before, sessions[slot].participant, &turn)
        if task.responds {
            requests.beginPost(name, sessions[slot].participant, &turn)
        } else {
            requests.leavePost(name, sessions[slot].participant, &turn)
        }
        settleMembership(name, task.group, slot, &turn)
        if let page {
            beginReading(from: page, task, slot, topic, &turn)
            goOnReading(from: page, slot, topic, &turn)
        } else if sessions[slot].followings[topic] != nil {
            refresh(slot, topic, &turn)
        } else {
            follow(slot, topic, from: topics[topic].heads, &turn)
        }
    }

    /// The log's answer about the start position of a subscription in a topic; nil if the subscription starts with new
    /// messages.
    func page(of task: SubscribeTask, _ topic: TopicIndex) -> TopicPage? {
        let definition = topics[topic].definition
        guard let start = task.start(of: definition) else { return nil }
        if let page = task.resolvedPage(of: definition) { return page }
        // The topic was created while the log searched for the start positions in the others.
        guard case .cursor(let cursor) = start, definition.kind == .stream else { return TopicPage() }
        return TopicPage(cursor: cursor)
    }

    private func activationRefusal(_ task: SubscribeTask, _ slot: SessionIndex, _ topic: TopicIndex) -> Refusal? {
        if let refusal = readRefusal(slot, topic) { return refusal }
        // Permissions may have changed while the subscription waited for the other nodes.
        if task.group != nil, let refusal = consumeRefusal(slot, topic) { return refusal }
        if task.responds, let refusal = answerRefusal(slot, topic) { return refusal }
        return limitRefusal(task, slot)
    }

    /// Returns the reason why a connection cannot have another subscription.
    func limitRefusal(_ task: SubscribeTask, _ slot: SessionIndex) -> Refusal? {
        let limit = settings.subscriptionsPerConnection
        let subscriptions = sessions[slot].subscriptions
        return subscriptions[task.filter] == nil && subscriptions.count >= limit ? .subscriptionLimit(limit) : nil
    }

    /// Registers a subscription. Returns the presence options of the subscription that it replaces.
    mutating func register(
        _ task: SubscribeTask, _ slot: SessionIndex, _ turn: inout Turn
    ) -> Command.PresenceWish {
        let selector = sessions[sessions.root(of: slot)].selectors.retain(task.selector)
        var subscription = Session.Subscription(
            selector: selector, holdsInterest: task.holdsInterest, presence: task.presence,
            responds: task.responds, isMember: task.group != nil)
        if task.filter.exact == nil, let cursors = task.places {
            subscription.unmet = cursors.filter { task.filter.matches($0.key) && topics.index(of: $0.key) == nil }
        }
        sessions[slot].unmetPlaces += subscription.unmet.placeCount
        if let replaced = sessions[slot].subscriptions.updateValue(subscription, forKey: task.filter) {
            sessions[slot].unmetPlaces -= replaced.unmet.placeCount
            sessions[sessions.root(of: slot)].selectors.release(replaced.selector)
            if replaced.holdsInterest { interests.release(task.filter, &turn) }
            return replaced.presence
        }
        subscriptions.insert(task.filter, of: task.connection)
        if task.filter.exact == nil { sessions[slot].wildcards.insert(task.filter) }
        return .none
    }

    /// The position of a session in a topic, just before the next message that it will receive.
    func place(_ slot: SessionIndex, _ topic: TopicIndex) -> Cursor {
        guard let following = sessions[slot].followings[topic] else { return topics[topic].heads }
        switch following.stage {
        case .listed: return topics[topic].heads
        case .reading(let reading): return reading.cursor
        case .selective(var seen, _):
            for (partition, offset) in topics[topic].heads.offsets { seen.advance(partition, to: offset) }
            return seen
        }
    }

    /// Starts to read the log at the start position, or starts again if the session follows the topic already.
    ///
    /// - Parameter isHeld: whether messages are held back until the reader is released.
    mutating func beginReading(
        from page: TopicPage, _ task: SubscribeTask, _ slot: SessionIndex, _ topic: TopicIndex, isHeld: Bool = false,
        _ turn: inout Turn
    ) {
        let selectors = selectors(slot, topics[topic].name)
        let isSnapshot = task.isSnapshot(topics[topic].definition)
        let reading = Following.Stage.reading(
            Following.Reading(
                cursor: page.placeBeforeGaps, after: 0, snapshotThrough: isSnapshot ? topics.deliveredThrough : 0,
                isHeld: isHeld))
        if sessions[slot].followings[topic] == nil {
            begin(Following(selectors: selectors, stage: reading), slot, topic, &turn)
        } else {
            sessions[slot].followings[topic]!.selectors = selectors
            sessions[slot].followings[topic]!.unseen = Cursor()
            move(slot, topic, to: reading, &turn)
        }
    }

    /// Reports the gaps at the start position, and continues from there.
    mutating func goOnReading(
        from page: TopicPage, _ slot: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        // Later gaps are reported with the pages, between the messages.
        for gap in page.gaps where gap.from - 1 <= reader(slot, topic)?.cursor[gap.partition] ?? 0 {
            tellGap(gap, slot, topic, &turn)
        }
        passOver(to: page.cursor, slot, topic, &turn)
        settle(slot, topic, &turn)
    }

    /// Starts to follow a topic after `cursor`. The session receives everything that this loop delivers from now on.
    mutating func follow(
        _ slot: SessionIndex, _ topic: TopicIndex, from cursor: Cursor, _ turn: inout Turn
    ) {
        let selectors = selectors(slot, topics[topic].name)
        let stage: Following.Stage
        if sessions[slot].isCongested {
            stage = .reading(Following.Reading(cursor: cursor, after: topics.deliveredThrough))
        } else if selectors == nil, !topics[topic].isRestricted {
            stage = .listed
        } else {
            stage = .selective(seen: cursor, after: topics.deliveredThrough)
        }
        begin(Following(selectors: selectors, stage: stage), slot, topic, &turn)
    }

    /// Makes a session follow a topic that matches one of its wildcards.
    ///
    /// A new topic is read from its beginning, or from the position that the client named in `since`. If the session
    /// was only now permitted to read the topic, it starts with new messages.
    ///
    /// - Parameter isNew: whether the topic was created just now.
    mutating func joinByWildcard(
        _ slot: SessionIndex, _ topic: TopicIndex, isNew: Bool, _ turn: inout Turn
    ) {
        guard let session = sessions[ifOpen: slot], let name = topics[ifKnown: topic]?.name,
            session.followings[topic] == nil
        else { return }
        let filters = wildcards(slot, matching: name)
        guard !filters.isEmpty, readRefusal(slot, topic) == nil else { return }
        let heads = topics[topic].heads
        let isHeld = gather(topic, name, slot)
        var place: Cursor?
        for filter in filters {
            guard let unmet = sessions[slot].subscriptions[filter]?.unmet.removeValue(forKey: name) else { continue }
            sessions[slot].unmetPlaces -= 1 + unmet.entryCount
            place = unmet
        }
        if isNew, place != nil || !heads.offsets.isEmpty {
            var start = place ?? Cursor()
            // The log does the same for a table that it knows. Rows that this node has not received yet will then be
            // delivered.
            if topics[topic].definition.kind == .table { start.limit(to: heads) }
            let reading = Following.Reading(cursor: start, after: 0, isHeld: isHeld)
            begin(
                Following(selectors: selectors(slot, name), stage: .reading(reading)), slot, topic,
                &turn)
            return settle(slot, topic, &turn)
        }
        if isHeld { return holdReader(slot, topic, &turn) }
        if !isNew, !heads.offsets.isEmpty { turn.emit(.notify(session.connection, .cursor(name, heads))) }
        follow(slot, topic, from: heads, &turn)
    }
}

extension TopicPage {
    /// The start position, just before its gaps. When a gap is reported, the client moves past it.
    var placeBeforeGaps: Cursor {
        var place = cursor
        for gap in gaps { place.rewind(gap.partition, before: gap.from) }
        return place
    }

    /// How many messages are missing in the gaps.
    var missed: UInt64 {
        gaps.reduce(0) { $0.addingWithSaturation($1.to - $1.from).addingWithSaturation(1) }
    }
}
