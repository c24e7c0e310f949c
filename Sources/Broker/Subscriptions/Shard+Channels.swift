import Model

// The parts of subscribing that depend on ``ChannelOptions``.

extension Shard {
    /// The number of subscriptions to each topic, across all nodes. Only subscriptions with the option `counted` are
    /// included. Topics with a count of 0 are left out.
    package var occupiedTopics: [TopicName: Int] { presence.subscriberCounts }

    /// Returns the reason why a member cannot have this identity; nil if it can.
    func identityRefusal(_ identity: MemberIdentity?) -> Refusal? {
        guard let identity else { return nil }
        guard identity.state.count > settings.presenceStateBytes else { return checkLength(of: "user", identity.user) }
        return .invalidMessage(
            "the member's info has \(identity.state.count) bytes; it may have at most \(settings.presenceStateBytes)")
    }

    /// Removes a session's grant for a topic, unless the session still has an active or pending subscription to that
    /// topic. A grant is a set of extra rights that came with a subscription.
    func dropUnusedGrant(for filter: TopicFilter, _ sessionIndex: SessionIndex) {
        guard !sessions[sessionIndex].principal.grants.isEmpty, let name = filter.exact,
            sessions[sessionIndex].subscriptions[filter] == nil, sessions[sessionIndex].tasks[filter] == nil
        else { return }
        sessions[sessionIndex].principal.grants[name] = nil
    }

    /// Whether a session is waiting for a topic to be created and still has permission to read that topic.
    func isWaiting(_ sessionIndex: SessionIndex, for name: TopicName) -> Bool {
        subscriptions.waiting(for: name).contains(sessions[sessionIndex].connection)
            && refusal(of: .read, on: name, to: sessions[sessionIndex].principal) == nil
    }

    /// Makes a subscription live although its topic does not exist.
    func activateWaiting(
        _ id: SubscribeTask.ID, _ task: SubscribeTask, _ name: TopicName, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        let denial = refusal(of: .read, on: name, to: sessions[sessionIndex].principal)
        if let refusal = denial ?? limitRefusal(task, sessionIndex) { return abandon(id, refusal, &turn) }
        if let refusal = joinRefusal(task, sessionIndex, at: turn.now.monotonic) { return abandon(id, refusal, &turn) }
        subscriptions.removeTask(id, &sessions, &turn)
        sessions[sessionIndex].completeDeferredReply()
        let before = register(task, sessionIndex, &turn)
        wait(for: name, sessionIndex, &turn)
        let reply = Reply.subscribed(task.filter, cursors: [(name, Cursor())], recovered: true, missed: 0)
        turn.answer(reply, task.connection, task.reference)
        presence.subscribed(
            task.filter, task.presence, before: before, sessions[sessionIndex].participant, generation: nil,
            channel: task.channel,
            &turn)
    }

    /// Makes a subscription wait until its topic is created.
    func wait(for name: TopicName, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        subscriptions.wait(sessions[sessionIndex].connection, for: name)
        // The topic may turn out to be a memory topic. Other nodes forward the messages of memory topics only on
        // request, so ask now to avoid missing the first messages.
        holdInterest(of: sessionIndex, in: TopicFilter(name), &turn)
    }

    /// Makes the sessions that waited for a new topic follow it from its beginning.
    func joinWaiting(_ topic: TopicIndex, _ turn: inout Turn) {
        let name = topics[topic].name
        for connection in subscriptions.removeWaiting(for: name) {
            guard let sessionIndex = sessions.index(of: connection) else { continue }
            if let refusal = readRefusal(sessionIndex, topic) {
                endFeed(sessionIndex, topic, because: refusal, &turn)
                continue
            }
            let generation = topics[topic].definition.generation
            presence.moveMember(sessions[sessionIndex].participant, of: name, to: generation, &turn)
            if sessions[sessionIndex].feeds[topic] == nil { followFromBeginning(sessionIndex, topic, &turn) }
        }
    }

    private func followFromBeginning(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        // A new topic can already have messages, if they reached this node before the record that creates the topic.
        // The session must then read them from the log.
        guard !topics[topic].delivered.isEmpty else { return follow(sessionIndex, topic, from: Cursor(), &turn) }
        let stage = TopicFeed.Stage.reading(TopicFeed.Reading(cursor: Cursor(), after: 0))
        let feed = TopicFeed(selectors: selectors(sessionIndex, topics[topic].name), stage: stage)
        startFeed(feed, sessionIndex, topic, &turn)
        continueCatchUp(sessionIndex, topic, &turn)
    }
}
