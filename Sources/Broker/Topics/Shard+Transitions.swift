import Model

extension Shard {
    /// Delivers the records in the loop's mailbox, if one of them changes a topic.
    ///
    /// Call this before any decision that depends on permissions. Otherwise a busy loop could use old permissions,
    /// although another loop has already told a client that a topic is now private.
    ///
    /// A change can be too far back in the ``DeliveryBacklog`` for this step. Such a change is newer than the current
    /// input, because inputs wait for earlier changes (``Prerequisite``, ``WaitingInputs``).
    func applyTopicChanges(_ turn: inout Turn) {
        if hasUnappliedTopicChange { deliverPending(&turn) }
    }

    /// Whether a record that creates, changes or deletes a topic is waiting for this loop.
    var hasUnappliedTopicChange: Bool { ledger.lastTopicChange > topics.deliveredThrough }

    /// Whether this loop has yet to apply a change that affects the permissions of a topic.
    func isOutdated(_ name: TopicName) -> Bool {
        guard hasUnappliedTopicChange else { return false }
        if topics[name]?.definition != ledger.definition(of: name) { return true }
        // A dead-letter topic has the readers of its original topic.
        return name.deadLetterSource.map(isOutdated) ?? false
    }

    /// Applies a record's change to the definition of a topic.
    func apply(_ transition: TopicTransition, _ turn: inout Turn) {
        let known = topics[transition.name]?.definition
        turn.countUpdates(1 + (topics[transition.name]?.followerCount ?? 0))
        if let known, let after = transition.after, known.generation == after.generation {
            return change(to: after, &turn)
        }
        if known != nil { end(transition.name, &turn) }
        if let after = transition.after { create(after, heads: transition.heads, &turn) }
    }

    /// Adds a new topic. Every session with a matching wildcard follows it from its beginning.
    private func create(
        _ definition: TopicDefinition, heads: Cursor, _ turn: inout Turn
    ) {
        let topic = topics.insert(definition, heads: heads)
        groups.topicCreated(definition.name, topics)
        updateConsumers(of: topic, isNew: true, &turn)
        if let name = definition.name.deadLetters, let letters = topics.index(of: name) {
            checkReaders(of: letters, &turn)
        }
        joinFollowersOfWildcards(topic, isNew: true, &turn)
        joinWaiting(topic, &turn)
        // Announce pending departures at once. A presence member that waited for this topic may have left, or may not
        // be allowed to read the topic. The topic's owner must not see the state of such a member.
        presence.announceDepartures(from: definition.name, &turn)
    }

    /// Updates a topic's definition. This happens when the topic's settings change. It also happens when two nodes
    /// create the topic concurrently, and the winning definition replaces the one that this node had.
    ///
    /// Sessions that lose read access stop following the topic. Sessions that gain read access start following it if
    /// they have a matching wildcard.
    private func change(
        to definition: TopicDefinition, _ turn: inout Turn
    ) {
        guard let topic = topics.index(of: definition.name), let before = topics[ifKnown: topic]?.definition else {
            return
        }
        topics.redefine(topic, as: definition)
        if before.kind != definition.kind || before.owner != definition.owner {
            rowDeletions.tableEnded(definition.name, &sessions, &turn)
        }
        updateConsumers(of: topic, isNew: false, &turn)
        if before.durability != definition.durability {
            for sessionIndex in topics[topic].followerSessions {
                holdInterest(of: sessionIndex, inMemoryTopic: topic, &turn)
            }
        }
        guard
            before.settings.permission != definition.settings.permission || before.owner != definition.owner
                || before.groups != definition.groups || before.kind != definition.kind
        else { return }
        checkReaders(of: topic, &turn)
        if let name = definition.name.deadLetters, let letters = topics.index(of: name) {
            checkReaders(of: letters, &turn)
        }
        joinFollowersOfWildcards(topic, isNew: false, &turn)
    }

    /// Makes sessions stop following and querying a topic that they may no longer read.
    private func checkReaders(of topic: TopicIndex, _ turn: inout Turn) {
        for sessionIndex in topics[topic].followerSessions { checkFeedAccess(sessionIndex, topic, &turn) }
        guard let name = topics[ifKnown: topic]?.name else { return }
        checkPendingAnnouncements(in: name, &turn)
        checkQueries(queries.running(on: name), &turn)
    }

    /// Removes a deleted topic. All sessions stop following it. Clients that subscribed to it by name are notified.
    private func end(_ name: TopicName, _ turn: inout Turn) {
        guard let topic = topics.index(of: name) else { return }
        topics[topic].silent = Cursor()
        groups.topicEnded(name, &topics, &turn)
        removeConsumers(ofDeleted: name, &turn)
        rowDeletions.tableEnded(name, &sessions, &turn)
        for sessionIndex in topics[topic].followerSessions {
            let waitsForTopic = sessions[sessionIndex].subscriptions[TopicFilter(name)]?.waitsForTopic
            if waitsForTopic == true {
                wait(for: name, sessionIndex, &turn)
                presence.retainAfterDeletion(of: topics[topic].definition, sessions[sessionIndex].participant, &turn)
            }
            if waitsForTopic == false {
                endFeed(sessionIndex, topic, because: .topicUnknown(name), &turn)
            } else {
                unfollow(sessionIndex, topic, &turn)
            }
        }
        presence.topicEnded(name, &turn)
        topics.remove(topic)
        checkPendingAnnouncements(in: name, &turn)
        checkQueries(queries.running(on: name), &turn)
        if let letters = name.deadLetters.flatMap({ topics.index(of: $0) }) { checkReaders(of: letters, &turn) }
    }

    private func joinFollowersOfWildcards(
        _ topic: TopicIndex, isNew: Bool, _ turn: inout Turn
    ) {
        guard let name = topics[ifKnown: topic]?.name else { return }
        // Search for matching wildcards once for all sessions. A search for each session would cost much more than
        // adding that session to the topic.
        var connections: [ConnectionID] = []
        var filters: [ConnectionID: [TopicFilter]] = [:]
        for (filter, subscribers) in subscriptions.wildcards(matching: name) {
            for connection in subscribers {
                turn.countUpdates(1)
                if filters[connection] == nil { connections.append(connection) }
                filters[connection, default: []].append(filter)
            }
        }
        for connection in connections {
            guard let sessionIndex = sessions.index(of: connection) else { continue }
            joinByWildcard(sessionIndex, topic, matching: filters[connection] ?? [], isNew: isNew, &turn)
        }
    }
}
