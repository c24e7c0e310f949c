import Model

// A subscription becomes live in up to three steps:
//
// 1. For memory topics, the other nodes confirm that they forward the messages.
// 2. If the client asked for earlier messages, the log finds the start cursor.
// 3. The shard sends the reply, reports any gaps and starts delivery.

extension Shard {
    func subscribe(
        _ command: Command.Subscribe, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        // A command can have thousands of topic filters. To save memory, build its message filter (the selector) only
        // once, and share it.
        let selector = Result { () throws(Refusal) -> Selector in
            command.group == nil ? try Selector(command.conditions, limit: settings.selectorBytes) : .nothing
        }
        let allEntries = command.since?.cursors?.entryCount ?? 0
        for filter in command.filters {
            let since = filter.exact.map { command.since?.narrowed(to: $0) } ?? command.since
            let entries = filter.exact == nil ? allEntries : since?.excessEntryCount(in: filter) ?? 0
            subscribe(filter, selector, since: since, entries: entries, command, reference, sessionIndex, &turn)
        }
    }

    /// Starts a subscription to one topic filter.
    ///
    /// - Parameter entries: how much the client's `since` cursors count towards the session's limit on cursor entries
    ///   during the setup.
    private func subscribe(
        _ filter: TopicFilter, _ wanted: Result<Selector, Refusal>, since: Command.Since?, entries: Int,
        _ command: Command.Subscribe,
        _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        if command.group?.acknowledges == true { groups.forgetUnused(&topics, &turn) }
        let channel = filter.exact == nil ? ChannelOptions() : command.channel
        // Replace any grant (extra rights on the topic) that an earlier subscription has left. Its unsubscribe may
        // still be queued. If the new subscription inherited that grant, it would keep running after the grant expires,
        // because the protocol adapter (dialect) no longer tracks the grant.
        if let name = filter.exact, !channel.grant.isEmpty || !sessions[sessionIndex].principal.grants.isEmpty {
            sessions[sessionIndex].principal.grants[name] = channel.grant.isEmpty ? nil : channel.grant
        }
        let selector: Selector
        do throws(Refusal) {
            let consumes = command.group != nil || command.responds
            try mayFollow(filter, toDo: consumes ? .consume : .read, channel, sessionIndex, &turn)
            if let refusal = identityRefusal(channel.identity) { throw refusal }
            selector = try wanted.get()
            if let refusal = selectorRefusal(selector, sessionIndex) { throw refusal }
            if command.presence != .none {
                let announced = announcedCount(for: sessions[sessionIndex].principal.user)
                if let refusal = presence.refusal(of: filter, command.presence, connection, announced: announced) {
                    throw refusal
                }
            }
            if command.group != nil, let refusal = groupRefusal(filter, command, sessionIndex) { throw refusal }
            if command.responds, let refusal = respondRefusal(filter, sessionIndex) { throw refusal }
            if let refusal = cursorsRefusal(adding: entries, sessionIndex) { throw refusal }
            if filter.exact == nil || command.filters.count > 1 { try since?.checkForSeveralTopics() }
        } catch {
            monitoring.watches.noteRefusal(of: filter, error, sessions[sessionIndex], &turn)
            dropUnusedGrant(for: filter, sessionIndex)
            return turn.refuse(error, connection, reference)
        }
        let needsInterest = mayBeInMemory(filter)
        var task = SubscribeTask(
            connection: connection, reference: reference, filter: filter, selector: selector, since: since,
            entryCount: entries,
            snapshot: command.snapshot, presence: command.presence, responds: command.responds, group: command.group,
            holdsInterest: needsInterest, channel: channel, isAnnounced: !command.responds && command.group == nil)
        let id = turn.nextNumber()
        if needsInterest { task.interest = subscriptions.holdInterest(in: filter, &turn) }
        if activateAtOnce(task, sessionIndex, &turn) { return }
        sessions[sessionIndex].deferReply()
        subscriptions.insertTask(task, as: id, of: sessionIndex, &sessions)
        if task.interest == nil { continueSubscribing(id, &turn) }
    }

    /// Handles the result of an `.interest` effect: the other nodes have confirmed that they forward the requested
    /// topics.
    package func interestConfirmed(
        _ id: InterestID, at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        interestConfirmed(id, &turn)
    }

    func interestConfirmed(_ id: InterestID, _ turn: inout Turn) {
        for task in subscriptions.interestConfirmed(id, &turn) {
            if let consumer = consumers[task] { runSteps(of: consumer, &turn) }
            if subscriptions.endWait(of: task, for: id) { continueSubscribing(task, &turn) }
        }
    }

    /// Ends subscriptions. For a subscription to one topic, delivery is updated immediately. For wildcard
    /// subscriptions, the returned job updates the delivery of each matching topic.
    func unsubscribe(
        _ filters: [TopicFilter], number: UInt64, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) -> TopicWork.Leaving {
        for filter in filters {
            for id in sessions[sessionIndex].tasks[filter]?.sorted() ?? [] {
                // Keep a subscription that was requested after the unsubscribe. But always cancel the setup of a
                // responder or group member. It may already have been announced to the other nodes, and this
                // unsubscribe can withdraw the announcement.
                if id > number, let task = subscriptions[task: id], !task.responds, task.group == nil { continue }
                abandon(id, .invalidMessage("an unsubscribe cancelled the subscription before it was live"), &turn)
            }
            if let old = sessions[sessionIndex].subscriptions[filter] {
                presence.chargeLeaving(filter, old, sessions[sessionIndex].participant, at: turn.now.monotonic)
            }
            removeSubscription(sessionIndex, filter, &turn)
        }
        for topic in Set(filters.compactMap { $0.exact.flatMap { topics.index(of: $0) } }).sorted() {
            refresh(sessionIndex, topic, &turn)
        }
        let wildcards = filters.filter { $0.exact == nil }
        if wildcards.count == 1, wildcards[0].literalParent != nil {
            let topics = TopicWork.LeftTopics.matching(wildcards[0], after: nil)
            return TopicWork.Leaving(filters: filters, reference: reference, topics: topics)
        }
        // Put the wildcards in a tree, so that each topic of the session is checked only once against all of them.
        var tree = FilterTree<Void>()
        for filter in wildcards { tree[filter] = () }
        let followed = wildcards.isEmpty ? [] : sessions[sessionIndex].feeds.keys.sorted()
        return TopicWork.Leaving(filters: filters, reference: reference, topics: .among(followed[...], tree))
    }

    /// Removes a subscription. The caller must then call `refresh` for each topic that the subscription matched.
    func removeSubscription(_ sessionIndex: SessionIndex, _ filter: TopicFilter, _ turn: inout Turn) {
        guard let removed = subscriptions.remove(filter, of: sessionIndex, &sessions) else { return }
        let participant = sessions[sessionIndex].participant
        presence.unsubscribed(filter, removed, participant, at: sessions[sessionIndex].address, &turn)
        dropUnusedGrant(for: filter, sessionIndex)
        if removed.responds, let name = filter.exact { requests.unregisterResponder(name, participant, &turn) }
        if removed.isMember, let name = filter.exact { leaveGroup(in: name, participant, &turn) }
        if removed.holdsInterest { subscriptions.releaseInterest(in: filter, &turn) }
    }

    /// Cancels the setup of a subscription, and sends the refusal to the client.
    func abandon(_ id: SubscribeTask.ID, _ refusal: Refusal, _ turn: inout Turn) {
        guard let task = subscriptions.cancelTask(id, &sessions, &turn) else { return }
        if task.responds, let name = task.filter.exact, let sessionIndex = sessions.index(of: task.connection),
            sessions[sessionIndex].subscriptions[task.filter]?.responds != true
        {
            requests.unregisterResponder(name, sessions[sessionIndex].participant, &turn)
        }
        if task.group != nil, let name = task.filter.exact, let sessionIndex = sessions.index(of: task.connection),
            sessions[sessionIndex].subscriptions[task.filter]?.isMember != true
        {
            leaveGroup(in: name, sessions[sessionIndex].participant, &turn)
        }
        sessions.completeDeferredReply(of: task.connection)
        if let sessionIndex = sessions.index(of: task.connection) {
            monitoring.watches.noteRefusal(of: task.filter, refusal, sessions[sessionIndex], &turn)
            dropUnusedGrant(for: task.filter, sessionIndex)
            resumePostponedStarts(sessionIndex, &turn)
        }
        turn.refuse(refusal, task.connection, task.reference)
    }

    private func mayFollow(
        _ filter: TopicFilter, toDo action: AccessAction, _ channel: ChannelOptions, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) throws(Refusal) {
        guard let name = filter.exact else {
            if let refusal = access.wildcardRefusal(filter, for: sessions[sessionIndex].principal) { throw refusal }
            return
        }
        if channel.waitsForTopic, action == .read, find(name, &turn) == nil {
            let principal = sessions[sessionIndex].principal
            let expected = expectedDefinition(of: name, for: principal)
            if let refusal = access.refusal(of: .read, on: name, expected, for: principal) { throw refusal }
            return
        }
        let topic = try findOrCreate(name, toDo: action, defaults: channel.topicDefaults, sessionIndex, &turn)
        guard let refusal = readRefusal(sessionIndex, topic) else { return }
        // The error must not reveal that the topic exists, so it must match the error for a missing topic. That error
        // says that `action` is forbidden. Report `action` here too, even though it was the read check that failed.
        throw action == .consume ? consumeRefusal(sessionIndex, topic) ?? refusal : refusal
    }

    /// Returns the reason why a connection cannot store another selector; nil if it can.
    private func selectorRefusal(_ selector: Selector, _ sessionIndex: SessionIndex) -> Refusal? {
        let store = sessions[sessions.root(of: sessionIndex)].selectors
        let (cost, limit) = (store.cost(of: selector), settings.selectorBytesPerConnection)
        guard cost > 0, store.size + cost > limit else { return nil }
        return .invalidMessage(
            "the filters of this connection's subscriptions would take \(store.size + cost) bytes; together they may "
                + "take at most \(limit): unsubscribe from something first")
    }

    /// Returns a refusal if adding `entries` would exceed the connection's limit on cursor entries; nil otherwise.
    func cursorsRefusal(adding entries: Int, _ sessionIndex: SessionIndex) -> Refusal? {
        let count = sessions[sessionIndex].pendingCursorEntries + entries
        guard entries > 0, count > settings.pendingCursorEntriesPerConnection else { return nil }
        return .invalidMessage(
            "the \"since\" cursors of this connection name \(count) topics and partitions that this node may not know; "
                + "the limit is \(settings.pendingCursorEntriesPerConnection): unsubscribe from something first")
    }

    private func mayBeInMemory(_ filter: TopicFilter) -> Bool {
        guard let name = filter.exact else { return true }
        return topics[name]?.definition.durability != .disk
    }

    /// Runs the next setup step of a subscription that is not waiting for a confirmation.
    private func continueSubscribing(
        _ id: SubscribeTask.ID, _ turn: inout Turn
    ) {
        guard let task = subscriptions[task: id], let sessionIndex = sessions.index(of: task.connection) else { return }
        if task.group?.acknowledges == true, !task.isGroupRecorded {
            return recordGroup(id, sessionIndex, &turn)
        }
        if !task.isAnnounced { return announce(id, sessionIndex, &turn) }
        runOrEnqueue(.start(id), sessionIndex, &turn)
    }

    /// Asks the log where a subscription starts in each of the given topics. The log is not asked if the subscription
    /// wants only new messages.
    ///
    /// - Returns: the topics that the session may read; nil if the subscription was refused.
    func findStarts(
        _ id: SubscribeTask.ID, in names: [TopicName], _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> [TopicIndex]? {
        guard let task = subscriptions[task: id] else { return nil }
        let found = advanceToHeads(names, sessionIndex, &turn)
        for topic in found {
            let definition = topics[topic].definition
            if let refusal = refusal(of: task.start(of: definition.name), topic, own: ledger.origin) {
                abandon(id, refusal, &turn)
                return nil
            }
            guard let start = task.start(of: definition) else { continue }
            subscriptions[task: id]!.unresolved[definition.name] = definition.generation
            if task.filter.exact == nil {
                subscriptions[task: id]!.startCount += 1
                sessions[sessionIndex].pendingStarts += 1
            }
            // Count the queued read as well. It needs its own count, because it stays in the queue even if the task is
            // cancelled.
            sessions[sessionIndex].pendingStarts += 1
            sessions[sessionIndex].reads.enqueue(
                .resolve(id, definition.name, generation: definition.generation, start))
        }
        startReads(sessionIndex, &turn)
        return found
    }

    /// Delivers all pending messages up to the latest offsets of the given topics. A subscriber that is added next
    /// receives exactly the messages after those offsets.
    ///
    /// If the messages do not fit into this step, the subscriber starts where the delivery has stopped. It then also
    /// gets some messages that were published while its request was pending.
    ///
    /// - Returns: the topics that exist and that the session may read, in the order of `names`.
    func advanceToHeads(
        _ names: [TopicName], _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> [TopicIndex] {
        let names = names.filter { readable($0, sessionIndex) != nil }
        deliverThroughHeads(of: names, &turn)
        return names.compactMap { readable($0, sessionIndex) }
    }

    /// Like ``advanceToHeads(_:_:_:)``, but leaves the permission checks to the caller.
    func deliverThroughHeads(of names: [TopicName], _ turn: inout Turn) {
        guard !isBehind else { return }
        let moment = ledger.heads(of: names)
        startDelivery(of: moment.batch, &turn)
        guard !isBehind else { return }
        topics.deliveredThrough = max(topics.deliveredThrough, moment.sequence)
        for (name, heads) in zip(names, moment.heads) {
            if let topic = topics.index(of: name) { raiseHeads(heads, topic) }
        }
    }

    /// Announces a responder or a group member to all nodes before its subscription is live. Any request or message
    /// sent after the subscribe reply can then reach the subscriber.
    private func announce(
        _ id: SubscribeTask.ID, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        guard let task = subscriptions[task: id], let name = task.filter.exact else {
            preconditionFailure("only a topic has responders and groups")
        }
        let participant = sessions[sessionIndex].participant
        // The topic may have been deleted or changed while the subscription waited.
        if task.responds, mayRespond(sessionIndex, in: name), let generation = topics[name]?.definition.generation {
            requests.registerResponder(name, generation: generation, participant, &turn)
        }
        if let group = task.group, mayJoinGroup(sessionIndex, in: name) {
            memberships.join(GroupKey(name, group), ackTimeout: group.timeout, participant, &turn)
        }
        subscriptions.awaitAnnouncements(of: id, &turn)
    }

    /// Rechecks the responders and group members of a topic whose setup is still running. If the topic is gone or one
    /// of them has lost access, its announcement is withdrawn. The setup itself continues, and checks the access again
    /// in its last step.
    func checkPendingAnnouncements(in name: TopicName, _ turn: inout Turn) {
        for task in subscriptions.announcingTasks(in: name) {
            guard let sessionIndex = sessions.index(of: task.connection) else { continue }
            let participant = sessions[sessionIndex].participant
            if task.responds, !mayRespond(sessionIndex, in: name) {
                requests.unregisterResponder(name, participant, &turn)
            }
            if task.group != nil, !mayJoinGroup(sessionIndex, in: name) { leaveGroup(in: name, participant, &turn) }
        }
    }

    private func mayRespond(_ sessionIndex: SessionIndex, in name: TopicName) -> Bool {
        guard let topic = topics.index(of: name), readRefusal(sessionIndex, topic) == nil else { return false }
        return answerRefusal(sessionIndex, topic) == nil
    }

    private func mayJoinGroup(_ sessionIndex: SessionIndex, in name: TopicName) -> Bool {
        guard let topic = topics.index(of: name), readRefusal(sessionIndex, topic) == nil else { return false }
        return memberRefusal(sessionIndex, topic, acknowledges: false) == nil
    }

    /// Refuses a cursor that points past the end of the partition to which this node is writing. With such a cursor,
    /// the client would silently skip new messages until the partition reaches the cursor's offset.
    ///
    /// Other partitions are not checked. If a peer is writing to a partition, the client may really be ahead of this
    /// node. If nobody writes to a partition any more, there are no new messages to skip.
    private func refusal(of start: ReadStart?, _ topic: TopicIndex, own: Origin) -> Refusal? {
        guard case .cursor(let cursor) = start else { return nil }
        let state = topics[topic]
        let partition = Partition(origin: own, generation: state.definition.generation)
        guard cursor[partition] > state.delivered[partition] else { return nil }
        return .invalidMessage(
            "\"since\" of topic \"\(state.name)\" names offset \(cursor[partition]) of partition \(partition), whose last "
                + "offset is \(state.delivered[partition]): subscribe without \"since\", or from the beginning")
    }

    /// Marks a topic's messages up to `heads` as delivered. This matters for a memory topic: this node never receives
    /// the messages that were published before the other nodes began to forward the topic.
    private func raiseHeads(_ heads: Cursor, _ topic: TopicIndex) {
        let generation = topics[topic].definition.generation
        for (partition, offset) in heads.offsets where partition.generation == generation {
            topics[topic].delivered.advance(partition, to: offset)
        }
    }

    /// Handles the result of asking the log where a subscription starts in one topic.
    func resolved(
        _ id: SubscribeTask.ID, _ name: TopicName, _ result: Result<TopicPage, Refusal>, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        guard let generation = subscriptions[task: id]?.unresolved.removeValue(forKey: name) else { return }
        switch result {
        case .success(let page):
            if !page.forgotten.isEmpty { return abandon(id, .cursorTooOld(name, page.forgotten), &turn) }
            subscriptions[task: id]!.resolved[name] = (generation, page)
        case .failure(let refusal):
            // A wildcard subscription ignores a topic that was deleted in the meantime. All other errors are reported
            // to the client.
            let isGone = topics.index(of: name) == nil && subscriptions[task: id]!.filter.exact == nil
            if !isGone { return abandon(id, refusal, &turn) }
        }
        guard subscriptions[task: id]!.unresolved.isEmpty, !subscriptions[task: id]!.isFindingStarts else { return }
        runOrEnqueue(.activate(id), sessionIndex, &turn)
    }

    /// Returns the named topic, if it exists and the session may read it.
    func readable(_ name: TopicName, _ sessionIndex: SessionIndex) -> TopicIndex? {
        guard let topic = topics.index(of: name), readRefusal(sessionIndex, topic) == nil else { return nil }
        return topic
    }

    /// Returns the selectors that decide which of a topic's messages a session receives. nil means all messages, an
    /// empty array means none.
    ///
    /// - Parameter wildcards: the session's wildcards that match the topic, if the caller knows them already.
    func selectors(_ sessionIndex: SessionIndex, _ topic: TopicName, wildcards: [TopicFilter]? = nil) -> [Selector]? {
        let named = sessions[sessionIndex].subscriptions[TopicFilter(topic)]?.selector
        if named?.isUnconditional == true { return nil }
        var selectors = named.map { [$0] } ?? []
        let filters = wildcards ?? sessions[sessionIndex].wildcards.matching(topic)
        for filter in filters {
            guard let selector = sessions[sessionIndex].subscriptions[filter]?.selector else { continue }
            if selector.isUnconditional { return nil }
            selectors.append(selector)
        }
        // Equal selectors need to be checked only once.
        return selectors.count > 1 ? Array(Set(selectors)) : selectors
    }
}
