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
    /// - Parameters:
    ///   - mayStopEarly: whether to stop at a request that must wait. A request waits for undelivered records
    ///     (``Prerequisite``). A request that changes a topic also waits while any loop is busy with earlier changes.
    ///   - arrival: the local sequence number of the node's newest record at some time after the requests arrived. Pass
    ///     it when you submit requests again, so that they need not wait for later records.
    /// - Returns: the number of processed requests. It can be 0 if the first request must wait.
    @discardableResult
    package func execute(
        _ requests: [(connection: ConnectionID, request: Request)], mayStopEarly: Bool = false,
        arrival: UInt64 = .max, at now: Now, into effects: inout [ShardEffect]
    ) -> Int {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        applyTopicChanges(&turn)
        var publishes = PublishBatch()
        var count = 0
        for (connection, request) in requests {
            if mayStopEarly, ledger.hasTopicChangeBacklog, mayChangeTopic(request.command) { break }
            guard let sessionIndex = sessions.index(of: connection) else {
                count += 1
                continue
            }
            // The usual request publishes to a known topic while no records wait. It needs no preparation.
            var known: TopicIndex?
            if case .publish(let publish) = request.command {
                if !isBehind { known = topics.indexWithoutCopying(of: publish.topic) }
            } else {
                sequence(&publishes, &turn)
            }
            if known == nil, !prepare(request, sessionIndex, arrival: arrival, mayWait: mayStopEarly, &turn) { break }
            count += 1
            if sessions.chargeRequest(of: connection, &turn) { counters[.holds] += 1 }
            if case .publish(let publish) = request.command {
                if publishes.entries.isEmpty { publishes.reserve(forUpTo: requests.count) }
                stage(publish, to: known, request.reference, sessionIndex, &publishes, &turn)
            } else {
                perform(request, sessionIndex, &turn)
            }
        }
        sequence(&publishes, &turn)
        return count
    }

    /// Delivers the records that a request needs, as far as they fit into this step. Returns false if the request must
    /// wait for further steps.
    private func prepare(
        _ request: Request, _ sessionIndex: SessionIndex, arrival: UInt64, mayWait: Bool, _ turn: inout Turn
    ) -> Bool {
        if request.command.prerequisite == .allRecords { deliverPending(&turn) }
        guard mayWait else {
            if lacksRecords(for: request.command, arrival: arrival) { deliverAll(&turn) }
            return true
        }
        if isBehind, sessions[sessionIndex].lastWrite > deliveredThrough, !request.mayOvertakeOwnWrites { return false }
        if lacksRecords(for: request.command, arrival: arrival) { return false }
        return createTopicsOnFirstUse(by: request.command, sessionIndex, &turn)
    }

    private func lacksRecords(for command: Command, arrival: UInt64) -> Bool {
        guard isBehind else { return false }
        if deliveredThrough < arrival, command.prerequisite == .allRecords { return true }
        guard hasUnappliedTopicChange else { return false }
        if deliveredThrough < arrival, command.prerequisite == .topicChanges { return true }
        return command.namedTopics.contains(where: isOutdated)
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
        deliverPending(&turn)
        return topics.index(of: name)
    }
}

extension Command {
    /// How many replies the command gets.
    package var replyCount: Int {
        switch self {
        case .subscribe(let subscribe): subscribe.filters.count
        case .unsubscribe(let filters): filters.count
        default: 1
        }
    }
}
