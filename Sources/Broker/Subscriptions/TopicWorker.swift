import Model

/// Runs the jobs in ``TopicWork``. These jobs find the start positions of subscriptions, activate wildcard
/// subscriptions, end subscriptions, and recheck permissions.
///
/// A request can affect many topics. In one iteration, the event loop processes about
/// ``ShardSettings/TopicLimits/perTurn`` topics. It then serves its sockets before it continues.
final class TopicWorker {
    /// This many cursor entries cost about as much work as one topic.
    private static let entriesPerTopic = 16

    private let context: ShardContext
    private let topicWork: TopicWork
    private let authorizer: Authorizer
    private let reads: ReadScheduler
    private let feeds: Feeds
    private let catchUp: CatchUp
    private let presence: PresenceHandler
    private let subscriptionLifecycle: SubscriptionLifecycle
    private let deliverer: Deliverer

    init(
        context: ShardContext, topicWork: TopicWork, authorizer: Authorizer, reads: ReadScheduler, feeds: Feeds,
        catchUp: CatchUp, presence: PresenceHandler, subscriptionLifecycle: SubscriptionLifecycle, deliverer: Deliverer
    ) {
        self.context = context
        self.topicWork = topicWork
        self.authorizer = authorizer
        self.reads = reads
        self.feeds = feeds
        self.catchUp = catchUp
        self.presence = presence
        self.subscriptionLifecycle = subscriptionLifecycle
        self.deliverer = deliverer
    }

    /// Runs a session's job now, or queues it. The job must wait if the session has earlier jobs. It may also have to
    /// wait if the event loop has already processed too many topics in this iteration.
    func runOrEnqueue(_ job: TopicWork.Job, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        if topicWork.isBusy(with: connection) || (topicWork.isExhausted && !isCheap(job)) {
            topicWork.append(job, of: connection)
        } else {
            topicWork.markRunning(for: connection)
            work(on: job, of: connection, &turn)
        }
        scheduleTopicWork(&turn)
    }

    /// Queues a session's job for a later round of work, even if the job is cheap.
    func enqueue(_ job: TopicWork.Job, of connection: ConnectionID, _ turn: inout Turn) {
        topicWork.append(job, of: connection)
        scheduleTopicWork(&turn)
    }

    /// Checks a session's permissions now, or queues the check. See ``runOrEnqueue(_:_:_:)``.
    func enqueueAccessCheck(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        topicWork.markUnchecked(connection)
        if topicWork.isBusy(with: connection) || topicWork.isExhausted {
            topicWork.appendAccessCheck(of: connection)
        } else {
            topicWork.markRunning(for: connection)
            let check = TopicWork.AccessCheck()
            topicWork.end(for: connection, rest: checkAccess(check, sessionIndex, &turn))
        }
        scheduleTopicWork(&turn)
    }

    /// Runs the queued jobs, up to the work limit for one iteration of the event loop.
    func workOnTopics(_ turn: inout Turn) {
        topicWork.resetBudget()
        while !topicWork.isExhausted, let (connection, job) = topicWork.next() {
            let (left, cost) = (topicWork.left, leastCost(of: job))
            work(on: job, of: connection, &turn)
            // Even a job that searched no topics counts towards the work limit, because thousands of such jobs can be
            // queued.
            if topicWork.left == left { topicWork.spend(cost, costing: 1) }
        }
        if topicWork.needsTurn() { turn.schedule(.topicWork, at: turn.now.monotonic + TopicWork.pause) }
    }

    /// The units of work that a queued job costs even if it searches no topics.
    private func leastCost(of job: TopicWork.Job) -> Int {
        if case .unsubscribe(let filters, _, _) = job { max(1, filters.count) } else { 1 }
    }

    /// Whether a job affects only topics that the client has named without wildcards, and repeats no large cursor.
    /// Such a job may run even after the event loop has reached its work limit for this iteration.
    private func isCheap(_ job: TopicWork.Job) -> Bool {
        switch job {
        case .start(let id, _), .activate(let id):
            context.subscriptions[task: id]?.filter.exact != nil && repeatedEntryCount(of: id) == 0
        case .unsubscribe(let filters, _, _): filters.allSatisfy { $0.exact != nil }
        case .leave(let leaving): leaving.filters.allSatisfy { $0.exact != nil }
        case .announce, .startPostponed, .continueActivation, .checkAccess: false
        }
    }

    /// See ``ShardContext/repeatedEntryCount(_:_:)``. Returns 0 for a wildcard.
    private func repeatedEntryCount(of id: SubscribeTask.ID) -> Int {
        guard let task = context.subscriptions[task: id], let name = task.filter.exact,
            let sessionIndex = context.sessions.index(of: task.connection), let topic = context.topics.index(of: name)
        else { return 0 }
        return context.repeatedEntryCount(sessionIndex, topic)
    }

    /// Counts the cursor entries that a reply repeats towards the limits on work and on unread replies. Otherwise,
    /// small requests could cause thousands of large replies at once.
    private func chargeRepeatedEntries(_ count: Int, _ sessionIndex: SessionIndex) {
        guard count > 0 else { return }
        topicWork.spend(1 + count / Self.entriesPerTopic, costing: 1)
        guard context.sessions[sessionIndex].isCongested else { return }
        topicWork.countUnreadTopics(count, of: context.sessions[sessionIndex].connection)
    }

    private func mayCauseLargeReply(_ job: TopicWork.Job) -> Bool {
        switch job {
        case .start, .startPostponed, .activate: !isCheap(job)
        case .announce, .continueActivation, .unsubscribe, .leave, .checkAccess: false
        }
    }

    /// Continues the jobs that waited because a session was congested.
    func resumeTopicWork(of connection: ConnectionID, _ turn: inout Turn) {
        topicWork.drained(connection)
        scheduleTopicWork(&turn)
    }

    private func scheduleTopicWork(_ turn: inout Turn) {
        if topicWork.needsTurn() { turn.schedule(.topicWork, at: .zero) }
    }

    private func work(on job: TopicWork.Job, of connection: ConnectionID, _ turn: inout Turn) {
        let mark = context.beginStep()
        defer { context.endStep(mark, of: connection, &turn) }
        var rest: TopicWork.Job? = job
        while let job = rest, let sessionIndex = context.sessions.index(of: connection) {
            if context.isEvicted(sessionIndex) { return topicWork.suspend(job, of: connection) }
            if topicWork.hasTooManyUnreadTopics(connection), mayCauseLargeReply(job) {
                return topicWork.suspend(job, of: connection)
            }
            rest = perform(job, sessionIndex, &turn)
            if topicWork.isExhausted, let rest, !isCheap(rest) { break }
        }
        topicWork.end(for: connection, rest: rest)
        if let sessionIndex = context.sessions.index(of: connection) {
            subscriptionLifecycle.resumePostponedStarts(sessionIndex, &turn)
        }
    }

    /// Works on a job until it is done, or until the event loop reaches its work limit for this iteration.
    ///
    /// - Returns: the rest of the job; nil if it is done.
    private func perform(_ job: TopicWork.Job, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> TopicWork.Job? {
        switch job {
        case .announce(let announce):
            announce(&turn)
            return nil
        case .start(let id, let last): return start(id, after: last, sessionIndex, &turn)
        case .startPostponed:
            // A session may hold only a limited number of start positions. Check that limit again, because the session
            // may have reached it while this job was in the queue.
            let isFull = subscriptionLifecycle.holdsTooManyStarts(sessionIndex)
            guard let id = topicWork.popPostponed(of: context.sessions[sessionIndex].connection, if: !isFull),
                let filter = context.subscriptions[task: id]?.filter
            else { return nil }
            return findWildcardStarts(id, filter, after: nil, sessionIndex, &turn)
        case .activate(let id):
            if context.subscriptions[task: id]?.filter.exact == nil { return registerWildcard(id, sessionIndex, &turn) }
            chargeRepeatedEntries(repeatedEntryCount(of: id), sessionIndex)
            subscriptionLifecycle.activate(id, &turn)
            return nil
        case .continueActivation: return continueActivation(sessionIndex, &turn)
        case .unsubscribe(let filters, let reference, let number):
            return .leave(unsubscribe(filters, number: number, reference, sessionIndex, &turn))
        case .leave(let leaving): return leave(leaving, sessionIndex, &turn)
        case .checkAccess(let check): return checkAccess(check, sessionIndex, &turn)
        }
    }

    // MARK: Subscribing

    private func start(_ id: SubscribeTask.ID, after last: TopicName?, _ sessionIndex: SessionIndex, _ turn: inout Turn)
        -> TopicWork.Job?
    {
        guard let task = context.subscriptions[task: id] else { return nil }
        if let name = task.filter.exact {
            guard findStarts(id, in: [name], sessionIndex, &turn) != nil else { return nil }
            return context.subscriptions[task: id]?.unresolved.isEmpty == true ? .activate(id) : nil
        }
        // A wildcard subscription that wants only new messages needs nothing from the log.
        guard task.since != nil || task.snapshot == true else { return .activate(id) }
        // The search for matching topics stores a start position for each topic. Postpone the search if the session
        // already holds too many such positions, or if one of its earlier searches is postponed. Only a search that has
        // not begun (`last` is nil) can be postponed.
        if last == nil,
            subscriptionLifecycle.holdsTooManyStarts(sessionIndex) || topicWork.hasPostponed(task.connection)
        {
            topicWork.postpone(id, of: task.connection)
            return nil
        }
        return findWildcardStarts(id, task.filter, after: last, sessionIndex, &turn)
    }

    private func findWildcardStarts(
        _ id: SubscribeTask.ID, _ filter: TopicFilter, after last: TopicName?, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) -> TopicWork.Job? {
        let portion = context.topics.names.matching(filter, after: last, limit: topicWork.left)
        topicWork.spend(portion.count)
        context.subscriptions[existingTask: id].isFindingStarts = portion.last != nil
        guard findStarts(id, in: portion.names, sessionIndex, &turn) != nil else { return nil }
        if let last = portion.last { return .start(id, after: last) }
        return context.subscriptions[task: id]?.unresolved.isEmpty == true ? .activate(id) : nil
    }

    private func registerWildcard(_ id: SubscribeTask.ID, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> TopicWork
        .Job?
    {
        guard let task = context.subscriptions[task: id] else { return nil }
        if let refusal = subscriptionLifecycle.limitRefusal(task, sessionIndex) {
            subscriptionLifecycle.abandon(id, refusal, &turn)
            return nil
        }
        context.subscriptions.removeTask(id, &context.sessions, &turn)
        // Register the subscription now, so that it also covers topics that are created before the subscribe reply is
        // sent.
        let before = subscriptionLifecycle.register(task, sessionIndex, &turn)
        // Scanning the cursors and normalizing the filter count towards the work limit. About 16 cursor entries, or 8
        // non-ASCII bytes of the filter, cost as much as one topic.
        let nonASCIIBytes = task.filter.text.utf8.count { $0 >= 0x80 }
        topicWork.spend(min(task.entryCount / Self.entriesPerTopic + nonASCIIBytes / 8, topicWork.left))
        topicWork[activationOf: task.connection] = WildcardActivation(task, presenceBefore: before)
        return .continueActivation
    }

    private func continueActivation(_ sessionIndex: SessionIndex, _ turn: inout Turn) -> TopicWork.Job? {
        let connection = context.sessions[sessionIndex].connection
        // Copy only the task, not the whole `WildcardActivation`. A second reference to the activation's list of topics
        // would make Swift copy that list at the next change (copy-on-write).
        guard let task = topicWork[activationOf: connection]?.task else { return nil }
        let cost = context.sessions[sessionIndex].wildcards.costPerTopic
        if topicWork[existingActivationOf: connection].isGathering {
            let portion = context.topics.names.matching(
                task.filter, after: topicWork[existingActivationOf: connection].last,
                limit: topicWork.topicsLeft(costing: cost))
            topicWork.spend(portion.count, costing: cost)
            for topic in advanceToHeads(portion.names, sessionIndex, &turn) {
                guard subscriptionLifecycle.admitFeed(sessionIndex, topic, &turn) else { break }
                gather(topic, task, sessionIndex, &turn)
            }
            topicWork[existingActivationOf: connection].last = portion.last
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

    /// Adds a matching topic to the wildcard subscription that is being set up.
    private func gather(_ topic: TopicIndex, _ task: SubscribeTask, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let isStarted = feeds.isStarted(byCommandOf: task, sessionIndex, topic)
        // The part that has started the feed also reports its cursor.
        if isStarted, task.isPart { return }
        guard topicWork[existingActivationOf: task.connection].gather(topic) else { return }
        if !isStarted, let page = subscriptionLifecycle.wildcardStart(of: task, topic) {
            feeds.followTopic(from: page, task, sessionIndex, topic, isHeld: true, &turn)
        } else if context.sessions[sessionIndex].feeds[topic] == nil {
            feeds.holdReader(sessionIndex, topic, &turn)
        } else {
            // This feed is not held back, so it needs the new conditions before the client gets the reply.
            subscriptionLifecycle.refresh(sessionIndex, topic, &turn)
        }
    }

    /// Sends the reply to a wildcard subscription, with the current cursor of each matching topic.
    private func reply(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        let found = topicWork[existingActivationOf: connection].endGathering()
        let (task, before) = (
            topicWork[existingActivationOf: connection].task, topicWork[existingActivationOf: connection].presenceBefore
        )
        context.sessions[sessionIndex].completeDeferredReply()
        // The reply is built in one step. Over many topics, even the entries that are free to keep add up.
        var repeated = 0
        for topic in found { repeated += context.repeatedEntryCount(sessionIndex, topic) }
        if repeated <= context.settings.connections.pendingCursorEntries,
            context.canAffordReply(ofBytes: replyBytes(listing: found, task, sessionIndex))
        {
            chargeRepeatedEntries(repeated, sessionIndex)
            sendCursors(of: found, task, sessionIndex, &turn)
        } else {
            // The subscription is already registered, so a refusal alone would not end it.
            context.evict(connection, &turn)
            turn.refuse(.shortOfMemory, connection, task.reference)
        }
        presence.subscribed(
            task.filter, task.presence, before: before, context.sessions[sessionIndex].participant, generation: nil,
            &turn)
    }

    /// The approximate memory needed to build and encode one topic or one cursor entry of a reply, in bytes.
    private static let replyEntryBytes = 200

    /// Estimates the memory for a subscribe reply. Topics can share one cursor, but the reply repeats it for each.
    private func replyBytes(listing found: [TopicIndex], _ task: SubscribeTask, _ sessionIndex: SessionIndex) -> Int {
        var bytes = 0
        for topic in found {
            var entries = feeds.currentCursor(sessionIndex, topic).entryCount
            if feeds.isStarted(byCommandOf: task, sessionIndex, topic),
                let page = subscriptionLifecycle.page(of: task, topic)
            {
                entries = page.cursorBeforeGaps.entryCount
            }
            bytes += (1 + entries) * Self.replyEntryBytes
            bytes += 2 * context.topics[topic].name.text.utf8.count
        }
        return bytes
    }

    private func sendCursors(
        of found: [TopicIndex], _ task: SubscribeTask, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        var missed: UInt64 = 0
        if !task.resolved.isEmpty {
            for topic in found {
                missed = missed.addingWithSaturation(subscriptionLifecycle.page(of: task, topic)?.missed ?? 0)
            }
        }
        let cursors = found.map { topic -> (topic: TopicName, cursor: Cursor) in
            var start = feeds.currentCursor(sessionIndex, topic)
            if feeds.isStarted(byCommandOf: task, sessionIndex, topic),
                let page = subscriptionLifecycle.page(of: task, topic)
            {
                start = feeds.sharedStart(page, sessionIndex, topic)
            }
            return (topic: context.topics[topic].name, cursor: feeds.summary(of: start, topic, for: task))
        }
        let reply = Reply.subscribed(task.filter, cursors: cursors, recovered: missed == 0, missed: missed)
        turn.answer(reply, connection, task.reference)
        if context.sessions[sessionIndex].isCongested { topicWork.countUnreadTopics(cursors.count, of: connection) }
    }

    /// Starts to deliver one topic's messages to a wildcard subscription. Call this only after the node has replied to
    /// the subscribe request.
    private func release(_ topic: TopicIndex, _ task: SubscribeTask, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        guard feeds.reader(sessionIndex, topic)?.isHeld == true else { return }
        feeds.edit(sessionIndex, topic) { $0.isHeld = false }
        if let page = task.resolvedPage(of: context.topics[topic].definition) {
            catchUp.continueReading(from: page, sessionIndex, topic, &turn)
        } else {
            catchUp.continueCatchUp(sessionIndex, topic, &turn)
        }
    }

    // MARK: Unsubscribing

    /// Finishes an unsubscribe: stops following the topics that no remaining subscription matches. Sends the reply when
    /// all topics are checked.
    private func leave(_ leaving: TopicWork.Leaving, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> TopicWork.Job?
    {
        var leaving = leaving
        let cost = leaving.costPerTopic
        while !leaving.isFinished {
            guard !topicWork.isExhausted else { return .leave(leaving) }
            let limit: Int = min(TopicWork.Leaving.stride, topicWork.topicsLeft(costing: cost))
            var (names, steps) = leaving.names?.nextPortion(of: context.topics.names, limit: limit) ?? ([], 0)
            if !leaving.isFinished {
                let feeds: [TopicIndex] = leaving.feeds.nextPortion(of: context.sessions[sessionIndex], limit: limit)
                names += feeds.compactMap { context.topics[ifKnown: $0]?.name }
                steps += feeds.count
            }
            topicWork.spend(steps, costing: cost)
            for name in names where leaving.wildcards.hasMatch(for: name) {
                guard let topic = context.topics.index(of: name) else { continue }
                subscriptionLifecycle.refresh(sessionIndex, topic, &turn)
            }
        }
        let connection = context.sessions[sessionIndex].connection
        context.sessions[sessionIndex].completeDeferredReply()
        context.sessions[sessionIndex].release(bytes: leaving.filters.pendingBytes + leaving.reference.pendingBytes)
        for filter in leaving.filters { turn.answer(.unsubscribed(filter), connection, leaving.reference) }
        return nil
    }

    // MARK: Permissions

    /// Applies a change of permissions. First stops delivering the topics that the session may no longer read. Then
    /// starts delivering newly readable topics that match its wildcards.
    private func checkAccess(_ check: TopicWork.AccessCheck, _ sessionIndex: SessionIndex, _ turn: inout Turn)
        -> TopicWork.Job?
    {
        var check = check
        let portion = check.walk.nextPortion(of: context.sessions[sessionIndex], limit: topicWork.left)
        topicWork.spend(portion.count)
        for topic in portion { subscriptionLifecycle.checkFeedAccess(sessionIndex, topic, &turn) }
        // Mark the session as checked, even if more access checks are queued for it. This is safe because the newest
        // check runs first, so the session has already been checked against its latest rights.
        if check.walk.isFinished { topicWork.markChecked(context.sessions[sessionIndex].connection) }
        guard check.offersTopics, !context.sessions[sessionIndex].wildcards.isEmpty else {
            return check.walk.isFinished ? nil : .checkAccess(check)
        }
        guard !topicWork.isExhausted else { return .checkAccess(check) }
        let cost = context.sessions[sessionIndex].wildcards.costPerTopic
        var walk: NameWalk = check.names ?? context.sessions[sessionIndex].wildcards.makeNameWalk()
        let (names, steps) = walk.nextPortion(of: context.topics.names, limit: topicWork.topicsLeft(costing: cost))
        // Preparing the walk has visited the wildcards.
        let preparation: Int = check.names == nil ? context.sessions[sessionIndex].wildcards.count : 0
        topicWork.spend(steps + preparation, costing: cost)
        for name in names {
            guard let topic = context.topics.index(of: name), context.sessions[sessionIndex].feeds[topic] == nil else {
                continue
            }
            let filters = context.sessions[sessionIndex].wildcards.matching(name)
            subscriptionLifecycle.joinByWildcard(sessionIndex, topic, matching: filters, isNew: false, &turn)
        }
        check.names = walk
        return walk.isFinished ? nil : .checkAccess(check)
    }

    /// Ends subscriptions. A subscription to one topic ends immediately. A wildcard can match many topics, so this
    /// method returns a job that goes through those topics later.
    private func unsubscribe(
        _ filters: [TopicFilter], number: UInt64, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) -> TopicWork.Leaving {
        let cost = context.sessions[sessionIndex].wildcards.costPerTopic
        // Collect only the wildcards and names that the session is really subscribed to. The client can list many
        // others in `unsubscribe`, beyond its subscription limits. Checking their topics could be slow, and would
        // change nothing.
        var wildcards: [TopicFilter] = []
        var names: [TopicName] = []
        var seen: Set<TopicFilter> = []
        for filter in filters where seen.insert(filter).inserted {
            let tasks = context.sessions[sessionIndex].tasks[filter]?.sorted() ?? []
            // The work budget is measured in topics. Checking 16 tasks takes about as long as processing one topic.
            topicWork.spend(tasks.count / 16, costing: 1)
            for id in tasks {
                // Keep a subscription if the client requested it after this `unsubscribe`. But cancel it if it is for a
                // responder or a group member, because this `unsubscribe` could make the other nodes forget that
                // responder or member.
                if id > number, let task = context.subscriptions[task: id], !task.responds, task.group == nil {
                    continue
                }
                subscriptionLifecycle.abandon(
                    id, .invalidMessage("an unsubscribe cancelled the subscription before it was live"), &turn)
            }
            if let old = context.sessions[sessionIndex].subscriptions[filter] {
                if let name = filter.exact { names.append(name) } else { wildcards.append(filter) }
                presence.chargeLeaving(filter, old, context.sessions[sessionIndex].participant, at: turn.now.monotonic)
            }
            subscriptionLifecycle.removeSubscription(sessionIndex, filter, &turn)
        }
        for topic in names.compactMap({ context.topics.index(of: $0) }).sorted() {
            subscriptionLifecycle.refresh(sessionIndex, topic, &turn)
        }
        // Put the wildcards in a tree, so that each topic is checked only once against all of them.
        return TopicWork.Leaving(
            filters: filters, reference: reference, wildcards: FilterTree<Void>(wildcards), feeds: FeedWalk(),
            names: NameWalk(covering: wildcards), costPerTopic: cost)
    }

    /// Asks the log for the subscription's start position in each of the given topics. This step is skipped if the
    /// subscription wants only new messages.
    ///
    /// - Returns: the topics that the session may read; nil if the subscription was refused.
    private func findStarts(
        _ id: SubscribeTask.ID, in names: [TopicName], _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> [TopicIndex]? {
        guard let task = context.subscriptions[task: id] else { return nil }
        let found = advanceToHeads(names, sessionIndex, &turn)
        for topic in found {
            let definition = context.topics[topic].definition
            if let refusal = refusal(of: task.start(of: definition.name), topic, own: context.ledger.origin) {
                subscriptionLifecycle.abandon(id, refusal, &turn)
                return nil
            }
            guard task.start(of: definition) != nil else { continue }
            context.subscriptions[existingTask: id].unresolved[definition.name] = definition.generation
            if task.filter.exact == nil {
                context.subscriptions[existingTask: id].startCount += 1
                context.sessions[sessionIndex].pendingStarts += 1
            }
            // The queued read also counts towards the session's limit on start positions. Do not add it to the task's
            // `startCount`, because the read stays in the queue even if the task is cancelled.
            context.sessions[sessionIndex].pendingStarts += 1
            context.sessions[sessionIndex].reads.enqueue(
                .resolve(id, definition.name, generation: definition.generation))
        }
        reads.startReads(sessionIndex, &turn)
        return found
    }

    /// Delivers the pending messages of the given topics to their current subscribers. Call this before adding a
    /// subscriber that should get only new messages.
    ///
    /// If too many messages are pending, this method delivers only some of them. The new subscriber then gets the rest
    /// too. That is acceptable, because they were published after its request arrived.
    ///
    /// - Returns: the topics that exist and that the session may read, in the order of `names`.
    private func advanceToHeads(_ names: [TopicName], _ sessionIndex: SessionIndex, _ turn: inout Turn) -> [TopicIndex]
    {
        let names = names.filter { authorizer.readable($0, sessionIndex) != nil }
        deliverer.deliverThroughHeads(of: names, &turn)
        return names.compactMap { authorizer.readable($0, sessionIndex) }
    }

    /// Refuses a cursor that points past the end of the partition to which this node is writing. With such a cursor,
    /// the client would silently skip new messages until the partition reaches the cursor's offset.
    ///
    /// Other partitions are not checked. If a peer is writing to a partition, the client may really be ahead of this
    /// node. If nobody writes to a partition any more, there are no new messages to skip.
    private func refusal(of start: ReadStart?, _ topic: TopicIndex, own: Origin) -> Refusal? {
        guard case .cursor(let cursor) = start else { return nil }
        let state = context.topics[topic]
        let partition = Partition(origin: own, generation: state.definition.generation)
        guard cursor[partition] > state.delivered[partition] else { return nil }
        return .invalidMessage(
            "\"since\" of topic \"\(state.name)\" names offset \(cursor[partition]) of partition \(partition), "
                + "whose last offset is \(state.delivered[partition]): "
                + "subscribe without \"since\", or from the beginning")
    }

    /// Handles the log's answer to the question: where does this subscription start in the topic `name`?
    func resolved(
        _ id: SubscribeTask.ID, _ name: TopicName, _ result: Result<TopicPage, Refusal>, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        guard let generation = context.subscriptions[task: id]?.unresolved.removeValue(forKey: name) else { return }
        switch result {
        case .success(let page):
            if !page.forgotten.isEmpty {
                return subscriptionLifecycle.abandon(id, .cursorTooOld(name, page.forgotten), &turn)
            }
            context.subscriptions[existingTask: id].resolved[name] = (generation, page)
        case .failure(let refusal):
            // A wildcard subscription ignores a topic that was deleted in the meantime. All other errors are reported
            // to the client.
            let isGone =
                context.topics.index(of: name) == nil && context.subscriptions[existingTask: id].filter.exact == nil
            if !isGone { return subscriptionLifecycle.abandon(id, refusal, &turn) }
        }
        guard context.subscriptions[existingTask: id].unresolved.isEmpty,
            !context.subscriptions[existingTask: id].isFindingStarts
        else { return }
        runOrEnqueue(.activate(id), sessionIndex, &turn)
    }

    /// Starts to look up in the log where a subscription begins in one topic. Called when the lookup has reached the
    /// front of its queue.
    func readStart(
        of id: SubscribeTask.ID, in name: TopicName, generation: UInt32,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        context.sessions[sessionIndex].pendingStarts -= 1
        subscriptionLifecycle.resumePostponedStarts(sessionIndex, &turn)
        guard let task = context.subscriptions[task: id] else { return }
        // Without `since`, only the snapshot of a table needs a lookup.
        let start: ReadStart = task.start(of: name) ?? .beginning
        let mode = TopicRead.Mode.resolve(start, through: context.topics.deliveredThrough)
        let purpose = ReadPurpose.resolve(id, context.sessions[sessionIndex].connection, name)
        _ = reads.read(name, generation, mode, for: purpose, sessionIndex, &turn)
    }

    /// Queues an unsubscribe request behind the session's earlier jobs.
    ///
    /// A subscription with a grant (extra rights on its topic) ends immediately, and only the reply waits. Otherwise a
    /// client could keep a revoked grant by queueing many jobs.
    func enqueueUnsubscribe(
        _ filters: [TopicFilter], _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        context.sessions[sessionIndex].deferReply()
        context.sessions[sessionIndex].hold(bytes: filters.pendingBytes + reference.pendingBytes)
        let number = turn.nextNumber()
        if topicWork.isBusy(with: context.sessions[sessionIndex].connection) {
            let granted = filters.filter { filter in
                filter.exact.flatMap { context.sessions[sessionIndex].principal.grants[$0] } != nil
            }
            _ = unsubscribe(granted, number: number, reference, sessionIndex, &turn)
        }
        runOrEnqueue(.unsubscribe(filters, reference, number: number), sessionIndex, &turn)
    }

    /// Drops the jobs of a connection that is closing.
    func closed(_ connection: ConnectionID) { topicWork.forget(connection) }
}
