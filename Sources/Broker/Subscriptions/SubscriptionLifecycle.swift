import Model

/// Activates and ends subscriptions. Also creates and removes their feeds, presence entries and group memberships.
final class SubscriptionLifecycle {
    /// A session's table of feeds may grow to this many bytes in a shortage, unless too many tables grow at once.
    private static let smallTableBytes = 4_096

    private let context: ShardContext
    private let topicWork: TopicWork
    private let authorizer: Authorizer
    private let monitoring: MonitoringHandler
    private let feeds: Feeds
    private let catchUp: CatchUp
    private let presence: PresenceHandler
    private let requests: RequestHandler
    private let groupMembers: GroupMemberHandler
    private let closedSubscriptions: ClosedSubscriptions

    init(
        context: ShardContext, topicWork: TopicWork, authorizer: Authorizer, monitoring: MonitoringHandler,
        feeds: Feeds, catchUp: CatchUp, presence: PresenceHandler, requests: RequestHandler,
        groupMembers: GroupMemberHandler, closedSubscriptions: ClosedSubscriptions
    ) {
        self.context = context
        self.topicWork = topicWork
        self.authorizer = authorizer
        self.monitoring = monitoring
        self.feeds = feeds
        self.catchUp = catchUp
        self.presence = presence
        self.requests = requests
        self.groupMembers = groupMembers
        self.closedSubscriptions = closedSubscriptions
    }

    /// Starts live delivery for a subscription that names a single topic. The client first receives the reply, then a
    /// notice of any gaps (ranges of missing messages), and then the messages.
    func activate(_ id: SubscribeTask.ID, _ turn: inout Turn) {
        guard let task = context.subscriptions[task: id],
            let sessionIndex = context.sessions.index(of: task.connection), let name = task.filter.exact
        else { return }
        guard let topic = context.topics.index(of: name) else {
            guard task.waitsForTopic else { return abandon(id, .topicUnknown(name), &turn) }
            return activateWaiting(id, task, name, sessionIndex, &turn)
        }
        if let refusal = activationRefusal(task, sessionIndex, topic, at: turn.now.monotonic) {
            return abandon(id, refusal, &turn)
        }
        context.subscriptions.removeTask(id, &context.sessions, &turn)
        context.sessions[sessionIndex].completeDeferredReply()
        activate(task, in: topic, sessionIndex, &turn)
    }

    func activate(_ task: SubscribeTask, in topic: TopicIndex, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let definition = context.topics[topic].definition
        let name = definition.name
        let before = register(task, sessionIndex, &turn)
        // The topic may have become a memory topic since the client subscribed. If so, ask the other nodes to forward
        // the topic's messages.
        holdInterest(of: sessionIndex, inMemoryTopic: topic, &turn)
        let page = page(of: task, topic)
        let missed = page?.missed ?? 0
        let isStarted = feeds.isStarted(byCommandOf: task, sessionIndex, topic)
        var start = page?.cursorBeforeGaps ?? feeds.currentCursor(sessionIndex, topic)
        if isStarted, let page { start = feeds.sharedStart(page, sessionIndex, topic) }
        let cursors: [(topic: TopicName, cursor: Cursor)] =
            isStarted && task.isPart ? [] : [(topic: name, cursor: feeds.summary(of: start, topic, for: task))]
        let reply = Reply.subscribed(task.filter, cursors: cursors, recovered: missed == 0, missed: missed)
        turn.answer(reply, task.connection, task.reference)
        let (generation, participant) = (definition.generation, context.sessions[sessionIndex].participant)
        presence.subscribed(
            task.filter, task.presence, before: before, participant, generation: generation, channel: task.channel,
            &turn)
        if task.responds {
            requests.activateResponder(name, generation: generation, participant, &turn)
        } else {
            requests.unregisterResponder(name, participant, &turn)
        }
        groupMembers.updateMembership(name, task.group, sessionIndex, &turn)
        if let page, !isStarted {
            feeds.followTopic(from: page, task, sessionIndex, topic, &turn)
            catchUp.continueReading(from: page, sessionIndex, topic, &turn)
        } else if context.sessions[sessionIndex].feeds.containsWithoutCopying(topic) {
            refresh(sessionIndex, topic, &turn)
        } else {
            feeds.follow(sessionIndex, topic, from: context.topics[topic].heads, &turn)
        }
    }

    /// Returns the cursor at which a subscription starts in a topic, together with any gaps to report. Returns nil if
    /// the subscription wants only new messages.
    func page(of task: SubscribeTask, _ topic: TopicIndex) -> TopicPage? {
        let definition = context.topics[topic].definition
        guard let start = task.start(of: definition) else { return nil }
        if let page = task.resolvedPage(of: definition) { return page }
        // The log returned no start position, because the topic was created or became readable after the lookup.
        guard case .cursor(let cursor) = start, definition.kind == .stream else { return TopicPage() }
        return TopicPage(cursor: cursor.trimmed)
    }

    /// Returns where a wildcard subscription that is being set up starts in a topic; nil to deliver only new messages.
    ///
    /// The log was not asked about a topic that became readable after the lookup. With `last` or `time`, the start in
    /// such a topic is unknown. But the client gets all of a topic that this loop has added since the request.
    func wildcardStart(of task: SubscribeTask, _ topic: TopicIndex) -> TopicPage? {
        let isNew = context.topics.wasInserted(topic, since: task.topicInsertionCount)
        return isNew || task.knowsStart(in: context.topics[topic].definition) ? page(of: task, topic) : nil
    }

    func activationRefusal(
        _ task: SubscribeTask, _ sessionIndex: SessionIndex, _ topic: TopicIndex, at now: MonotonicTime
    ) -> Refusal? {
        if let refusal = authorizer.readRefusal(sessionIndex, topic) { return refusal }
        // The topic may have been changed or replaced while the subscription waited.
        if let group = task.group,
            let refusal = authorizer.memberRefusal(sessionIndex, topic, acknowledges: group.acknowledges)
        {
            return refusal
        }
        if let generation = task.groupGeneration, generation != context.topics[topic].definition.generation {
            return .topicUnknown(context.topics[topic].name)
        }
        if task.responds, let refusal = authorizer.answerRefusal(sessionIndex, topic) { return refusal }
        return limitRefusal(task, sessionIndex) ?? announcementRefusal(task, sessionIndex)
            ?? presence.joinRefusal(task, sessionIndex, at: now)
    }

    /// Checks the limits on responders and group members. Returns nil for an entry that is already announced.
    ///
    /// Call this right before adding the entry. A subscription that waits does not count towards the limits, so other
    /// subscriptions can take the room meanwhile.
    func announcementRefusal(_ task: SubscribeTask, _ sessionIndex: SessionIndex) -> Refusal? {
        guard task.responds || task.group != nil, let name = task.filter.exact else { return nil }
        if task.responds, let refusal = requests.limitRefusal(name, sessionIndex) { return refusal }
        return task.group.flatMap { groupMembers.limitRefusal(of: GroupKey(name, $0), sessionIndex) }
    }

    /// Returns the reason why a connection cannot have another subscription; nil if it can.
    func limitRefusal(_ task: SubscribeTask, _ sessionIndex: SessionIndex) -> Refusal? {
        if task.filter.hasWildcard {
            let (user, quotas) = (context.sessions[sessionIndex].principal.user, context.subscriptions.quotas)
            if let refusal = context.sessions[sessionIndex].wildcards.refusal(of: task.filter, for: user, quotas) {
                // The wildcards of the user's closed sessions count until they are removed, so a retry may succeed.
                let isUserLimit: Bool = context.sessions[sessionIndex].wildcards.hasRoom(for: task.filter)
                return isUserLimit && closedSubscriptions.hasWildcards(of: user) ? .loopIsBehind : refusal
            }
        }
        let address = context.sessions[sessionIndex].address
        if let refusal = presence.refusal(of: task.channel.occupancy, for: task.filter, from: address) {
            // The subscriptions of closed sessions count until they are removed, so a retry may succeed.
            return closedSubscriptions.hasNamedTopics ? .loopIsBehind : refusal
        }
        let limit = context.settings.connections.subscriptions
        guard context.sessions[sessionIndex].subscriptions.count >= limit else { return nil }
        return context.sessions[sessionIndex].subscriptions.contains(task.filter) ? nil : .subscriptionLimit(limit)
    }

    /// Registers a subscription. Returns the presence options of the subscription that it replaces.
    func register(_ task: SubscribeTask, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> Command.PresenceOptions {
        closedSubscriptions.removeNextSubscription(&turn)
        let isReplacing = context.sessions[sessionIndex].subscriptions.containsWithoutCopying(task.filter)
        let old = isReplacing ? context.sessions[sessionIndex].subscriptions[existing: task.filter].occupancy : []
        presence.changeOccupancy(
            task.filter, of: task.connection, at: context.sessions[sessionIndex].address, from: old,
            to: task.channel.occupancy, &turn)
        // The client may have sent cursors for topics that do not exist yet, or that it may not read. Keep both kinds,
        // so that both count towards the limit on cursor entries. If only one kind counted, a client could use the
        // limit to find out whether a private topic exists.
        var pending: [TopicName: Cursor] = [:]
        if task.filter.hasWildcard, let cursors = task.since?.cursors {
            let filter = task.filter
            pending = cursors.filter { filter.matches($0.key) && authorizer.readable($0.key, sessionIndex) == nil }
            pending = pending.mapValues { $0.trimmed }
        }
        guard
            let replaced = context.subscriptions.insert(
                task, pendingCursors: pending, of: sessionIndex, &context.sessions, &turn)
        else { return .none }
        if replaced.presence != task.presence {
            presence.chargeLeaving(
                task.filter, replaced, context.sessions[sessionIndex].participant, at: turn.now.monotonic)
        }
        return replaced.presence
    }

    /// Starts to deliver a topic that matches one of a session's wildcards.
    ///
    /// Delivery starts at the client's pending cursor for the topic. Without one, a new topic starts at the beginning.
    /// An existing topic delivers only future messages, unless a subscription that is being set up asks for more.
    ///
    /// - Parameters:
    ///   - filters: the session's wildcards that match the topic, in any order.
    ///   - isNew: whether the topic was created just now.
    func joinByWildcard(
        _ sessionIndex: SessionIndex, _ topic: TopicIndex, matching filters: [TopicFilter], isNew: Bool,
        _ turn: inout Turn
    ) {
        guard !filters.isEmpty, let connection = context.sessions[ifOpen: sessionIndex]?.connection,
            let name = context.topics[ifKnown: topic]?.name, context.sessions[sessionIndex].feeds[topic] == nil,
            authorizer.readRefusal(sessionIndex, topic) == nil, admitFeed(sessionIndex, topic, &turn)
        else { return }
        let heads = context.topics[topic].heads
        let isHeld = topicWork.gather(topic, named: name, for: connection)
        let startCursor = removePendingCursor(for: name, from: filters, sessionIndex)
        // A subscription that is being set up skips the topics that are already gathered, so apply its start here.
        if isHeld, !isNew, startCursor == nil, let task = topicWork[activationOf: connection]?.task,
            let page = wildcardStart(of: task, topic)
        {
            return feeds.followTopic(from: page, task, sessionIndex, topic, isHeld: true, &turn)
        }
        if startCursor != nil || (isNew && !heads.offsets.isEmpty) {
            var start = startCursor ?? Cursor()
            // For a table, the cursor must not be ahead of this node's latest offsets. Suppose that the client got
            // version 2 of a row from another node. This node may still send version 1, which overwrites the client's
            // copy. Moving the cursor back ensures that the client gets version 2 again once it arrives here.
            if context.topics[topic].definition.kind == .table { start.limit(to: heads) }
            let reading = TopicFeed.Reading(cursor: start, after: 0, isHeld: isHeld)
            let feed = TopicFeed(
                selectors: feeds.selectors(sessionIndex, name, wildcards: filters), stage: .reading(reading))
            feeds.startFeed(feed, sessionIndex, topic, &turn)
            feeds.setSinceEntryCount(start.entryCount, sessionIndex, topic)
            return catchUp.continueCatchUp(sessionIndex, topic, &turn)
        }
        if isHeld { return feeds.holdReader(sessionIndex, topic, &turn) }
        if !isNew, !heads.offsets.isEmpty { turn.emit(.notify(connection, .cursor(name, heads))) }
        feeds.follow(sessionIndex, topic, from: heads, wildcards: filters, &turn)
    }

    /// Returns whether the node has the memory to deliver one more topic to a session. If not, closes the connection,
    /// because the client would otherwise silently miss the topic.
    ///
    /// One more topic can need a lot of memory. Each session has a table of the topics that it receives (`feeds`).
    /// Sessions with the same wildcard fill their tables at the same time, so thousands of tables can double at once.
    func admitFeed(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) -> Bool {
        let tableBytes = context.sessions[sessionIndex].feeds.bytesToGrow
        let allowsGrowth = context.allowsGrowth()
        if allowsGrowth, tableBytes <= Self.smallTableBytes { return true }
        guard context.sessions[sessionIndex].feeds[topic] == nil else { return true }
        if allowsGrowth, context.hasMemory(tableBytes) { return true }
        context.evict(context.sessions[sessionIndex].connection, &turn)
        return false
    }

    /// Removes and returns a topic's pending cursor. A cursor is pending if the client sent it when subscribing, but
    /// the topic was missing or unreadable at that time.
    ///
    /// Several subscriptions can each have a pending cursor for the topic. This method then removes them all, and
    /// returns the cursor of the filter that sorts last.
    private func removePendingCursor(for name: TopicName, from filters: [TopicFilter], _ sessionIndex: SessionIndex)
        -> Cursor?
    {
        guard context.sessions[sessionIndex].pendingCursorEntries > 0 else { return nil }
        var found: [(filter: TopicFilter, cursor: Cursor)] = []
        for filter in filters {
            guard
                let cursor = context.sessions[sessionIndex].subscriptions[filter]?.pendingCursors.removeValue(
                    forKey: name)
            else { continue }
            context.sessions[sessionIndex].pendingCursorEntries -= 1 + cursor.entryCount
            context.sessions[sessionIndex].subscriptions[filter]?.pendingCursors.shrinkIfSparse()
            found.append((filter, cursor))
        }
        return found.max(by: { $0.filter < $1.filter })?.cursor
    }

    /// Removes the extra rights on a topic (the grant) that a subscription gave to its session. Does nothing if the
    /// session still has an active or pending subscription to that topic.
    func dropUnusedGrant(for filter: TopicFilter, _ sessionIndex: SessionIndex) {
        guard !context.sessions[sessionIndex].principal.grants.isEmpty, let name = filter.exact,
            context.sessions[sessionIndex].subscriptions[filter] == nil,
            context.sessions[sessionIndex].tasks[filter] == nil
        else { return }
        context.sessions[sessionIndex].principal.grants[name] = nil
        context.sessions[sessionIndex].principal.grants.shrinkIfSparse()
    }

    /// Completes a subscription to a topic that does not exist yet. The subscription then waits for the topic to be
    /// created.
    private func activateWaiting(
        _ id: SubscribeTask.ID, _ task: SubscribeTask, _ name: TopicName, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        let denial = context.access.refusal(of: .read, on: name, nil, for: context.sessions[sessionIndex].principal)
        if let refusal = denial ?? limitRefusal(task, sessionIndex) { return abandon(id, refusal, &turn) }
        if let refusal = presence.joinRefusal(task, sessionIndex, at: turn.now.monotonic) {
            return abandon(id, refusal, &turn)
        }
        context.subscriptions.removeTask(id, &context.sessions, &turn)
        context.sessions[sessionIndex].completeDeferredReply()
        let before = register(task, sessionIndex, &turn)
        wait(for: name, sessionIndex, &turn)
        let reply = Reply.subscribed(task.filter, cursors: [(name, Cursor())], recovered: true, missed: 0)
        turn.answer(reply, task.connection, task.reference)
        presence.subscribed(
            task.filter, task.presence, before: before, context.sessions[sessionIndex].participant, generation: nil,
            channel: task.channel, &turn)
    }

    /// Makes a subscription wait until its topic is created.
    func wait(for name: TopicName, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        context.subscriptions.wait(context.sessions[sessionIndex].connection, for: name)
        // The topic might be created as a memory topic. Other nodes forward the messages of a memory topic only on
        // request. Request them now, so that the subscriber does not miss the first messages.
        holdInterest(of: sessionIndex, in: TopicFilter(name), &turn)
    }

    /// Called when a topic has been created. The sessions that were waiting for this topic now start to receive it,
    /// from its first message.
    func joinWaiting(_ topic: TopicIndex, _ turn: inout Turn) {
        let name = context.topics[topic].name
        for connection in context.subscriptions.removeWaiting(for: name) {
            guard let sessionIndex = context.sessions.index(of: connection) else { continue }
            if let refusal = authorizer.readRefusal(sessionIndex, topic) {
                endFeed(sessionIndex, topic, because: refusal, &turn)
                continue
            }
            let generation = context.topics[topic].definition.generation
            presence.moveMember(context.sessions[sessionIndex].participant, of: name, to: generation, &turn)
            if context.sessions[sessionIndex].feeds[topic] == nil, admitFeed(sessionIndex, topic, &turn) {
                catchUp.followFromBeginning(sessionIndex, topic, &turn)
            }
        }
    }

    /// Asks the other nodes to forward a topic's messages if it is now a memory topic.
    ///
    /// A disk topic can turn into a memory topic after a session has subscribed. Two nodes may create the same topic at
    /// once, one on disk and one in memory. Both nodes then keep the version that was created first.
    func holdInterest(of sessionIndex: SessionIndex, inMemoryTopic topic: TopicIndex, _ turn: inout Turn) {
        let definition = context.topics[topic].definition
        guard definition.durability == .memory else { return }
        holdInterest(of: sessionIndex, in: TopicFilter(definition.name), &turn)
    }

    /// Asks the other nodes to forward the messages that match a session's subscription, unless they were asked
    /// already.
    private func holdInterest(of sessionIndex: SessionIndex, in filter: TopicFilter, _ turn: inout Turn) {
        guard context.sessions[sessionIndex].subscriptions[filter]?.holdsInterest == false else { return }
        context.sessions[sessionIndex].subscriptions[existing: filter].holdsInterest = true
        _ = context.subscriptions.holdInterest(in: filter, &turn)
    }

    /// Stops delivering a topic's messages to a session.
    func unfollow(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard feeds.stop(sessionIndex, topic, &turn) else { return }
        topicWork.forget(topic, of: context.sessions[sessionIndex].connection)
        // A feed can start without using a pending cursor. That cursor is now out of date, and would repeat messages.
        guard context.sessions[sessionIndex].pendingCursorEntries > 0, let name = context.topics[ifKnown: topic]?.name
        else { return }
        _ = removePendingCursor(for: name, from: context.sessions[sessionIndex].wildcards.matching(name), sessionIndex)
    }

    /// Stops delivering a topic's messages to a session, and tells the client why. Also removes the session's
    /// subscription to exactly this topic, if it has one. Wildcard subscriptions stay.
    func endFeed(_ sessionIndex: SessionIndex, _ topic: TopicIndex, because refusal: Refusal, _ turn: inout Turn) {
        guard let name = context.topics[ifKnown: topic]?.name else { return }
        unfollow(sessionIndex, topic, &turn)
        removeSubscription(sessionIndex, TopicFilter(name), &turn)
        turn.emit(.notify(context.sessions[sessionIndex].connection, .subscriptionEnded(name, refusal)))
    }

    /// Updates the delivery of a topic's messages to a session after the session's subscriptions have changed.
    func refresh(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let name = context.topics[ifKnown: topic]?.name, let feed = context.sessions[sessionIndex].feeds[topic]
        else { return }
        let selectors = feeds.selectors(sessionIndex, name)
        if selectors?.isEmpty == true { return unfollow(sessionIndex, topic, &turn) }
        context.sessions[sessionIndex].feeds[existing: topic].replaceSelectors(with: selectors)
        switch feed.stage {
        case .reading: break
        case .listed:
            if selectors != nil {
                // Do not start after `deliveredThrough`: during a delivery, it already includes the current message.
                feeds.move(sessionIndex, topic, to: .selective(seen: context.topics[topic].heads, after: 0), &turn)
            }
        case .selective(let seen, let after): feeds.goLive(sessionIndex, topic, seen: seen, after: after, &turn)
        }
    }

    /// Removes a subscription. The caller must then call `refresh` for each topic that the subscription matched.
    func removeSubscription(_ sessionIndex: SessionIndex, _ filter: TopicFilter, _ turn: inout Turn) {
        guard let removed = context.subscriptions.remove(filter, of: sessionIndex, &context.sessions) else { return }
        let participant = context.sessions[sessionIndex].participant
        presence.unsubscribed(filter, removed, participant, at: context.sessions[sessionIndex].address, &turn)
        dropUnusedGrant(for: filter, sessionIndex)
        if removed.responds, let name = filter.exact { requests.unregisterResponder(name, participant, &turn) }
        if removed.isMember, let name = filter.exact { groupMembers.leaveGroup(in: name, participant, &turn) }
        if removed.holdsInterest { context.subscriptions.releaseInterest(in: filter, &turn) }
    }

    /// Ends the live subscriptions of a closing session. If it has many, ``ClosedSubscriptions`` removes most of them
    /// later.
    ///
    /// The session always leaves its presence lists at once. Otherwise, someone who creates one of these topics
    /// meanwhile could see the member's state.
    func closed(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let immediate: [TopicFilter] =
            if context.sessions[sessionIndex].subscriptions.count <= context.settings.cleanup.immediateItems {
                context.sessions[sessionIndex].subscriptions.keys.filter { !$0.hasWildcard }
            } else {
                presence.topics(ofMember: context.sessions[sessionIndex].connection).map { TopicFilter($0) }
            }
        for filter in immediate.sorted() { removeSubscription(sessionIndex, filter, &turn) }
        closedSubscriptions.removeSubscriptions(of: sessionIndex, &turn)
    }

    /// Cancels the setup of a subscription, and sends the refusal to the client.
    func abandon(_ id: SubscribeTask.ID, _ refusal: Refusal, _ turn: inout Turn) {
        guard let task = context.subscriptions.cancelTask(id, &context.sessions, &turn) else { return }
        if task.responds, let name = task.filter.exact, let sessionIndex = context.sessions.index(of: task.connection),
            context.sessions[sessionIndex].subscriptions[task.filter]?.responds != true
        {
            requests.unregisterResponder(name, context.sessions[sessionIndex].participant, &turn)
        }
        if task.joinsGroup, let name = task.filter.exact,
            let sessionIndex = context.sessions.index(of: task.connection),
            context.sessions[sessionIndex].subscriptions[task.filter]?.isMember != true
        {
            groupMembers.leaveGroup(in: name, context.sessions[sessionIndex].participant, &turn)
        }
        context.sessions.completeDeferredReply(of: task.connection)
        if let sessionIndex = context.sessions.index(of: task.connection) {
            monitoring.noteRefusal(of: task.filter, refusal, context.sessions[sessionIndex], &turn)
            dropUnusedGrant(for: task.filter, sessionIndex)
            resumePostponedStarts(sessionIndex, &turn)
        }
        turn.refuse(refusal, task.connection, task.reference)
    }

    /// Rechecks the permissions of a topic's responders and group members whose subscriptions are still being set up.
    /// If such a client has lost access, or the topic is gone, this method tells the other nodes to forget the client.
    ///
    /// The subscription itself is not cancelled here, because its last setup step checks the permissions again.
    func checkPendingAnnouncements(in name: TopicName, _ turn: inout Turn) {
        for (connection, pending) in context.subscriptions.pendingAnnouncements(in: name) {
            turn.countUpdates(1)
            guard let sessionIndex = context.sessions.index(of: connection) else { continue }
            let participant = context.sessions[sessionIndex].participant
            if pending.responders > 0, !mayRespond(sessionIndex, in: name) {
                requests.unregisterResponder(name, participant, &turn)
            }
            if pending.members > 0, !mayJoinGroup(sessionIndex, in: name) {
                groupMembers.leaveGroup(in: name, participant, &turn)
            }
        }
    }

    func mayRespond(_ sessionIndex: SessionIndex, in name: TopicName) -> Bool {
        guard let topic = context.topics.index(of: name), authorizer.readRefusal(sessionIndex, topic) == nil else {
            return false
        }
        return authorizer.answerRefusal(sessionIndex, topic) == nil
    }

    func mayJoinGroup(_ sessionIndex: SessionIndex, in name: TopicName) -> Bool {
        guard let topic = context.topics.index(of: name), authorizer.readRefusal(sessionIndex, topic) == nil else {
            return false
        }
        return authorizer.memberRefusal(sessionIndex, topic, acknowledges: false) == nil
    }

    /// Checks that the session may still receive a topic's messages, and stops delivering them if it may not.
    func checkFeedAccess(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        // Make sure that the session still follows this topic. A caller may spread its checks over several iterations
        // of the event loop. By now, the topic may have been deleted, and another topic may have its index.
        guard context.sessions[ifOpen: sessionIndex]?.feeds[topic] != nil,
            let refusal = authorizer.followRefusal(sessionIndex, topic)
        else { return }
        let name = context.topics[topic].name
        guard authorizer.readRefusal(sessionIndex, topic) == nil,
            !context.sessions[sessionIndex].wildcards.matching(name).isEmpty
        else { return endFeed(sessionIndex, topic, because: refusal, &turn) }
        // The session has lost only the right to respond or to be in a group. Its wildcards keep their position.
        removeSubscription(sessionIndex, TopicFilter(name), &turn)
        let connection = context.sessions[sessionIndex].connection
        turn.emit(.notify(connection, .subscriptionEnded(name, refusal)))
        // The right to read may have come from the grant of the removed subscription.
        guard authorizer.readRefusal(sessionIndex, topic) == nil else { return unfollow(sessionIndex, topic, &turn) }
        refresh(sessionIndex, topic, &turn)
        // A client may forget its cursor when a subscription ends. A held feed gets its cursor with the reply.
        let cursor = feeds.currentCursor(sessionIndex, topic)
        if !cursor.isEmpty, feeds.reader(sessionIndex, topic)?.isHeld != true {
            turn.emit(.notify(connection, .cursor(name, cursor)))
        }
    }

    /// Stops delivering a topic to the sessions that have just lost the right to read it. Call this before sending
    /// anything new to the topic's subscribers.
    ///
    /// A background job also checks all topics of a session whose rights have changed. That job alone is not enough: a
    /// client could delay it by queueing other work, and keep receiving messages in the meantime.
    func enforceChangedRights(in topic: TopicIndex, _ turn: inout Turn) {
        guard topicWork.hasUncheckedSessions else { return }
        for sessionIndex in topicWork.followersToCheck(of: topic, in: context) {
            checkFeedAccess(sessionIndex, topic, &turn)
        }
    }

    /// Like ``enforceChangedRights(in:_:)``. Does nothing if the topic does not exist.
    func enforceChangedRights(inTopicNamed name: TopicName, _ turn: inout Turn) {
        if let topic = context.topics.index(of: name) { enforceChangedRights(in: topic, &turn) }
    }

    /// Starts the session's next postponed wildcard subscription. Does nothing while the session is at the limit
    /// ``ShardSettings/ConnectionSettings/pendingStarts``.
    func resumePostponedStarts(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        guard !holdsTooManyStarts(sessionIndex), topicWork.resumePostponed(of: connection) else { return }
        if topicWork.needsTurn() { turn.schedule(.topicWork, at: turn.now.monotonic + TopicWork.pause) }
    }

    func holdsTooManyStarts(_ sessionIndex: SessionIndex) -> Bool {
        context.sessions[sessionIndex].pendingStarts >= context.settings.connections.pendingStarts
    }
}

extension TopicPage {
    /// The page's cursor, moved back to just before any gaps (ranges of missing messages). A client that resumes from
    /// this position is told about the gaps.
    var cursorBeforeGaps: Cursor {
        var startCursor = cursor
        for gap in gaps { startCursor.rewind(gap.partition, before: gap.from) }
        return startCursor
    }

    /// How many messages are missing in the gaps.
    var missed: UInt64 { gaps.reduce(0) { $0.addingWithSaturation($1.to - $1.from).addingWithSaturation(1) } }
}
