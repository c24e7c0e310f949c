import Model

/// Applies a record that creates, changes or deletes a topic, and updates everything that depends on the topic.
final class TopicUpdater {
    private let context: ShardContext
    private let rowDeletions: RowDeleter
    private let queries: QueryHandler
    private let presence: PresenceHandler
    private let groups: QueueGroupHandler
    private let consumerHandler: ConsumerHandler
    private let subscriptionLifecycle: SubscriptionLifecycle

    init(
        context: ShardContext, rowDeletions: RowDeleter, queries: QueryHandler, presence: PresenceHandler,
        groups: QueueGroupHandler, consumerHandler: ConsumerHandler, subscriptionLifecycle: SubscriptionLifecycle
    ) {
        self.context = context
        self.rowDeletions = rowDeletions
        self.queries = queries
        self.presence = presence
        self.groups = groups
        self.consumerHandler = consumerHandler
        self.subscriptionLifecycle = subscriptionLifecycle
    }

    /// Applies a record's change to the definition of a topic.
    func apply(_ transition: TopicTransition, _ turn: inout Turn) {
        let known = context.topics[transition.name]?.definition
        turn.countUpdates(1 + (context.topics[transition.name]?.followerCount ?? 0))
        if let known, let after = transition.after, known.generation == after.generation {
            return change(to: after, &turn)
        }
        if let known {
            let hasPrivateRows = context.topics[known.name]?.isRestricted == true
            context.delayedPublishers.topicDeleted(known, hasPrivateRows: hasPrivateRows, at: turn.now.monotonic)
            end(transition.name, &turn)
        }
        if let after = transition.after { create(after, heads: transition.heads, &turn) }
    }

    /// Adds a new topic. Every session that has a matching wildcard and may read the topic follows it from its first
    /// message on.
    private func create(_ definition: TopicDefinition, heads: Cursor, _ turn: inout Turn) {
        let topic = context.topics.insert(definition, heads: heads)
        groups.topicCreated(definition.name, &turn)
        consumerHandler.updateConsumers(of: topic, isNew: true, &turn)
        updateDeadLetterReaders(of: definition.name, &turn)
        joinFollowersOfWildcards(topic, isNew: true, &turn)
        subscriptionLifecycle.joinWaiting(topic, &turn)
        // Clients can join a topic's presence before the topic exists. Some have left since, and those without read
        // access to the new topic have been removed. Announce these departures now, regardless of the rate limit.
        // Otherwise the new topic's owner could see the presence state of those clients.
        presence.announceDepartures(from: definition.name, &turn)
    }

    /// Updates a topic's definition. This happens when the topic's settings change. It also happens when two nodes
    /// create the topic concurrently, and the winning definition replaces the one that this node had.
    ///
    /// Sessions that lose read access stop following the topic. Sessions that gain read access start following it if
    /// they have a matching wildcard.
    private func change(to definition: TopicDefinition, _ turn: inout Turn) {
        guard let topic = context.topics.index(of: definition.name),
            let before = context.topics[ifKnown: topic]?.definition
        else { return }
        context.topics.redefine(topic, as: definition)
        // A stalled reader may have been locked out while the buffered messages arrived.
        context.topics[topic].dropRecent()
        if before.kind != definition.kind || before.owner != definition.owner {
            rowDeletions.tableEnded(definition.name, &turn)
        }
        consumerHandler.updateConsumers(of: topic, isNew: false, &turn)
        if before.durability != definition.durability {
            for sessionIndex in context.topics[topic].followerSessions {
                subscriptionLifecycle.holdInterest(of: sessionIndex, inMemoryTopic: topic, &turn)
            }
        }
        guard
            before.settings.permission != definition.settings.permission || before.owner != definition.owner
                || before.groups != definition.groups || before.kind != definition.kind
        else { return }
        checkReaders(of: topic, &turn)
        updateDeadLetterReaders(of: definition.name, &turn)
        joinFollowersOfWildcards(topic, isNew: false, &turn)
    }

    /// Applies a topic's permissions to its dead-letter topic, which can reach this node before the topic does.
    private func updateDeadLetterReaders(of source: TopicName, _ turn: inout Turn) {
        guard let name = source.deadLetters, let letters = context.topics.index(of: name) else { return }
        context.topics[letters].dropRecent()
        consumerHandler.updateConsumers(of: letters, isNew: false, &turn)
        checkReaders(of: letters, &turn)
        joinFollowersOfWildcards(letters, isNew: false, &turn)
    }

    /// Checks which sessions may still read a topic. For those that may not, stops the topic's deliveries and queries.
    private func checkReaders(of topic: TopicIndex, _ turn: inout Turn) {
        for sessionIndex in context.topics[topic].followerSessions {
            subscriptionLifecycle.checkFeedAccess(sessionIndex, topic, &turn)
        }
        guard let name = context.topics[ifKnown: topic]?.name else { return }
        subscriptionLifecycle.checkPendingAnnouncements(in: name, &turn)
        queries.checkAccess(to: name, &turn)
    }

    /// Removes a deleted topic. All sessions stop following it. Clients that subscribed to it by name are notified.
    private func end(_ name: TopicName, _ turn: inout Turn) {
        guard let topic = context.topics.index(of: name) else { return }
        context.topics[topic].silent = Cursor()
        groups.topicEnded(name, &turn)
        consumerHandler.removeConsumers(ofDeleted: name, &turn)
        rowDeletions.tableEnded(name, &turn)
        for sessionIndex in context.topics[topic].followerSessions {
            let waitsForTopic = context.sessions[sessionIndex].subscriptions[TopicFilter(name)]?.waitsForTopic
            if waitsForTopic == true {
                subscriptionLifecycle.wait(for: name, sessionIndex, &turn)
                presence.retainAfterDeletion(
                    of: context.topics[topic].definition, context.sessions[sessionIndex].participant, &turn)
            }
            if waitsForTopic == false {
                subscriptionLifecycle.endFeed(sessionIndex, topic, because: .topicUnknown(name), &turn)
            } else {
                subscriptionLifecycle.unfollow(sessionIndex, topic, &turn)
            }
        }
        presence.topicEnded(name, &turn)
        context.topics.remove(topic)
        subscriptionLifecycle.checkPendingAnnouncements(in: name, &turn)
        queries.checkAccess(to: name, &turn)
        if let letters = name.deadLetters.flatMap({ context.topics.index(of: $0) }) { checkReaders(of: letters, &turn) }
    }

    private func joinFollowersOfWildcards(_ topic: TopicIndex, isNew: Bool, _ turn: inout Turn) {
        guard let name = context.topics[ifKnown: topic]?.name else { return }
        // Look up the matching wildcards of all sessions in one search. Searching separately for each session would be
        // much slower.
        var connections: [ConnectionID] = []
        var filters: [ConnectionID: [TopicFilter]] = [:]
        let matches = turn.countingSteps { context.subscriptions.wildcards(matching: name, steps: &$0) }
        for (filter, subscribers) in matches {
            for connection in subscribers {
                turn.countUpdates(1)
                if filters[connection] == nil { connections.append(connection) }
                filters[connection, default: []].append(filter)
            }
        }
        for connection in connections {
            guard let sessionIndex = context.sessions.index(of: connection) else { continue }
            subscriptionLifecycle.joinByWildcard(
                sessionIndex, topic, matching: filters[connection] ?? [], isNew: isNew, &turn)
        }
    }
}
