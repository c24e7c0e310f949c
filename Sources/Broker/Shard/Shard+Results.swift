import Model

// Receives the results of the effects that the shard has emitted, and routes them to their handlers.
extension Shard {
    /// Handles the result of a `.read` effect: a page of messages from the log.
    package func page(
        _ id: ReadID, _ result: Result<TopicPage, Refusal>, at now: Now, into effects: inout [ShardEffect]
    ) {
        let reader = self.connection(awaiting: id)
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        // The read may have returned records that the live subscribers have not received yet. Deliver those records to
        // the live subscribers first. Then a client that has finished catching up can switch to live delivery at once.
        if case .success(let page) = result, page.reached > context.topics.deliveredThrough {
            context.deliverPending(&turn)
        }
        let result = result.map(\.withNumberedMessages)
        let mark = context.beginStep()
        defer { context.endStep(mark, of: reader, &turn) }
        switch turn.removePendingRead(of: id) {
        case nil, .describe, .presence, .cluster, .figures, .followedFigures, .trace: return
        case .group(let key): groups.pageRead(id, key, result, &turn)
        case .consumer(let consumer): consumerSender.page(id, result, for: consumer, &turn)
        case .consumerRecords: consumerHandler.recordsRead(result, &turn)
        case .groupRecords: groups.recordsRead(id, result, &turn)
        case .retained(let connection, let lookup): retained.retainedRead(result, lookup, connection, &turn)
        case .bookmark(let lookup): numbering.bookmarkRead(result, for: lookup, &turn)
        case .removal(let name): publisher.removalRead(id, result, of: name, &turn)
        case .history(let connection, let reference, let name, let generation, let rowsOnly):
            reads.endRead(of: connection, &turn) { sessionIndex, turn in
                history.pageRead(
                    result, of: name, generation: generation, rowsOnly: rowsOnly, reference, sessionIndex, &turn)
            }
        case .row(let connection, let reference, let name, let generation, let key):
            reads.endRead(of: connection, &turn) { sessionIndex, turn in
                history.rowRead(result, key: key, of: name, generation: generation, reference, sessionIndex, &turn)
            }
        case .numbered(let connection, let reference, let name, let generation):
            reads.endRead(of: connection, &turn) { sessionIndex, turn in
                numbering.numberedPageRead(result, of: name, generation: generation, reference, sessionIndex, &turn)
            }
        case .resolve(let task, let connection, let name):
            reads.endRead(of: connection, &turn) { sessionIndex, turn in
                topicWorker.resolved(task, name, result, sessionIndex, &turn)
            }
        case .follow(let connection, let topic):
            reads.endRead(of: connection, &turn) { sessionIndex, turn in
                if context.topics[ifKnown: topic] != nil {
                    subscriptionLifecycle.enforceChangedRights(in: topic, &turn)
                }
                guard let refusal = catchUp.pageRead(id, result, sessionIndex, topic, &turn) else { return }
                subscriptionLifecycle.endFeed(sessionIndex, topic, because: refusal, &turn)
            }
        }
    }

    /// Handles the result of a `.report` effect: the status of the node and the cluster.
    package func reported(
        _ id: ReadID, _ result: Result<StatusReport, Refusal>, at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        monitoring.reported(id, result, &turn)
    }

    /// Handles the result of a `.ping` effect: the client has answered the ping.
    package func pingAnswered(
        _ connection: ConnectionID, _ number: UInt64, at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        monitoring.pingAnswered(connection, number, &turn)
    }

    /// Handles the result of a `.measureOutput` effect: how much output is queued for a client.
    package func outputMeasured(
        _ connection: ConnectionID, _ state: OutputState, at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        monitoring.outputMeasured(connection, state, &turn)
    }

    /// Handles the result of a `.presence` effect: the list of who is present in a topic.
    package func presenceListed(
        _ id: ReadID, _ result: Result<PresenceList, Refusal>, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        presence.presenceListed(id, result, &turn)
    }

    /// Handles one chunk of a running query's result.
    package func queried(_ id: QueryID, _ chunk: QueryChunk, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        queries.queried(id, chunk, &turn)
    }

    /// Called when a query could not start, or failed.
    package func queryRefused(_ id: QueryID, _ refusal: Refusal, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        queries.queryRefused(id, refusal, &turn)
    }

    /// Handles the result of a `.verify` effect, which checks a client's token.
    package func verified(
        _ connection: ConnectionID, _ reference: RequestReference, _ result: Result<Principal, Refusal>, at now: Now,
        into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        sessionHandler.verified(connection, reference, result, &turn)
    }

    /// Called when the other nodes have confirmed an `.interest` or `.confirmAnnouncements` effect. Continues the
    /// subscriptions that were waiting for this confirmation.
    package func interestConfirmed(_ id: InterestID, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        interestConfirmed(id, &turn)
    }

    func interestConfirmed(_ id: InterestID, _ turn: inout Turn) {
        for task in context.subscriptions.interestConfirmed(id, &turn) {
            if let consumer = consumers[task] { consumerLifecycle.runSteps(of: consumer, &turn) }
            subscriptionHandler.endWait(of: task, for: id, &turn)
        }
    }

    /// Handles the result of a `.describe` effect: the statistics of a topic.
    package func described(_ id: ReadID, _ result: Result<TopicDescription, Refusal>, into effects: inout [ShardEffect])
    {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        topicHandler.described(id, result, &turn)
    }

    /// Called when everything up to the local sequence number `sequence` is on this node's disk.
    package func durable(through sequence: UInt64, into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        acknowledger.stored(through: sequence, &turn)
    }

    /// Called when a majority of the replicas have stored this node's own writes, up to the local sequence number
    /// `sequence`.
    package func replicated(through sequence: UInt64, into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        acknowledger.replicated(through: sequence, &turn)
    }

    /// Called when all output produced so far has been written to the sockets.
    package func sent(at now: Now) { context.counters.latencies.sent(at: now) }

    /// Handles the result of a `.confirmSending` effect.
    package func sendingConfirmed(into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        sessionHandler.sendingConfirmed(&turn)
    }
}
