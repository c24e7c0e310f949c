import Model

extension Shard {
    /// Checks the presence limits for a subscription that other clients can see, just before it becomes active. Returns
    /// nil if the subscription is allowed.
    func joinRefusal(_ task: SubscribeTask, _ sessionIndex: SessionIndex, at now: MonotonicTime) -> Refusal? {
        guard task.presence == .member || task.channel.occupancy.contains(.counted), let name = task.filter.exact
        else { return nil }
        let announced = announcedCount(for: sessions[sessionIndex].principal.user)
        return presence.joinRefusal(task, in: name, of: sessions[sessionIndex], announced: announced, at: now)
    }

    func setTyping(
        _ name: TopicName, _ isTyping: Bool, _ state: [UInt8], _ reference: RequestReference,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        guard let topic = authorize(.write, name, reference, sessionIndex, &turn) else { return }
        let generation = topics[topic].definition.generation
        if !isTyping {
            presence.stopTyping(name, connection, &turn)
        } else if !presence.startTyping(name, generation: generation, state, sessions[sessionIndex].participant, &turn)
        {
            return turn.refuse(.rateLimited, connection, reference)
        }
        turn.answer(.typingNoted(name), connection, reference)
    }

    /// Called when someone on any node has joined, left, changed their state, or started or stopped typing.
    package func presenceChanged(
        _ events: [PresenceEvent], at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        applyTopicChanges(&turn)
        for event in events {
            switch event.key.scope.kind {
            case .member where isOfOtherGeneration(event): presence.formerMemberChanged(event, &turn)
            case .member: presence.memberChanged(event, &turn)
            case .subscribers: presence.subscriberCountChanged(event.key.scope.topic, to: event.count, &turn)
            case .typing: typingChanged(event, &turn)
            case .responder: requests.responderChanged(event, &sessions, &turn)
            case .sharingConsumer: sharingMemberChanged(event, &turn)
            case .groupMember: groups.memberChanged(event, &topics, &turn)
            }
        }
    }

    /// Whether an event belongs to another topic with the same name. The topic can be replaced while the event waits in
    /// this loop's queue.
    private func isOfOtherGeneration(_ event: PresenceEvent) -> Bool {
        event.entry.isOfOtherGeneration(than: topics[event.key.scope.topic]?.definition.generation)
    }

    private func typingChanged(_ event: PresenceEvent, _ turn: inout Turn) {
        let name = event.key.scope.topic
        guard let topic = topics.index(of: name), !isOfOtherGeneration(event) else { return }
        for connection in presence.typingObservers(of: name) {
            guard let sessionIndex = sessions.index(of: connection),
                sessions[sessionIndex].name != event.key.connection,
                readRefusal(sessionIndex, topic) == nil
            else { continue }
            turn.emit(.notify(connection, .typing(event)))
        }
    }

    func listPresence(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        guard isWaiting(sessionIndex, for: name) || authorize(.read, name, reference, sessionIndex, &turn) != nil
        else { return }
        // The answer can be large, so it is queued like a page of history.
        sessions[sessionIndex].deferReply()
        sessions[sessionIndex].reads.enqueue(.presence(reference, name), bytes: reference.pendingBytes)
        startReads(sessionIndex, &turn)
    }

    /// Starts a queued request for a presence list. Checks the read permission again, because it may have changed while
    /// the request waited.
    func readPresence(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        if !isWaiting(sessionIndex, for: name), let refusal = readRefusal(sessionIndex, name, generation: nil) {
            sessions[sessionIndex].completeDeferredReply()
            return turn.refuse(refusal, connection, reference)
        }
        let id = turn.newRead(for: .presence(connection, reference, name))
        sessions[sessionIndex].reads.readStarted()
        let options = sessions[sessionIndex].subscriptions[TopicFilter(name)]?.occupancy ?? []
        let limit = options.contains(.observesUsers) ? settings.listedMembersOfUsers : settings.listedMembers
        turn.emit(.presence(id, name, limit: limit))
    }

    /// Handles the result of a `.presence` effect: the list of who is present in a topic.
    package func presenceListed(
        _ id: ReadID, _ result: Result<PresenceList, Refusal>, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        guard case .presence(let connection, let reference, let name) = turn.removePendingRead(of: id),
            let sessionIndex = sessions.index(of: connection)
        else { return }
        sessions[sessionIndex].completeDeferredReply()
        sessions[sessionIndex].reads.readEnded()
        let checked = permitted(result, of: name, generation: nil, sessionIndex, &turn)
        // A session that has subscribed to a topic that does not exist yet may still list the topic's members. For such
        // a session, ignore `checked`, which would refuse the unknown topic.
        switch isWaiting(sessionIndex, for: name) ? result : checked {
        case .success(let list):
            let current = list.limited(to: topics[name]?.definition.generation)
            turn.answer(.presence(name, current), connection, reference)
        case .failure(let refusal): turn.refuse(refusal, connection, reference)
        }
        startReads(sessionIndex, &turn)
    }
}
