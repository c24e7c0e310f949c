import Model

// Routes client commands, log records and messages from other event loops to their handlers.
extension Shard {
    /// Processes one request.
    package func execute(
        _ request: Request, from connection: ConnectionID, at now: Now, into effects: inout [ShardEffect]
    ) { execute([(connection, request)], at: now, into: &effects) }

    /// Processes requests in order. Consecutive publishes get their sequence numbers as one batch.
    ///
    /// If `mayStopEarly` is true, processing stops before any of these requests:
    /// - A request that depends on undelivered records (``Prerequisite``). If `mayStopEarly` is false, such a request
    ///   is refused.
    /// - A heavy publisher's message, while the node has a write backlog. If `mayStopEarly` is false, it is refused.
    /// - A write to a table whose ``RowDeletionQueue`` is full, or a change of a private table's permission while the
    ///   session has writes in that queue. If `mayStopEarly` is false, they are refused.
    /// - A request that must wait for other nodes (``Barriers``). If `mayStopEarly` is false, it fails.
    /// - The second authentication request in `requests`.
    /// - A request that could change a topic, if too many topic changes are already pending.
    ///
    /// - Parameter arrival: nil for new requests. For a retry, pass the result that ``markArrival()`` had when the
    ///   requests were first postponed.
    /// - Returns: the number of processed requests. It is 0 if the first request must wait.
    @discardableResult package func execute(
        _ requests: [(connection: ConnectionID, request: Request)], mayStopEarly: Bool = false, arrival: Arrival? = nil,
        at now: Now, into effects: inout [ShardEffect]
    ) -> Int {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        context.applyTopicChanges(&turn)
        var publishes = publisher.beginBatch()
        barriers.beginBatch()
        var count = 0
        var hasToken = false
        // Access each request by index, to avoid copying it. Most requests are publishes that can run at once, and
        // copying one would take as long as checking it.
        for index in requests.indices {
            let (connection, command) = (requests[index].connection, requests[index].request.command)
            if mayStopEarly, context.ledger.hasTopicChangeBacklog, mayChangeTopic(command) { break }
            guard let sessionIndex = context.sessions.index(of: connection) else {
                count += 1
                continue
            }
            var mustWait = false
            if case .publish(let publish) = command {
                mustWait =
                    publisher.mustWait(publish, sessionIndex, &publishes, &turn)
                    || (mayStopEarly && publisher.mustWaitForRowDeletions(in: publish.topic))
                // A publish needs no preparation if its topic is known and there is no delivery backlog.
                if !mustWait, !deliverer.isBehind, !context.delayedPublishers.hasDeletions,
                    let topic = context.topics.indexWithoutCopying(of: publish.topic),
                    !barriers.mayDelay(publish, to: topic)
                {
                    count += 1
                    chargeRequest(of: connection, &turn)
                    publisher.stage(
                        publish, to: topic, requests[index].request.reference, sessionIndex, &publishes, &turn)
                    continue
                }
            } else {
                // Stop at the second `authenticate` request, and leave it for the next call of `execute`. Verifying a
                // token can take a millisecond.
                if mayStopEarly, case .authenticate = command, exchange(&hasToken, with: true) { break }
                publisher.sequence(&publishes, &turn)
            }
            let request = requests[index].request
            var verdict = Barriers.Verdict.wait
            if let refusal = gate.refusalOfDelayed(command, sessionIndex, at: now) {
                verdict = .refuse(refusal)
            } else if !mustWait,
                gate.prepare(request, sessionIndex, arrival: arrival?.sequence ?? .max, mayWait: mayStopEarly, &turn)
            {
                verdict = barriers.admit(command, sessionIndex, arrival: arrival, mayWait: mayStopEarly, &turn)
            }
            if case .refuse(let refusal) = verdict {
                count += 1
                chargeRequest(of: connection, &turn)
                publisher.sequence(&publishes, &turn)
                turn.refuse(refusal, connection, request.reference)
                continue
            }
            if case .wait = verdict {
                let sender = context.sessions[sessionIndex].sender
                if mustWait { context.delayedPublishers.publishWaited(on: sender, at: turn.now.monotonic) }
                if mayStopEarly { break }
                publisher.sequence(&publishes, &turn)
                for _ in 0..<request.command.replyCount { turn.refuse(.loopIsBehind, connection, request.reference) }
                count += 1
                continue
            }
            count += 1
            chargeRequest(of: connection, &turn)
            if case .publish(let publish) = request.command {
                let doubt: Refusal? = if case .runInDoubt(let refusal) = verdict { refusal } else { nil }
                publisher.stage(publish, to: nil, doubt: doubt, request.reference, sessionIndex, &publishes, &turn)
            } else if context.isEvicted(sessionIndex) {
                performAfterEviction(request, sessionIndex, &turn)
            } else {
                let mark = context.beginStep()
                perform(request, sessionIndex, &turn)
                context.endStep(mark, of: command.managesTopic ? nil : connection, &turn)
            }
        }
        if count < requests.count, let waiting = context.sessions.index(of: requests[count].connection) {
            context.delayedPublishers.extendDelay(of: context.sessions[waiting].sender, at: now.monotonic)
        }
        publisher.endBatch(&publishes, &turn)
        return count
    }

    private func chargeRequest(of connection: ConnectionID, _ turn: inout Turn) {
        if context.sessions.chargeRequest(of: connection, &turn) { context.counters[.holds] += 1 }
    }

    /// Whether a command may create, change or delete a topic. Some topics are created on first use.
    private func mayChangeTopic(_ command: Command) -> Bool {
        switch command {
        case .createTopic, .changeTopic, .destroyTopic: true
        case .publish(let publish): context.topics.index(of: publish.topic) == nil
        case .subscribe(let subscribe):
            subscribe.filters.compactMap(\.exact).contains { context.topics.index(of: $0) == nil }
        default: false
        }
    }

    /// Refuses content that bypasses the ledger, while the node is fenced.
    private func fenceRefusal(of command: Command) -> Refusal? {
        switch command {
        case .request, .setPresence, .typing(_, true, _): context.ledger.fenceReason.map { Refusal.unavailable($0) }
        default: nil
        }
    }

    /// Counts the changes that a command makes on other nodes, and refuses it if its user is suspended. Topics, rows,
    /// subscriptions and consumers are counted where they are stored.
    private func suspensionRefusal(of command: Command, _ sessionIndex: SessionIndex) -> Refusal? {
        let count: Int
        switch command {
        case .setPresence, .typing(_, true, _): count = 1
        // An open request waits on the responder's node. Small ones take little memory there.
        case .request(let ask): count = ask.payload.count / (16 << 10)
        default: return nil
        }
        return count == 0 || context.admitChanges(count, of: sessionIndex) ? nil : .userSuspended
    }

    /// Performs only commands that finish something. Refusing those would repeat deliveries or publish a will.
    private func performAfterEviction(_ request: Request, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        switch request.command {
        case .acknowledge, .consumer(.acknowledge), .consumer(.confirmReceipt), .consumer(.close):
            let mark = context.beginStep()
            perform(request, sessionIndex, &turn)
            context.endStep(mark, of: nil, &turn)
        default:
            let connection = context.sessions[sessionIndex].connection
            for _ in 0..<request.command.replyCount { turn.refuse(.shortOfMemory, connection, request.reference) }
        }
    }

    private func perform(_ request: Request, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        let reference = request.reference
        if let refusal = authorizer.admit(request.command, sessionIndex, at: turn.now)
            ?? fenceRefusal(of: request.command) ?? suspensionRefusal(of: request.command, sessionIndex)
        {
            for _ in 0..<request.command.replyCount { turn.refuse(refusal, connection, reference) }
            return
        }
        switch request.command {
        case .publish: preconditionFailure("publishes are staged, not performed")
        case .subscribe(let subscribe): subscriptionHandler.subscribe(subscribe, reference, sessionIndex, &turn)
        case .unsubscribe(let filters): topicWorker.enqueueUnsubscribe(filters, reference, sessionIndex, &turn)
        case .createTopic(let create): topicHandler.createTopic(create, reference, sessionIndex, &turn)
        case .destroyTopic(let name): topicHandler.destroyTopic(name, reference, sessionIndex, &turn)
        case .changeTopic(let name, let retention, let permission):
            topicHandler.changeTopic(name, retention, permission, reference, sessionIndex, &turn)
        case .listTopics(let list): topicHandler.listTopics(list, reference, sessionIndex, &turn)
        case .describeTopic(let name): topicHandler.describeTopic(name, reference, sessionIndex, &turn)
        case .topicPermission(let name): topicHandler.topicPermission(name, reference, sessionIndex, &turn)
        case .history(let read): history.readHistory(read, reference, sessionIndex, &turn)
        case .numberedHistory(let read): numbering.readNumbered(read, reference, sessionIndex, &turn)
        case .instruct(let instruction): sessionHandler.instruct(instruction, reference, sessionIndex, &turn)
        case .census: monitoring.startCensus(reference, sessionIndex, &turn)
        case .row(let name, let key): history.readRow(name, key, reference, sessionIndex, &turn)
        case .retained(let filter, let last): retained.readRetained(filter, after: last, reference, sessionIndex, &turn)
        case .query(let query): queries.startQuery(query, reference, sessionIndex, &turn)
        case .cancelQuery(let id): queries.cancelQueries(id, reference, sessionIndex, &turn)
        case .presence(let name): presence.listPresence(name, reference, sessionIndex, &turn)
        case .setPresence(let name, let state):
            presence.setState(name, state, reference, context.sessions[sessionIndex].participant, &turn)
        case .typing(let name, let isTyping, let state):
            presence.setTyping(name, isTyping, state, reference, sessionIndex, &turn)
        case .authenticate(let token): sessionHandler.verify(token, reference, sessionIndex, &turn)
        case .assume(let principal): sessionHandler.authenticate(sessionIndex, as: principal, reference, &turn)
        case .watchOccupancy(let names):
            presence.watch(names, for: connection, &turn)
            turn.answer(.pong, connection, reference)
        case .request(let ask): requests.request(ask, reference, sessionIndex, &turn)
        case .reply(let reply): requests.reply(reply, reference, context.sessions[sessionIndex].participant, &turn)
        case .acknowledge(let number):
            groupMembers.acknowledge(number, reference, context.sessions[sessionIndex].participant, &turn)
        case .consumer(let command): consumerHandler.perform(command, reference, sessionIndex, &turn)
        case .cluster, .figures, .followFigures:
            monitoring.askForReport(request.command, reference, sessionIndex, &turn)
        case .trace(let trace): monitoring.startTrace(trace, reference, sessionIndex, &turn)
        case .ping: turn.answer(.pong, connection, reference)
        case .close(let code, let reason): turn.emit(.close(connection, code: code, reason: reason))
        case .refuse(let refusal): turn.refuse(refusal, connection, reference)
        }
    }

    /// Returns whether any records are waiting for delivery, even in the mailbox. If so, call
    /// ``deliverStep(takingAtMost:at:into:)`` next.
    ///
    /// - Parameter count: the maximum number of records to move from the mailbox to the ``DeliveryBacklog``.
    package func checkMailbox(takingAtMost count: Int) -> Bool {
        deliverer.fillBacklog(takingAtMost: count)
        return deliverer.isBehind
    }

    /// Delivers the next few records, in sequence order. Records arrive in the event loop's mailbox, and then wait in
    /// the ``DeliveryBacklog`` until they are delivered.
    ///
    /// - Parameter count: the maximum number of records to move from the mailbox to the backlog at once.
    /// - Returns: whether there were any records.
    @discardableResult package func deliverStep(takingAtMost count: Int, at now: Now, into effects: inout [ShardEffect])
        -> Bool
    {
        let hadBacklog = deliverer.hasBacklog
        deliverer.fillBacklog(takingAtMost: count)
        guard deliverer.hasBacklog else { return false }
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        deliverer.deliverStep(&turn)
        // New records may have arrived in the mailbox while the shard was delivering older ones. Nothing will wake the
        // event loop for the new records, so fetch them now.
        if hadBacklog { deliverer.fillBacklog(takingAtMost: count) }
        return true
    }

    /// Handles a message from another event loop.
    package func route(_ peerMessage: PeerMessage, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        context.applyTopicChanges(&turn)
        switch peerMessage {
        case .request(let request):
            subscriptionLifecycle.enforceChangedRights(inTopicNamed: request.topic, &turn)
            requests.deliverToResponder(request, &turn)
        case .reply(let id, let payload, let isLast, let session):
            requests.replied(id, payload, isLast: isLast, from: session, &turn)
        case .failed(let id, let reason, let session): requests.failed(id, reason, from: session, &turn)
        case .unanswered(let id, let reason, let session): requests.unanswered(id, reason, from: session, &turn)
        case .withdrawn(let id, let connection, let session):
            requests.withdrawn(id, from: connection, session: session, &turn)
        case .work(let work):
            subscriptionLifecycle.enforceChangedRights(inTopicNamed: work.key.topic, &turn)
            groupMembers.deliverOrHold(.queueGroup(work), &turn)
        case .deliveryAcknowledged(let id, let session): groups.acknowledged(id, by: session, &turn)
        case .deliveryDeclined(let id, let session): groups.declined(id, by: session, &turn)
        case .ackTimedOut(let id, let connection, let session):
            groupMembers.ackTimedOut(id, connection, session: session, &turn)
        case .directory(let message):
            let mark = context.beginStep()
            consumerHandler.route(message, &turn)
            context.endStep(mark, of: owner(of: message), &turn)
        case .consumer(let message): consumerHandler.route(message, &turn)
        case .numbering(let message): numbering.route(message, &turn)
        case .instruction(let instruction): sessionHandler.distribute(instruction, &turn)
        case .census(let id): monitoring.answerCensus(id, &turn)
        case .counted(let report): monitoring.censusReported(report, &turn)
        case .registryProbe(let probe):
            let progress = probe.answer(from: context.ledger, at: turn.now.wall)
            turn.emit(.peerMessage(.registryProgress(progress), to: probe.id.origin.node, loop: probe.id.loop))
        case .registryProgress(let progress):
            context.topics.confirmations.recordAnswer(progress, &turn)
            sessionHandler.probeAnswered(progress, &turn)
        case .positionProbe(let probe):
            let report = probe.answer(from: context.ledger)
            turn.emit(.peerMessage(.positionReport(report), to: probe.id.origin.node, loop: probe.id.loop))
        case .positionReport(let report): barriers.record(report, &turn)
        case .webhooksDone: break  // The front sends webhooks.
        case .trace(let order): monitoring.watch(order, &turn)
        case .traced(let report): monitoring.collectTrace(report, &turn)
        case .users(let list): monitoring.noteUsers(list)
        }
    }

    /// The connection that is responsible for the memory that a message makes the shard allocate.
    private func owner(of message: DirectoryMessage) -> ConnectionID? {
        switch message {
        case .granted(let id, _, _), .saved(let id, _): consumers[id]?.connection
        default: nil
        }
    }

    /// Called when a message could not be delivered to another event loop. The operation that depends on the message
    /// then either tries again or ends. The runtime may pass only the message's ``PeerMessage/lossReport``.
    package func lost(_ peerMessage: PeerMessage, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        switch peerMessage {
        case .request(let request): requests.lost(request, &turn)
        case .consumer(let message): consumerHandler.lost(message, &turn)
        case .directory: break
        case .work(let work): groups.declined(work.id, by: work.session, &turn)
        case .registryProbe(let probe):
            context.topics.confirmations.lost(probe, lowestWireVersion: context.ledger.lowestWireVersion, &turn)
        case .webhooksDone, .registryProgress, .positionProbe, .positionReport: break
        case .reply(let id, _, _, let session): requests.replyLost(id, from: session, &turn)
        case .deliveryAcknowledged(let id, let session): groups.resendAcknowledgement(id, from: session, &turn)
        // Report a lost instruction only if all nodes support ``UserInstruction``. An older node can never receive an
        // instruction. That loss is harmless, because instructions do not apply to an older node's clients.
        case .instruction: if context.ledger.lowestWireVersion >= peerMessage.needs { sessionHandler.instructionLost() }
        case .numbering, .census, .counted: break
        case .failed, .unanswered, .withdrawn, .deliveryDeclined, .ackTimedOut, .trace, .traced, .users: break
        }
    }

    /// The local sequence number of the last record that was delivered.
    package var deliveredThrough: UInt64 { context.topics.deliveredThrough }

    /// Whether anybody on this loop waits for new messages.
    package var hasReceivers: Bool { deliverer.hasReceivers }

    /// Whether records are waiting for delivery. If so, the loop must call ``deliverStep(takingAtMost:at:into:)``
    /// without waiting for a wake-up.
    package var isBehind: Bool { deliverer.isBehind }

    /// Whether the shard has taken records from the mailbox that it has not delivered yet.
    package var hasBacklog: Bool { deliverer.hasBacklog }

    /// Holds back all records with a local sequence number above `sequence`. This lets the loop run its
    /// ``WaitingInputs`` before it delivers those records. Pass nil when no input is waiting.
    package func holdRecords(after sequence: UInt64?) { deliverer.holdRecords(after: sequence) }

    /// Whether delivery is paused so that the next record does not overtake an earlier input to this event loop. See
    /// ``holdRecords(after:)`` and ``DeliveryFence``.
    package var isDeliveryHeld: Bool { deliverer.isHeld }
}

extension Command {
    /// Whether the command only creates, changes or deletes a topic. Closing its connection would free no memory.
    fileprivate var managesTopic: Bool {
        switch self {
        case .createTopic, .changeTopic, .destroyTopic: true
        default: false
        }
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
