import Model

// Routes timer, connection and cluster events to their handlers.
extension Shard {
    /// Opens the session of a connection.
    ///
    /// - Parameters:
    ///   - principal: nil if the client must still authenticate with its first message.
    ///   - rate: the limit in requests per second; nil for no limit. A limit in the shard's settings overrides it.
    ///   - dialect: the client's protocol, as shown to operators.
    package func open(
        _ connection: ConnectionID, session name: String, principal: Principal?, rate: Int? = nil,
        speaking dialect: String = "", from address: AddressKey = 0, at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        sessionHandler.open(
            connection, session: name, principal: principal, rate: rate, speaking: dialect, from: address, &turn)
    }

    /// Opens a *branch*: an additional session on an existing connection. The branch has the same principal as the
    /// connection's main session, but its own cursors in the topics.
    ///
    /// The rate limit and the token's expiry are enforced only on the main session.
    package func open(_ branch: ConnectionID, branching connection: ConnectionID) {
        sessionHandler.open(branch, branching: connection)
    }

    /// Copies the connection's principal to an additional session (a branch). If the rights have changed, rechecks
    /// the branch's permissions. Call this after the connection has authenticated.
    package func adopt(_ branch: ConnectionID, from connection: ConnectionID, into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        sessionHandler.adopt(branch, from: connection, &turn)
    }

    /// Closes the session of a connection. Pending requests get no reply.
    ///
    /// Before you give the connection's index to a new connection, check ``keepsIndex(of:)``.
    ///
    /// - Parameter end: why the session ended. Operators see this when they look up the user. If nil, nothing is
    ///   recorded.
    package func closed(_ connection: ConnectionID, because end: SessionEnd? = nil, into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        guard let sessionIndex = context.sessions.index(of: connection) else { return }
        if let end {
            if monitoring.isTracing { monitoring.traceEnd(end, sessionIndex, &turn) }
            context.sessions.noteEnd(end, of: sessionIndex)
        }
        monitoring.closed(connection, &turn)
        turn.cancel(.token(connection))
        turn.cancel(.firstMessage(connection))
        turn.cancel(.listing(connection))
        turn.cancel(.queuedQueries(connection))
        closedSubscriptions.cancelTasks(of: sessionIndex, &turn)
        topicWorker.closed(connection)
        catchUp.closed(connection)
        barriers.closed(connection)
        requests.closed(sessionIndex, &turn)
        groupMembers.closed(context.sessions[sessionIndex].participant, &turn)
        if let consumer = consumers[connection] { consumerLifecycle.close(consumer, because: nil, &turn) }
        queries.closed(connection, &turn)
        closedSessions.removeFewFeeds(of: sessionIndex, &turn)
        presence.closed(connection, &turn)
        subscriptionLifecycle.closed(sessionIndex, &turn)
        context.delayedPublishers.closed(connection)
        closedSessions.remove(sessionIndex, &turn)
    }

    /// Whether the shard is still removing a closed connection from its topics. If so, the connection may still be on
    /// lists of receivers. Do not reuse its index until the shard emits `.freeIndex`.
    package func keepsIndex(of connection: ConnectionID) -> Bool { context.sessions.keepsFeeds(ofClosed: connection) }

    /// Runs the next round of cleanup for closed sessions now, instead of in a later iteration of the event loop. Each
    /// round removes some of their feeds (the delivery state for each topic), and some of their subscriptions. It also
    /// continues the final saves of their consumers.
    ///
    /// - Returns: false if there was nothing to clean up.
    package func freeClosedFeeds(into effects: inout [ShardEffect]) -> Bool {
        if closedSessions.isEmpty, closedConsumers.isEmpty, closedSubscriptions.isEmpty, finalSaves.isEmpty {
            return false
        }
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        closedSessions.roundIsDue(&turn)
        closedConsumers.roundIsDue(&turn)
        closedSubscriptions.roundIsDue(&turn)
        finalSaves.roundIsDue(&turn)
        return true
    }

    /// Whether the shard is still encoding the final state of closed consumers. A node that stops should wait for this.
    package var isSavingClosedConsumers: Bool { !finalSaves.isEmpty }

    /// Called when the connection's outbound queue exceeds its limit. The session stops getting messages as they
    /// arrive. It catches up from the log instead.
    package func congested(_ connection: ConnectionID, into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        catchUp.congested(connection, &turn)
    }

    /// Called when the connection's outbound queue is below its low watermark. Resumes the work that congestion had
    /// paused, such as catching up from the log.
    package func drained(_ connection: ConnectionID, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        guard let sessionIndex = context.sessions.index(of: connection), context.sessions[sessionIndex].isCongested
        else { return }
        let mark = context.beginStep()
        context.sessions[sessionIndex].isCongested = false
        requests.drained(connection)
        if let consumer = consumers[connection] { consumerSender.serve(consumer, &turn) }
        catchUp.drained(sessionIndex, &turn)
        topicWorker.resumeTopicWork(of: connection, &turn)
        queries.drained(connection, &turn)
        monitoring.drained(connection, &turn)
        context.endStep(mark, of: connection, &turn)
    }

    /// Applies a new access policy. If a session may no longer read a topic, it stops receiving the topic's messages
    /// and is notified.
    package func setAccess(_ policy: AccessPolicy, into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        context.setAccess(policy)
        consumerHandler.wakeDispatchers(&turn)
        for sessionIndex in context.sessions.indexes { sessionHandler.checkAccess(sessionIndex, &turn) }
    }

    /// Called when the node becomes short of memory, and when it recovers. Closing connections does not free the memory
    /// of groups, or of buffers that clients on other nodes can fill. So these get less memory during a shortage.
    package func setShortOfMemory(_ isShort: Bool, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        context.topics.isShortOfMemory = isShort
        numbering.setShortOfMemory(isShort)
        groups.setShortOfMemory(isShort)
        consumerHandler.setShortOfMemory(isShort, &turn)
    }

    /// Called when nodes have started, stopped or become unreachable. Stops routing requests and group messages to
    /// unreachable nodes, and schedules a reassignment of the queue groups' partitions.
    package func peersChanged(_ living: LivingPeers, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        let change = context.updatePeers(living, at: turn.now)
        barriers.peersChanged(at: now.monotonic)
        numbering.renewReports(&turn)
        for node in change.lost {
            turn.schedule(.cutOff(node), at: turn.now.monotonic + context.settings.requests.cutOffLimit)
        }
        groups.peersChanged(change, &turn)
        consumerHandler.peersChanged(&turn)
        if !change.recovered.isEmpty { consumerHandler.wakeDispatchers(&turn) }
    }

    /// How long a connection's timer waits if the loop may not grow. Thousands of timers can wait throughout a
    /// shortage, so a short pause would keep the loop busy with rescheduling them.
    private static var growthPause: Duration { .milliseconds(50) }

    /// Handles the deadlines that are due at `now`, earliest first.
    ///
    /// Thousands can be due at once, so this method stops when it runs out of time or of ``Turn/queuedStepBudget``. The
    /// remaining deadlines stay due, and come first in the next call.
    ///
    /// - Parameter hasTime: called after each deadline. Returns false to stop.
    package func advance(to now: Now, into effects: inout [ShardEffect], while hasTime: () -> Bool = { true }) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        var hasEvicted = false
        let round = turn.startRound()
        while turn.queuedStepBudget > 0, let deadline = turn.removeNextDue(inRound: round) {
            let client = owner(of: deadline)
            // An evicted connection frees its memory only after this call, so the other connections must wait. They
            // also wait if their timers together take too much memory.
            if client != nil, hasEvicted || !context.allowsGrowth() {
                let pause: Duration = hasEvicted ? TopicWork.pause : Self.growthPause
                turn.schedule(deadline, at: now.monotonic + pause)
                guard hasTime() else { return }
                continue
            }
            let mark = context.beginStep()
            switch deadline {
            case .acknowledgements: acknowledger.expire(&turn, abandon: subscriptionLifecycle.abandon)
            case .readyAcknowledgements: acknowledger.roundIsDue(&turn)
            case .cursorNotice(let connection, let topic): feeds.noticeIsDue(connection, topic, &turn)
            case .token(let connection): sessionHandler.tokenIsDue(connection, &turn)
            case .interest(let id): interestConfirmed(id, &turn)
            case .orderReports: numbering.sendOrderReports(&turn)
            case .orderRenewal: numbering.renewReports(&turn)
            case .bookmarkLookup(let number): numbering.lookupIsDue(number, &turn)
            case .census(let number): monitoring.censusIsDue(number, &turn)
            case .censusWalks: monitoring.censusWalksAreDue(&turn)
            case .holdEnd(let connection): context.sessions.holdEnds(connection, &turn)
            case .excessLimit(let connection):
                if context.sessions.limitExcess(connection, &turn) { context.counters[.excesses] += 1 }
            case .firstMessage(let connection): sessionHandler.firstMessageIsDue(connection, &turn)
            case .typing(let connection, let name): presence.typingIsDue(connection, name, &turn)
            case .listing(let connection): reads.listingIsDue(connection, &turn)
            case .queuedQueries(let connection): queries.queuedQueriesAreDue(connection, &turn)
            case .parsing(let length): queries.parsingIsDue(length, &turn)
            case .presenceCount(let name): presence.countIsDue(name, &turn)
            case .subscriberCount(let name): presence.subscriberCountIsDue(name, &turn)
            case .paced(let work): resume(work, &turn)
            case .figures: monitoring.figuresAreDue(&turn)
            case .expiry(let time): expire(at: time, &turn)
            case .cutOff(let node): requests.endCutOffRequests(at: node, &turn)
            case .feedSweeps: catchUp.sweepsAreDue(&turn)
            case .postponedFeeds: catchUp.resumePostponedFeeds(&turn)
            case .parsedPage: catchUp.dropParsedPage()
            case .closedSessions: closedSessions.roundIsDue(&turn)
            case .closedConsumers: closedConsumers.roundIsDue(&turn)
            case .finalSaves: finalSaves.roundIsDue(&turn)
            case .closedSubscriptions: closedSubscriptions.roundIsDue(&turn)
            case .topicWork: topicWorker.workOnTopics(&turn)
            case .topicConfirmations: topicHandler.confirmTopicWrites(&turn)
            case .barrier(let goal): barriers.advance(goal, &turn)
            case .instructions: sessionHandler.instructionsAreDue(&turn)
            case .groups: groups.groupsAreDue(&turn)
            case .groupRecord(let id, let sequence): subscriptionHandler.awaitGroupRecord(id, through: sequence, &turn)
            case .heldDeliveries:
                groupMembers.heldDeliveriesAreDue(
                    &turn, enforceChangedRights: subscriptionLifecycle.enforceChangedRights(inTopicNamed:_:))
            case .consumer(let id, let deadline): consumerHandler.consumerIsDue(id, deadline, &turn)
            case .consumerGroup(let key): consumerHandler.placeDispatcher(of: key, &turn)
            case .directory(let deadline): consumerHandler.directoryIsDue(deadline, &turn)
            case .traces: monitoring.renewTraces(&turn)
            case .traceOrders: monitoring.endExpiredOrders(&turn)
            case .receipts: monitoring.receiptsAreDue(&turn)
            }
            if !context.endStep(mark, of: client, &turn) { hasEvicted = true }
            guard hasTime() else { return }
        }
    }

    /// The connection whose work a deadline continues. Returns nil for shared work, and for timeouts of a session.
    private func owner(of deadline: Deadline) -> ConnectionID? {
        switch deadline {
        case .listing(let connection), .queuedQueries(let connection): connection
        case .consumer(let id, _): consumers[id]?.connection
        default: nil
        }
    }

    private func resume(_ work: PacedWork, _ turn: inout Turn) {
        switch work {
        case .ordinaryCounts: presence.announceWaitingCounts(ofSystemTopics: false, &turn)
        case .systemCounts: presence.announceWaitingCounts(ofSystemTopics: true, &turn)
        case .countNotices: presence.reportWaitingCounts(&turn)
        case .departures: presence.announceWaitingDepartures(&turn)
        case .unusedInterests: context.subscriptions.withdrawUnusedInterests(&turn)
        }
    }

    /// Called when someone on any node has joined, left, changed their state, or started or stopped typing.
    package func presenceChanged(_ events: [PresenceEvent], at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        context.applyTopicChanges(&turn)
        for event in events {
            subscriptionLifecycle.enforceChangedRights(inTopicNamed: event.key.scope.topic, &turn)
            switch event.key.scope.kind {
            case .member: presence.memberChanged(event, &turn)
            case .subscribers: presence.subscriberCountChanged(event.key.scope.topic, to: event.count, &turn)
            case .typing: presence.typingChanged(event, &turn)
            case .responder: requests.responderChanged(event, &turn)
            case .sharingConsumer: consumerHandler.sharingMemberChanged(event, &turn)
            case .groupMember: groups.memberChanged(event, &turn)
            }
        }
    }

    /// Handles the next portion of the timeouts that expire at this time.
    private func expire(at time: MonotonicTime, _ turn: inout Turn) {
        for item in turn.removeExpired(at: time) {
            switch item {
            case .request(let number): requests.expired(number, &turn)
            case .requestPause(let number): requests.resumeRequest(number, &turn)
            case .openRequest(let connection, let number): requests.openExpired(number, of: connection)
            case .openDelivery(let connection, let number): groupMembers.expired(number, of: connection)
            case .flight(let number): groups.ackTimeoutExpired(number, &turn)
            }
        }
    }

    /// Starts the queue groups and the consumers: loads their progress from the log.
    package func startQueueGroups(at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        groups.loadProgress(&turn)
        consumerHandler.loadDirectory(&turn)
    }

    /// Prepares for a clean shutdown. Groups that use acknowledgements stop delivering messages and save their
    /// progress.
    ///
    /// - Returns: true if no message is in flight. If false, more acknowledgements may arrive, so call this method
    ///   again later to save them.
    package func pauseGroups(at now: Now, into effects: inout [ShardEffect]) -> Bool {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        return groups.pause(&turn)
    }

    /// Discards the last will of a connection's consumer, so that the will is never published.
    ///
    /// Call this as soon as the client asks to close the consumer without publishing the will. Do not wait until the
    /// node runs the client's request. Another connection could take over the consumer before then, and a takeover
    /// publishes the will.
    package func discardWill(of connection: ConnectionID) { consumers[connection]?.hasWill = false }

    /// Prepares a connection to move to another node. From now on, its queue groups give new messages to other members.
    ///
    /// - Returns: true if the connection has no message left to acknowledge.
    package func stopGroupDeliveries(to connection: ConnectionID) -> Bool {
        groupMembers.stopDeliveries(to: connection)
    }

    /// Resumes dispatching after a shutdown was cancelled.
    package func resumeGroups(at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        groups.resume(&turn)
    }

    /// Sends the other nodes the list of users who are connected to this event loop, if the list has changed.
    package func shareUsers(at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        monitoring.shareUsers(&turn)
    }
}
