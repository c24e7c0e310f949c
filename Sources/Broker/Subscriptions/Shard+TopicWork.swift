import Model

// A request can affect many topics. In one iteration, the event loop processes at most ``ShardSettings/topicsPerTurn``
// topics. It then serves its sockets before it continues. See ``TopicWork``.

extension Shard {
    /// Runs a session's job immediately if possible. The job is queued if the session has earlier jobs, or if this
    /// iteration of the event loop has already processed its maximum number of topics.
    func runOrEnqueue(
        _ job: TopicWork.Job, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        if topicWork.isBusy(with: connection) || (topicWork.isExhausted && !isForNamedTopics(job)) {
            topicWork.append(job, of: connection)
        } else {
            topicWork.markRunning(for: connection)
            work(on: job, of: connection, &turn)
        }
        scheduleTopicWork(&turn)
    }

    /// Like ``runOrEnqueue(_:_:_:)``, for checking the permissions of a session.
    func enqueueAccessCheck(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = sessions[sessionIndex].connection
        let followed = sessions[sessionIndex].feeds.keys.sorted()[...]
        if topicWork.isBusy(with: connection) || topicWork.isExhausted {
            topicWork.appendAccessCheck(of: followed, by: connection)
        } else {
            topicWork.markRunning(for: connection)
            let check = TopicWork.AccessCheck(followed: followed)
            topicWork.end(for: connection, rest: checkAccess(check, sessionIndex, &turn))
        }
        scheduleTopicWork(&turn)
    }

    /// Runs the queued jobs, up to the work limit for one iteration of the event loop.
    func workOnTopics(_ turn: inout Turn) {
        topicWork.resetBudget()
        while !topicWork.isExhausted, let (connection, job) = topicWork.next() {
            work(on: job, of: connection, &turn)
        }
        if topicWork.needsTurn() { turn.schedule(.topicWork, at: turn.now.monotonic + TopicWork.pause) }
    }

    /// Whether a job affects only topics that the client has named explicitly. Such a job need not wait for the next
    /// iteration of the event loop.
    private func isForNamedTopics(_ job: TopicWork.Job) -> Bool {
        switch job {
        case .start(let id, _), .activate(let id): subscriptions[task: id]?.filter.exact != nil
        case .unsubscribe(let filters, _, _): filters.allSatisfy { $0.exact != nil }
        case .leave(let leaving): leaving.filters.allSatisfy { $0.exact != nil }
        case .startPostponed, .continueActivation, .checkAccess: false
        }
    }

    private func startsWildcard(_ job: TopicWork.Job) -> Bool {
        switch job {
        case .start, .startPostponed, .activate: !isForNamedTopics(job)
        case .continueActivation, .unsubscribe, .leave, .checkAccess: false
        }
    }

    /// Continues the jobs that waited because a session was congested.
    func resumeTopicWork(of connection: ConnectionID, _ turn: inout Turn) {
        topicWork.drained(connection)
        scheduleTopicWork(&turn)
    }

    /// Lets the session's next postponed wildcard subscription start. Does nothing while the session is at its limit of
    /// start positions.
    func resumePostponedStarts(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = sessions[sessionIndex].connection
        guard !holdsTooManyStarts(sessionIndex), topicWork.resumePostponed(of: connection) else { return }
        if topicWork.needsTurn() { turn.schedule(.topicWork, at: turn.now.monotonic + TopicWork.pause) }
    }

    private func holdsTooManyStarts(_ sessionIndex: SessionIndex) -> Bool {
        sessions[sessionIndex].pendingStarts >= settings.pendingStartsPerConnection
    }

    private func scheduleTopicWork(_ turn: inout Turn) {
        if topicWork.needsTurn() { turn.schedule(.topicWork, at: .zero) }
    }

    private func work(
        on job: TopicWork.Job, of connection: ConnectionID, _ turn: inout Turn
    ) {
        var rest: TopicWork.Job? = job
        while let job = rest, let sessionIndex = sessions.index(of: connection) {
            if topicWork.hasTooManyUnreadTopics(connection), startsWildcard(job) {
                return topicWork.suspend(job, of: connection)
            }
            rest = perform(job, sessionIndex, &turn)
            if topicWork.isExhausted, let rest, !isForNamedTopics(rest) { break }
        }
        topicWork.end(for: connection, rest: rest)
        if let sessionIndex = sessions.index(of: connection) { resumePostponedStarts(sessionIndex, &turn) }
    }

    /// Does as much of a job as the work limit for this iteration of the event loop allows.
    ///
    /// - Returns: the rest of the job; nil if it is done.
    private func perform(
        _ job: TopicWork.Job, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> TopicWork.Job? {
        switch job {
        case .start(let id, let last): return start(id, after: last, sessionIndex, &turn)
        case .startPostponed:
            // The session may have reached its limit of start positions again while this job was queued.
            let isFull = holdsTooManyStarts(sessionIndex)
            guard let id = topicWork.popPostponed(of: sessions[sessionIndex].connection, if: !isFull),
                let filter = subscriptions[task: id]?.filter
            else { return nil }
            return findWildcardStarts(id, filter, after: nil, sessionIndex, &turn)
        case .activate(let id):
            if subscriptions[task: id]?.filter.exact == nil { return registerWildcard(id, sessionIndex, &turn) }
            activate(id, &turn)
            return nil
        case .continueActivation: return continueActivation(sessionIndex, &turn)
        case .unsubscribe(let filters, let reference, let number):
            return .leave(unsubscribe(filters, number: number, reference, sessionIndex, &turn))
        case .leave(let leaving): return leave(leaving, sessionIndex, &turn)
        case .checkAccess(let check): return checkAccess(check, sessionIndex, &turn)
        }
    }

    // MARK: Subscribing

    private func start(
        _ id: SubscribeTask.ID, after last: TopicName?, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> TopicWork.Job? {
        guard let task = subscriptions[task: id] else { return nil }
        if let name = task.filter.exact {
            guard findStarts(id, in: [name], sessionIndex, &turn) != nil else { return nil }
            return subscriptions[task: id]?.unresolved.isEmpty == true ? .activate(id) : nil
        }
        // A wildcard subscription that wants only new messages needs nothing from the log.
        guard task.since != nil || task.snapshot == true else { return .activate(id) }
        // Postpone a subscription only before it starts to search for topics. A search that has started always
        // finishes, even if it exceeds the limit on start positions.
        if last == nil, holdsTooManyStarts(sessionIndex) || topicWork.hasPostponed(task.connection) {
            topicWork.postpone(id, of: task.connection)
            return nil
        }
        return findWildcardStarts(id, task.filter, after: last, sessionIndex, &turn)
    }

    private func findWildcardStarts(
        _ id: SubscribeTask.ID, _ filter: TopicFilter, after last: TopicName?, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) -> TopicWork.Job? {
        let portion = topics.names.matching(filter, after: last, limit: topicWork.left)
        topicWork.spend(portion.count)
        subscriptions[task: id]!.isFindingStarts = portion.last != nil
        guard findStarts(id, in: portion.names, sessionIndex, &turn) != nil else {
            return nil
        }
        if let last = portion.last { return .start(id, after: last) }
        return subscriptions[task: id]?.unresolved.isEmpty == true ? .activate(id) : nil
    }

    private func registerWildcard(
        _ id: SubscribeTask.ID, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> TopicWork.Job? {
        guard let task = subscriptions[task: id] else { return nil }
        if let refusal = limitRefusal(task, sessionIndex) {
            abandon(id, refusal, &turn)
            return nil
        }
        subscriptions.removeTask(id, &sessions, &turn)
        // Register the subscription now, so that it also covers topics that are created before the subscribe reply is
        // sent.
        let before = register(task, sessionIndex, &turn)
        // Scanning the cursors counts towards the work limit. About 16 entries cost as much as one topic.
        topicWork.spend(min(task.entryCount / 16, topicWork.left))
        topicWork[activationOf: task.connection] = WildcardActivation(task, presenceBefore: before)
        return .continueActivation
    }

    private func continueActivation(
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> TopicWork.Job? {
        let connection = sessions[sessionIndex].connection
        // Copy only the task, not the whole `WildcardActivation`. A second reference to the activation's list of topics
        // would make Swift copy that list at the next change (copy-on-write).
        guard let task = topicWork[activationOf: connection]?.task else { return nil }
        let cost = sessions[sessionIndex].wildcards.costPerTopic
        if topicWork[activationOf: connection]!.isGathering {
            let portion = topics.names.matching(
                task.filter, after: topicWork[activationOf: connection]!.last,
                limit: topicWork.topicsLeft(costing: cost))
            topicWork.spend(portion.count, costing: cost)
            for topic in advanceToHeads(portion.names, sessionIndex, &turn) {
                gather(topic, task, sessionIndex, &turn)
            }
            topicWork[activationOf: connection]!.last = portion.last
            if portion.last == nil { reply(sessionIndex, &turn) }
            return .continueActivation
        }
        while !topicWork.isExhausted {
            guard let topic = topicWork[activationOf: connection]?.release() else {
                topicWork[activationOf: connection] = nil
                return nil
            }
            topicWork.spend(1, costing: cost)
            release(topic, task, sessionIndex, &turn)
        }
        return .continueActivation
    }

    /// Adds a topic to the wildcard subscription that is becoming live.
    private func gather(
        _ topic: TopicIndex, _ task: SubscribeTask, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        guard topicWork[activationOf: task.connection]!.gather(topic) else { return }
        if let page = page(of: task, topic) {
            followTopic(from: page, task, sessionIndex, topic, isHeld: true, &turn)
        } else if sessions[sessionIndex].feeds[topic] == nil {
            holdReader(sessionIndex, topic, &turn)
        }
    }

    /// Makes a session follow a topic from its current end. The messages are held back until the reply to the
    /// subscription has been sent.
    func holdReader(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        let reading = TopicFeed.Reading(cursor: topics[topic].heads, after: topics.deliveredThrough, isHeld: true)
        let feed = TopicFeed(selectors: selectors(sessionIndex, topics[topic].name), stage: .reading(reading))
        startFeed(feed, sessionIndex, topic, &turn)
    }

    /// Sends the reply to a wildcard subscription, with the current cursor of each matching topic.
    private func reply(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = sessions[sessionIndex].connection
        let found = topicWork[activationOf: connection]!.endGathering()
        let (task, before) = (
            topicWork[activationOf: connection]!.task, topicWork[activationOf: connection]!.presenceBefore
        )
        var missed: UInt64 = 0
        if !task.resolved.isEmpty {
            for topic in found { missed = missed.addingWithSaturation(page(of: task, topic)?.missed ?? 0) }
        }
        let cursors = found.map {
            (topic: topics[$0].name, cursor: summary(of: currentCursor(sessionIndex, $0), $0, for: task))
        }
        let reply = Reply.subscribed(task.filter, cursors: cursors, recovered: missed == 0, missed: missed)
        sessions[sessionIndex].completeDeferredReply()
        turn.answer(reply, connection, task.reference)
        if sessions[sessionIndex].isCongested { topicWork.countUnreadTopics(cursors.count, of: connection) }
        presence.subscribed(
            task.filter, task.presence, before: before, sessions[sessionIndex].participant, generation: nil, &turn)
    }

    /// Called after the reply to a wildcard subscription has been sent. Starts to deliver the messages of one matching
    /// topic, which were held back until now.
    private func release(
        _ topic: TopicIndex, _ task: SubscribeTask, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        guard reader(sessionIndex, topic)?.isHeld == true else { return refresh(sessionIndex, topic, &turn) }
        edit(sessionIndex, topic) { $0.isHeld = false }
        if let page = task.resolvedPage(of: topics[topic].definition) {
            continueReading(from: page, sessionIndex, topic, &turn)
        } else {
            continueCatchUp(sessionIndex, topic, &turn)
        }
    }

    // MARK: Unsubscribing

    /// Finishes an unsubscribe: stops following the topics that no remaining subscription matches. Sends the reply when
    /// all topics are checked.
    private func leave(
        _ leaving: TopicWork.Leaving, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> TopicWork.Job? {
        var leaving = leaving
        let cost = sessions[sessionIndex].wildcards.costPerTopic
        let isDone: Bool
        switch leaving.topics {
        case .matching(let filter, let last):
            let portion = topics.names.matching(filter, after: last, limit: topicWork.topicsLeft(costing: cost))
            topicWork.spend(portion.count, costing: cost)
            for topic in portion.names.compactMap({ topics.index(of: $0) }) {
                refresh(sessionIndex, topic, &turn)
            }
            leaving.topics = .matching(filter, after: portion.last)
            isDone = portion.last == nil
        case .among(let followed, let filters):
            let portion = followed.prefix(topicWork.topicsLeft(costing: cost))
            topicWork.spend(portion.count, costing: cost)
            for topic in portion {
                guard let name = topics[ifKnown: topic]?.name, filters.hasMatch(for: name) else { continue }
                refresh(sessionIndex, topic, &turn)
            }
            leaving.topics = .among(followed[portion.endIndex...], filters)
            isDone = portion.endIndex == followed.endIndex
        }
        guard isDone else { return .leave(leaving) }
        let connection = sessions[sessionIndex].connection
        sessions[sessionIndex].completeDeferredReply()
        sessions[sessionIndex].release(bytes: leaving.filters.pendingBytes + leaving.reference.pendingBytes)
        for filter in leaving.filters { turn.answer(.unsubscribed(filter), connection, leaving.reference) }
        return nil
    }

    // MARK: Permissions

    /// Stops following topics that the session may no longer read. Then follows topics that match its wildcards and
    /// that it may read now.
    private func checkAccess(
        _ check: TopicWork.AccessCheck, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> TopicWork.Job? {
        var check = check
        let portion = check.followed.prefix(topicWork.left)
        topicWork.spend(portion.count)
        for topic in portion { checkFeedAccess(sessionIndex, topic, &turn) }
        check.followed = check.followed[portion.endIndex...]
        guard check.offersTopics, !sessions[sessionIndex].wildcards.isEmpty else {
            return check.followed.isEmpty ? nil : .checkAccess(check)
        }
        guard !topicWork.isExhausted else { return .checkAccess(check) }
        let cost = sessions[sessionIndex].wildcards.costPerTopic
        let names = topics.names.matching(nil, after: check.last, limit: topicWork.topicsLeft(costing: cost))
        topicWork.spend(names.count, costing: cost)
        for name in names.names {
            guard let topic = topics.index(of: name), sessions[sessionIndex].feeds[topic] == nil else { continue }
            let filters = sessions[sessionIndex].wildcards.matching(name)
            joinByWildcard(sessionIndex, topic, matching: filters, isNew: false, &turn)
        }
        check.last = names.last
        return names.last == nil ? nil : .checkAccess(check)
    }
}
