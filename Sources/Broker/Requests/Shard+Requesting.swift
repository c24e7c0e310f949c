import Model

extension Shard {
    func request(
        _ command: Command.Ask, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        let (connection, user) = (sessions[sessionIndex].connection, sessions[sessionIndex].principal.user)
        let permissions: TopicPermissions
        do throws(Refusal) {
            permissions = try authorizeRequest(on: command.topic, sessionIndex, &turn).get()
            if let refusal = requests.refusal(of: command, from: connection, user: user) { throw refusal }
        } catch {
            return turn.refuse(error, connection, reference)
        }
        requests.ask(command, permissions: permissions, reference, sessionIndex, avoiding: peers, &sessions, &turn)
    }

    /// Returns the permissions of a topic, if they allow the session to send a request.
    private func authorizeRequest(
        on name: TopicName, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> Result<TopicPermissions, Refusal> {
        let principal = sessions[sessionIndex].principal
        guard let topic = find(name, &turn) else {
            // If the topic `$query/translate` is missing, no service translates natural-language questions into SQL.
            // Clients of the SQLatte query protocol need to know that. So every user may learn that this topic is
            // missing, regardless of permissions.
            return .failure(
                name == .translations ? .topicUnknown(name) : refusalOfMissing(name, .write, for: principal))
        }
        let definition = topics[topic].definition
        if let refusal = access.requestRefusal(on: name, definition, for: principal) { return .failure(refusal) }
        return .success(TopicPermissions(of: definition))
    }

    /// Repeats a request that has paused, if the requester may still send it.
    private func resumeRequest(_ number: UInt64, _ turn: inout Turn) {
        applyTopicChanges(&turn)
        guard let (connection, name) = requests.requester(of: number), let sessionIndex = sessions.index(of: connection)
        else { return }
        let check = authorizeRequest(on: name, sessionIndex, &turn)
        requests.resume(number, after: check, avoiding: peers, &sessions, &turn)
    }

    /// Ends a pending request if its requester may no longer send it. Call this before an answer is forwarded.
    private func checkRequester(of id: RequestID, _ turn: inout Turn) {
        guard id.origin == ledger.origin, let (connection, name) = requests.requester(of: id.number),
            let sessionIndex = sessions.index(of: connection), let definition = topics[name]?.definition,
            let refusal = access.requestRefusal(on: name, definition, for: sessions[sessionIndex].principal)
        else { return }
        requests.revoke(id.number, refusal, &sessions, &turn)
    }

    /// Returns the reason why a connection cannot answer a topic's requests; nil if it can.
    func respondRefusal(_ filter: TopicFilter, _ sessionIndex: SessionIndex) -> Refusal? {
        guard let name = filter.exact else {
            return .invalidMessage("\"respond\" needs a topic name: \"\(filter)\" is a wildcard")
        }
        if let topic = topics.index(of: name), let refusal = answerRefusal(sessionIndex, topic) { return refusal }
        let announced = announcedCount(for: sessions[sessionIndex].principal.user)
        return requests.registrationRefusal(name, sessions[sessionIndex].connection, announced: announced)
    }

    /// Returns the count to check against this loop's limit on presence entries, before `user` adds an entry.
    ///
    /// Topic members, responders and group members each have an entry. If `user` has few entries, the result is lower
    /// than the real count. This lets the user add an entry even if other users have used up the limit.
    func announcedCount(for user: String) -> Int {
        let total =
            presence.announcedCount + requests.announcedCount + memberships.counts.total + consumers.groups.counts.total
        let own =
            presence.counts[user] + requests.counts[user] + memberships.counts[user] + consumers.groups.counts[user]
        return max(0, total - reserve(beyond: settings.presences, forUserWith: own))
    }

    /// Handles the timeouts that expire at this time.
    func expire(at time: MonotonicTime, _ turn: inout Turn) {
        for item in turn.removeExpired(at: time) {
            switch item {
            case .request(let number): requests.expired(number, &sessions, &turn)
            case .requestPause(let number): resumeRequest(number, &turn)
            case .openRequest(let connection, let number): requests.openExpired(number, of: connection)
            case .openDelivery(let connection, let number): memberships.expired(number, of: connection)
            case .flight(let number): groups.ackTimeoutExpired(number, &topics, &turn)
            }
        }
    }

    /// Fails the pending requests whose responders are on `node`, once the node has been unreachable for
    /// ``ShardSettings/cutOffLimit``.
    func endCutOffRequests(at node: NodeID, _ turn: inout Turn) {
        guard peers.unreachable.contains(node, for: settings.cutOffLimit, at: turn.now.monotonic) else { return }
        requests.cutOff(node, &sessions, &turn)
    }

    // MARK: Messages between event loops

    /// Handles a message from another event loop.
    package func route(_ peerMessage: PeerMessage, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        applyTopicChanges(&turn)
        switch peerMessage {
        case .request(let request):
            let permissions = topics[request.topic].map { TopicPermissions(of: $0.definition) }
            requests.deliverToResponder(request, under: permissions, sessions, &turn)
        case .reply(let id, let payload, let isLast, let session):
            checkRequester(of: id, &turn)
            requests.replied(id, payload, isLast: isLast, from: session, &sessions, &turn)
        case .failed(let id, let reason, let session):
            checkRequester(of: id, &turn)
            requests.failed(id, reason, from: session, &sessions, &turn)
        case .unanswered(let id, let reason, let session):
            requests.unanswered(id, reason, from: session, avoiding: peers, &sessions, &turn)
        case .withdrawn(let id, let connection, let session):
            requests.withdrawn(id, from: connection, session: session, sessions, &turn)
        case .work(let work): deliverOrHold(.queueGroup(work), &turn)
        case .deliveryAcknowledged(let id, let session): groups.acknowledged(id, by: session, &topics, &turn)
        case .deliveryDeclined(let id, let session): groups.declined(id, by: session, &topics, &turn)
        case .ackTimedOut(let id, let connection, let session):
            guard let sessionIndex = sessions.index(of: connection), sessions[sessionIndex].name == session else {
                return
            }
            memberships.recall(id, from: connection, &turn)
        case .directory(let message): route(message, &turn)
        case .consumer(let message): route(message, &turn)
        case .numbering(let message): route(message, &turn)
        case .instruction(let instruction): distribute(instruction, &turn)
        case .census(let id): answerCensus(id, &turn)
        case .counted(let report): monitoring.censusReported(report, &sessions, &turn)
        case .registryProbe(let probe):
            let progress = probe.answer(from: ledger)
            turn.emit(.peerMessage(.registryProgress(progress), to: probe.id.origin.node, loop: probe.id.loop))
        case .registryProgress(let progress): topics.confirmations.recordAnswer(progress, &turn)
        case .webhooksDone: break  // The front sends webhooks.
        case .trace(let order): monitoring.watches.watch(order, view, &turn)
        case .traced(let report): monitoring.traces.collect(report, view, &turn)
        case .users(let list): monitoring.watches.noteUsers(list)
        }
    }

    /// Called when a message to another event loop could not be delivered. Lets the operation that was waiting for the
    /// message retry or end.
    package func lost(_ peerMessage: PeerMessage, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        switch peerMessage {
        case .request(let request): requests.lost(request, avoiding: peers, &sessions, &turn)
        case .consumer(let message): lost(message, &turn)
        case .directory: break
        case .work(let work): groups.declined(work.id, by: work.session, &topics, &turn)
        case .registryProbe(let probe):
            topics.confirmations.lost(probe, lowestWireVersion: ledger.lowestWireVersion, &turn)
        case .webhooksDone, .registryProgress: break
        case .reply(let id, _, _, let session): requests.replyLost(id, from: session, sessions, &turn)
        case .deliveryAcknowledged(let id, let session): groups.resendAcknowledgement(id, from: session, &turn)
        // A node that is too old to read instructions has no clients that follow them.
        case .instruction: if ledger.lowestWireVersion >= peerMessage.needs { instructions.noteLoss() }
        case .numbering, .census, .counted: break
        case .failed, .unanswered, .withdrawn, .deliveryDeclined, .ackTimedOut, .trace, .traced, .users: break
        }
    }
}
