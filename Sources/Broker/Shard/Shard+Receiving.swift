import Model

extension Shard {
    /// Processes one request.
    package func execute(
        _ request: Request, from connection: ConnectionID, at now: Now,
        into effects: inout [ShardEffect]
    ) {
        execute([(connection, request)], at: now, into: &effects)
    }

    /// Processes requests in order. Consecutive publishes are sequenced together.
    ///
    /// If `mayStopEarly` is true, processing stops in these cases:
    /// - The requests have updated more subscriptions than ``ShardSettings/subscriptionUpdatesPerTurn`` allows.
    /// - The next request may change a topic, and a loop is still busy with earlier topic changes. See ``needsPause``.
    /// - `inSteps` is true, and the next request must wait for records that are not delivered yet.
    ///
    /// - Parameter inSteps: whether the shard may leave records undelivered. If so, check ``isBehind`` afterwards.
    /// - Returns: the number of processed requests. It can be 0 if the first request must wait.
    @discardableResult
    package func execute(
        _ requests: [(connection: ConnectionID, request: Request)], mayStopEarly: Bool = false, inSteps: Bool = false,
        at now: Now, into effects: inout [ShardEffect]
    ) -> Int {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        let mayWait = mayStopEarly && inSteps
        if !mayWait {
            applyTopicChanges(&turn)
        } else if hasUnappliedTopicChange {
            // If this step does not reach the change, the requests below wait for it.
            startDelivery(&turn)
        }
        topicWork.updates.batchStarted()
        var publishes = PublishBatch()
        var count = 0
        for (connection, request) in requests {
            if mayStopEarly, mustPostpone(request.command) { break }
            guard let sessionIndex = sessions.index(of: connection) else {
                count += 1
                continue
            }
            if mayWait, isBehind || !request.command.isPublish {
                if !request.command.isPublish { sequence(&publishes, inSteps: true, &turn) }
                if mustWaitForDelivery(request, sessionIndex, &turn) { break }
                applyTopicChanges(&turn)
            }
            count += 1
            if sessions.chargeRequest(of: connection, &turn) { counters[.holds] += 1 }
            if case .publish(let publish) = request.command {
                if publishes.entries.isEmpty { publishes.reserve(forUpTo: requests.count) }
                stage(publish, request.reference, sessionIndex, &publishes, &turn)
            } else {
                sequence(&publishes, inSteps: inSteps, &turn)
                deliverOwnMessages(before: request, sessionIndex, &turn)
                perform(request, sessionIndex, &turn)
            }
        }
        sequence(&publishes, inSteps: inSteps, &turn)
        topicWork.updates.batchEnded()
        return count
    }

    /// Whether requests that change topics must wait. If so, the loop must first serve its sockets and then call
    /// ``loopPaused()``.
    package var needsPause: Bool { topicWork.updates.sincePause > settings.subscriptionUpdatesPerTurn }

    /// Called when the loop has served its sockets.
    package func loopPaused() { topicWork.updates.loopPaused() }

    private func mustPostpone(_ command: Command) -> Bool {
        if topicWork.updates.inBatch > settings.subscriptionUpdatesPerTurn { return true }
        return (needsPause || ledger.hasTopicChangeBacklog) && mayChangeTopic(command)
    }

    /// Whether a command may create, change or delete a topic. Some topics are created on first use.
    private func mayChangeTopic(_ command: Command) -> Bool {
        switch command {
        case .createTopic, .changeTopic, .destroyTopic: true
        case .publish(let publish): topics.index(of: publish.topic) == nil
        case .subscribe(let subscribe): subscribe.filters.compactMap(\.exact).contains { topics.index(of: $0) == nil }
        default: false
        }
    }

    private func perform(
        _ request: Request, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        let reference = request.reference
        if let refusal = admit(request.command, sessionIndex, at: turn.now) {
            for _ in 0..<request.command.replyCount { turn.refuse(refusal, connection, reference) }
            return
        }
        switch request.command {
        case .publish: preconditionFailure("publishes are staged, not performed")
        case .subscribe(let subscribe):
            self.subscribe(subscribe, reference, sessionIndex, &turn)
        case .unsubscribe(let filters):
            sessions[sessionIndex].deferReply()
            sessions[sessionIndex].hold(bytes: filters.pendingBytes + reference.pendingBytes)
            let number = turn.nextNumber()
            runOrEnqueue(.unsubscribe(filters, reference, number: number), sessionIndex, &turn)
        case .createTopic(let create):
            createTopic(create, reference, sessionIndex, &turn)
        case .destroyTopic(let name):
            destroyTopic(name, reference, sessionIndex, &turn)
        case .changeTopic(let name, let retention, let permission):
            changeTopic(
                name, retention, permission, reference, sessionIndex, &turn)
        case .listTopics(let list): listTopics(list, reference, sessionIndex, &turn)
        case .describeTopic(let name):
            describeTopic(name, reference, sessionIndex, &turn)
        case .topicPermission(let name):
            topicPermission(name, reference, sessionIndex, &turn)
        case .history(let history):
            readHistory(history, reference, sessionIndex, &turn)
        case .numberedHistory(let history): readNumbered(history, reference, sessionIndex, &turn)
        case .instruct(let instruction): instruct(instruction, reference, sessionIndex, &turn)
        case .census: startCensus(reference, sessionIndex, &turn)
        case .row(let name, let key): readRow(name, key, reference, sessionIndex, &turn)
        case .retained(let filter, let last): readRetained(filter, after: last, reference, sessionIndex, &turn)
        case .query(let query): startQuery(query, reference, sessionIndex, &turn)
        case .cancelQuery(let id): cancelQueries(id, reference, sessionIndex, &turn)
        case .presence(let name):
            listPresence(name, reference, sessionIndex, &turn)
        case .setPresence(let name, let state):
            presence.setState(name, state, reference, sessions[sessionIndex].participant, &turn)
        case .typing(let name, let isTyping, let state):
            setTyping(name, isTyping, state, reference, sessionIndex, &turn)
        case .authenticate(let token):
            sessions[sessionIndex].deferReply()
            turn.emit(.verify(connection, reference, token: token))
        case .assume(let principal): authenticate(sessionIndex, as: principal, reference, &turn)
        case .watchOccupancy(let names):
            presence.watch(names, for: connection, &turn)
            turn.answer(.pong, connection, reference)
        case .request(let ask): self.request(ask, reference, sessionIndex, &turn)
        case .reply(let reply): requests.reply(reply, reference, sessions[sessionIndex].participant, &turn)
        case .acknowledge(let number):
            memberships.acknowledge(number, reference, sessions[sessionIndex].participant, &turn)
        case .consumer(let command): perform(command, reference, sessionIndex, &turn)
        case .cluster, .figures, .followFigures:
            askForReport(request.command, reference, sessionIndex, &turn)
        case .trace(let trace): startTrace(trace, reference, sessionIndex, &turn)
        case .ping: turn.answer(.pong, connection, reference)
        case .close(let code, let reason): turn.emit(.close(connection, code: code, reason: reason))
        case .refuse(let refusal): turn.refuse(refusal, connection, reference)
        }
    }

    /// Returns nil if the command may run. Returns a refusal if the client is not authenticated, its token has expired,
    /// or too many of its requests are pending.
    func admit(_ command: Command, _ sessionIndex: SessionIndex, at now: Now) -> Refusal? {
        switch command {
        case .ping, .close, .refuse, .assume: return nil
        case .authenticate:
            // An unauthenticated client can have only one token checked at a time.
            let limit = sessions[sessionIndex].isUnauthenticated ? 1 : settings.pendingRequestsPerConnection
            return sessions[sessionIndex].pendingCount < limit ? nil : .rateLimited
        default: return admitRequest(sessionIndex, at: now)
        }
    }

    /// Returns a refusal if the session has too many or too large pending requests, or no valid authentication.
    func admitRequest(_ sessionIndex: SessionIndex, at now: Now) -> Refusal? {
        if sessions[sessionIndex].pendingCount >= settings.pendingRequestsPerConnection { return .rateLimited }
        if sessions[sessionIndex].pendingBytes >= settings.pendingBytesPerConnection { return .rateLimited }
        if sessions[sessionIndex].isUnauthenticated { return .authenticationRequired }
        if let expiry = sessions[sessionIndex].principal.expiry, expiry <= now.wall { return .authenticationExpired }
        return nil
    }

    /// Finds a topic by name. If this loop does not know the topic, it first processes the records in its mailbox,
    /// because one of them may create the topic.
    func find(
        _ name: TopicName, _ turn: inout Turn
    ) -> TopicIndex? {
        if let topic = topics.indexWithoutCopying(of: name) { return topic }
        // Delivering a backlog can take long, so do it only if a topic has changed.
        if !isBehind || hasUnappliedTopicChange { deliver(ledger.drainMailbox(), &turn) }
        return topics.index(of: name)
    }
}

extension Command {
    fileprivate var isPublish: Bool {
        if case .publish = self { true } else { false }
    }

    /// How many replies the command gets.
    package var replyCount: Int {
        switch self {
        case .subscribe(let subscribe): subscribe.filters.count
        case .unsubscribe(let filters): filters.count
        default: 1
        }
    }
}
