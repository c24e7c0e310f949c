import Model

// Answers questions about the shard's state. Nothing here changes it.
extension Shard {
    /// What the shard has done so far.
    package var counters: ShardCounters { context.counters }

    /// Describes at most `limit` of the groups that this loop dispatches to. If `topic` is set, describes only the
    /// groups of that topic.
    package func groupSummaries(of topic: TopicName?, limit: Int, at time: WallTime) -> [GroupSummary] {
        groups.summaries(of: topic, limit: limit, at: time)
    }

    /// The summary of a connection and its additional sessions (branches); nil if the connection is closed.
    package func summary(of connection: ConnectionID, branches: [ConnectionID]) -> SessionSummary? {
        guard let session = context.sessions.index(of: connection).map({ context.sessions[$0] }) else { return nil }
        let all = [session] + branches.compactMap { context.sessions.index(of: $0).map { context.sessions[$0] } }
        let refusals = monitoring.refusedSubscriptions(of: connection)
        return SessionSummary(all, consumer: consumers[connection], refusals: refusals)
    }

    /// Returns a connection's user and the number of subscriptions in all its sessions, or nil if the connection is
    /// closed. This is a cheap way to sort connections without building their full summaries.
    package func load(of connection: ConnectionID, branches: [ConnectionID]) -> (user: String, subscriptions: Int)? {
        guard let session = context.sessions.index(of: connection).map({ context.sessions[$0] }) else { return nil }
        let more = branches.reduce(0) {
            $0 + (context.sessions.index(of: $1).map { context.sessions[$0].subscriptions.count } ?? 0)
        }
        let ofConsumer = consumers[connection]?.subscriptions.count ?? 0
        return (session.principal.user, session.subscriptions.count + ofConsumer + more)
    }

    /// Returns a connection's user, and roughly how many bytes the connection's sessions use. A message counts even if
    /// other connections share it. Returns nil if the connection is closed.
    package func memory(of connection: ConnectionID, branches: [ConnectionID]) -> (user: String, bytes: Int)? {
        guard let main = context.sessions.index(of: connection) else { return nil }
        var bytes = 0
        for id in [connection] + branches {
            guard let index = context.sessions.index(of: id) else { continue }
            bytes += context.sessions[index].byteCount + (consumers[id]?.byteCount ?? 0)
            bytes += queries.byteCount(of: id) + presence.byteCount(of: id) + requests.byteCount(of: id)
        }
        return (context.sessions[main].principal.user, bytes)
    }

    /// Checks whether the principal may see the node's metrics and connections. Returns nil if so, or else the error
    /// for the client.
    package func refusalOfMonitoring(to principal: Principal) -> Refusal? {
        context.access.monitoringRefusal(for: principal)
    }

    /// The roles that are in effect, by name.
    package var roles: [String: [Grant]] { context.access.roles }

    /// Checks an action against the principal's roles and token, ignoring the topic's own permissions. Returns nil if
    /// the action is allowed.
    package func refusal(of action: AccessAction, on name: TopicName, to principal: Principal) -> Refusal? {
        context.access.refusal(of: action, on: name, nil, for: principal)
    }

    /// Whether the principal may read a topic. If the topic exists, its own permissions count too.
    package func isReadable(_ name: TopicName, by principal: Principal) -> Bool {
        let definition = context.topics[name].map { context.topics.readDefinition(of: $0) }
        return context.access.refusal(of: .read, on: name, definition, for: principal) == nil
    }

    /// How many connections of this loop receive a topic's messages.
    package func subscriberCount(of name: TopicName) -> Int {
        consumers.subscriberCount(of: name, among: context.topics)
    }

    /// Counts this loop's subscribers for the next part of its topics. Call it until the walk is complete.
    package func subscriberCounts(continuing walk: inout SubscriberCountWalk) -> [TopicName: UInt64] {
        walk.nextPart(of: context.topics, consumers, limit: context.settings.topics.namesPerTurn)
    }

    /// How many subscriptions are live on this loop.
    package var subscriptionCount: Int { context.subscriptions.count + consumers.filterCount }

    /// The number of live wildcard subscriptions on this event loop.
    package var wildcardCount: Int { context.subscriptions.wildcardCount + consumers.wildcardCount }

    /// How many sessions are open, including additional sessions on a connection (branches) and HTTP requests.
    package var sessionCount: Int { context.sessions.count }

    /// The number of pending requests on a connection.
    package func pendingCount(of connection: ConnectionID) -> Int {
        context.sessions.index(of: connection).map { context.sessions[$0].pendingCount } ?? 0
    }

    /// Whether any reply is waiting for a sync to this node's disk.
    package var awaitsStorage: Bool { acknowledger.awaitsStorage }

    /// Whether any write is waiting for a majority of the replicas to sync it to disk.
    package var awaitsReplicas: Bool { acknowledger.awaitsReplicas }

    /// Whether ``sent(at:)`` must be called to complete latency measurements.
    package var isMeasuring: Bool { context.counters.latencies.isPending }

    /// The memory that the consumer groups on this event loop use, in bytes. A group is not counted if one of its
    /// members is an admin.
    package var consumerGroupBytes: (positions: Int, messages: Int) {
        let total = consumers.groupMemory.total
        return (total.positions, total.messages)
    }

    /// The topics that have subscriptions with the option `counted`. Do not keep the value, or the shard must copy it.
    package var occupiedTopics: OccupiedTopics { presence.occupiedTopics }
}
