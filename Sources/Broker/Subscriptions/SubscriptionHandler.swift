import Model

/// Checks subscribe requests, and takes them through their setup.
///
/// A subscription becomes live in these steps:
/// - For memory topics, the other nodes confirm that they forward the messages.
/// - A queue group with acknowledgements is stored. A responder or group member is announced to all nodes.
/// - If the client asked for earlier messages, the log finds the start cursor (``TopicWorker``).
/// - The shard sends the reply, reports any gaps and starts delivery (``SubscriptionLifecycle``).
final class SubscriptionHandler {
    private let context: ShardContext
    private let topicWork: TopicWork
    private let authorizer: Authorizer
    private let acknowledger: Acknowledger
    private let monitoring: MonitoringHandler
    private let presence: PresenceHandler
    private let requests: RequestHandler
    private let topicHandler: TopicHandler
    private let groupMembers: GroupMemberHandler
    private let groups: QueueGroupHandler
    private let subscriptionLifecycle: SubscriptionLifecycle
    private let deliverer: Deliverer
    private let topicWorker: TopicWorker
    private let closedSessions: ClosedSessions
    private let closedSubscriptions: ClosedSubscriptions

    init(
        context: ShardContext, topicWork: TopicWork, authorizer: Authorizer, acknowledger: Acknowledger,
        monitoring: MonitoringHandler, presence: PresenceHandler, requests: RequestHandler, topicHandler: TopicHandler,
        groupMembers: GroupMemberHandler, groups: QueueGroupHandler, subscriptionLifecycle: SubscriptionLifecycle,
        deliverer: Deliverer, topicWorker: TopicWorker, closedSessions: ClosedSessions,
        closedSubscriptions: ClosedSubscriptions
    ) {
        self.context = context
        self.topicWork = topicWork
        self.authorizer = authorizer
        self.acknowledger = acknowledger
        self.monitoring = monitoring
        self.presence = presence
        self.requests = requests
        self.topicHandler = topicHandler
        self.groupMembers = groupMembers
        self.groups = groups
        self.subscriptionLifecycle = subscriptionLifecycle
        self.deliverer = deliverer
        self.topicWorker = topicWorker
        self.closedSessions = closedSessions
        self.closedSubscriptions = closedSubscriptions
    }

    func subscribe(
        _ command: Command.Subscribe, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        // Clients must not be able to add feeds faster than the loop removes those of closed sessions.
        closedSessions.removeFeeds(upTo: command.filters.count, &turn)
        // A command can subscribe to thousands of topics, all with the same conditions on messages. To save memory,
        // these subscriptions share one selector.
        let selector = Result { () throws(Refusal) -> Selector in
            guard !command.joinsGroup else { return .nothing }
            guard !command.conditions.isEmpty else { return .everything }
            return try Selector(command.conditions, limit: context.settings.connections.selectorBytesPerSubscription)
        }
        let allEntries = command.since?.cursors?.entryCount ?? 0
        let sharesStart = command.filters.count > 1 && (command.since != nil || command.snapshot == true)
        var number: UInt64 = sharesStart ? turn.nextNumber() : 0
        if command.isPart { number = SubscribeTask.partsCommandNumber }
        for filter in command.filters {
            let since = filter.exact.map { command.since?.narrowed(to: $0) } ?? command.since
            let entries = filter.hasWildcard ? allEntries : since?.excessEntryCount(in: filter) ?? 0
            subscribe(
                filter, selector, since: since, entries: entries, commandNumber: number, command, reference,
                sessionIndex, &turn)
        }
    }

    /// Starts a subscription to one topic filter.
    ///
    /// - Parameter entries: how many entries of the client's `since` cursors count towards the session's limit on
    ///   cursor entries during setup.
    private func subscribe(
        _ filter: TopicFilter, _ wanted: Result<Selector, Refusal>, since: Command.Since?, entries: Int,
        commandNumber: UInt64, _ command: Command.Subscribe, _ reference: RequestReference,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        if command.group?.acknowledges == true { groups.forgetUnused(&turn) }
        let channel = filter.hasWildcard ? ChannelOptions() : command.channel
        // An earlier subscription may have given the session extra rights on this topic (a grant). That grant still
        // exists if the request to unsubscribe is waiting in the queue. Replace or remove the grant now. Nothing checks
        // its expiry any more, so the session would otherwise keep those rights forever.
        if let name = filter.exact, !channel.grant.isEmpty || !context.sessions[sessionIndex].principal.grants.isEmpty {
            context.sessions[sessionIndex].principal.grants[name] = channel.grant.isEmpty ? nil : channel.grant
            context.sessions.noteNewRights()
        }
        let selector: Selector
        do throws(Refusal) {
            guard context.hasMemory(Session.subscriptionBytes) else { throw Refusal.shortOfMemory }
            let consumes = command.joinsGroup || command.responds
            try mayFollow(filter, toDo: consumes ? .consume : .read, channel, sessionIndex, &turn)
            if let refusal = identityRefusal(channel.identity) { throw refusal }
            selector = try wanted.get()
            if let refusal = selectorRefusal(selector, sessionIndex) { throw refusal }
            if command.presence != .none {
                let announced = context.announcedCount(for: context.sessions[sessionIndex].principal.user)
                if let refusal = presence.refusal(of: filter, command.presence, connection, announced: announced) {
                    throw refusal
                }
            }
            if command.joinsGroup, let refusal = groups.groupRefusal(filter, command, sessionIndex) { throw refusal }
            if command.responds, let refusal = requests.respondRefusal(filter, sessionIndex) { throw refusal }
            if context.hasPresenceBacklog() || context.ledger.fenceReason != nil,
                causesPresenceEvent(command, filter, sessionIndex)
            {
                throw Refusal.loopIsBehind
            }
            if context.hasControlBacklog(.announcements),
                consumes || hidesSubscribers(of: filter, from: sessionIndex) || isNewToPeers(filter, sessionIndex)
            {
                throw Refusal.loopIsBehind
            }
            if let refusal = context.cursorsRefusal(adding: entries, sessionIndex) { throw refusal }
            if filter.hasWildcard || command.filters.count > 1 { try since?.checkForSeveralTopics() }
            let joins = consumes || (command.presence == .member && causesPresenceEvent(command, filter, sessionIndex))
            if joins, !context.admitJoins(1, of: sessionIndex, at: turn.now.monotonic) { throw Refusal.rateLimited }
            let wildcards = filter.hasWildcard && isNewToPeers(filter, sessionIndex) ? 1 : 0
            if !context.admitWildcards(wildcards, of: sessionIndex, at: turn.now.monotonic) {
                throw Refusal.rateLimited
            }
            guard context.admitAnnouncements(announcementCount(command, filter, sessionIndex), of: sessionIndex) else {
                throw Refusal.peerIsShortOfMemory
            }
        } catch {
            monitoring.noteRefusal(of: filter, error, context.sessions[sessionIndex], &turn)
            subscriptionLifecycle.dropUnusedGrant(for: filter, sessionIndex)
            return turn.refuse(error, connection, reference)
        }
        let needsInterest = mayBeInMemory(filter)
        var task = SubscribeTask(
            connection: connection, reference: reference, commandNumber: commandNumber, filter: filter,
            selector: selector, since: since, entryCount: entries, snapshot: command.snapshot,
            presence: command.presence, responds: command.responds, group: command.group, holdsInterest: needsInterest,
            channel: channel, topicInsertionCount: context.topics.insertionCount,
            isAnnounced: !command.responds && !command.joinsGroup)
        let id = turn.nextNumber()
        if needsInterest {
            let isPrivate = hidesSubscribers(of: filter, from: sessionIndex)
            task.interest = context.subscriptions.holdInterest(in: filter, privately: isPrivate, &turn)
        }
        if activateAtOnce(task, sessionIndex, &turn) { return }
        closedSubscriptions.cancelNextTask(&turn)
        context.sessions[sessionIndex].deferReply()
        context.subscriptions.insertTask(task, as: id, of: sessionIndex, &context.sessions)
        if task.interest == nil { continueSubscribing(id, &turn) }
    }

    /// Whether all event loops must be told about a subscription. They must be told if the client:
    /// - becomes a responder
    /// - joins a queue group, or changes its membership
    /// - becomes a member of the topic's presence list
    /// - is added to the topic's subscriber count
    private func causesPresenceEvent(_ command: Command.Subscribe, _ filter: TopicFilter, _ sessionIndex: SessionIndex)
        -> Bool
    {
        if command.responds, context.sessions[sessionIndex].subscriptions[filter]?.responds != true { return true }
        if let group = command.group, let name = filter.exact {
            let participant = context.sessions[sessionIndex].participant
            guard groupMembers.memberships.hasJoined(GroupKey(name, group), ackTimeout: group.timeout, participant)
            else { return true }
        }
        let (isMember, isCounted) = (command.presence == .member, command.channel.occupancy.contains(.counted))
        guard isMember || isCounted else { return false }
        guard let old = context.sessions[sessionIndex].subscriptions[filter] else { return true }
        return (isMember && old.presence != .member) || (isCounted && !old.occupancy.contains(.counted))
    }

    /// Whether the other nodes must be asked to forward the messages for this filter. If the session may not learn of
    /// other subscribers, the answer does not depend on them.
    private func isNewToPeers(_ filter: TopicFilter, _ sessionIndex: SessionIndex) -> Bool {
        mayBeInMemory(filter)
            && (!context.subscriptions.isForwarded(filter) || hidesSubscribers(of: filter, from: sessionIndex))
    }

    /// About how many entries the other nodes must keep for a subscription.
    private func announcementCount(_ command: Command.Subscribe, _ filter: TopicFilter, _ sessionIndex: SessionIndex)
        -> Int
    {
        (isNewToPeers(filter, sessionIndex) ? 1 : 0) + (causesPresenceEvent(command, filter, sessionIndex) ? 1 : 0)
    }

    private func mayFollow(
        _ filter: TopicFilter, toDo action: AccessAction, _ channel: ChannelOptions, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) throws(Refusal) {
        guard let name = filter.exact else {
            if let refusal = context.access.wildcardRefusal(filter, for: context.sessions[sessionIndex].principal) {
                throw refusal
            }
            return
        }
        if let refusal = authorizer.twinRefusal(channel.twin, of: name, .read, sessionIndex) { throw refusal }
        if channel.waitsForTopic, action == .read, context.find(name, &turn) == nil {
            let principal = context.sessions[sessionIndex].principal
            let expected = authorizer.expectedDefinition(of: name, for: principal)
            if let refusal = context.access.refusal(of: .read, on: name, expected, for: principal) { throw refusal }
            return
        }
        let topic = try topicHandler.findOrCreate(
            name, toDo: action, defaults: channel.topicDefaults, sessionIndex, &turn)
        guard let refusal = authorizer.readRefusal(sessionIndex, topic) else { return }
        // The error must not reveal that the topic exists. An attempt to consume from a missing topic fails with "may
        // not consume". So use the same error here if it applies, instead of "may not read".
        throw action == .consume ? authorizer.consumeRefusal(sessionIndex, topic) ?? refusal : refusal
    }

    /// Returns the reason why a connection cannot store another selector; nil if it can.
    private func selectorRefusal(_ selector: Selector, _ sessionIndex: SessionIndex) -> Refusal? {
        guard selector.size > 0 else { return nil }
        let store = context.sessions[context.sessions.root(of: sessionIndex)].selectors
        let (cost, limit) = (store.cost(of: selector), context.settings.connections.selectorBytes)
        guard cost > 0, store.size + cost > limit else { return nil }
        return .invalidMessage(
            "the filters of this connection's subscriptions would take \(store.size + cost) bytes; together they may "
                + "take at most \(limit): unsubscribe from something first")
    }

    private func hidesSubscribers(of filter: TopicFilter, from sessionIndex: SessionIndex) -> Bool {
        context.access.hidesSubscribers(of: filter, from: context.sessions[sessionIndex].principal)
    }

    private func mayBeInMemory(_ filter: TopicFilter) -> Bool {
        guard let name = filter.exact, let topic = context.topics.indexWithoutCopying(of: name) else { return true }
        return context.topics[topic].definition.durability != .disk
    }

    /// Runs a subscription's next setup step. Call it only when the subscription is not waiting for a confirmation.
    private func continueSubscribing(_ id: SubscribeTask.ID, _ turn: inout Turn) {
        guard let task = context.subscriptions[task: id], let sessionIndex = context.sessions.index(of: task.connection)
        else { return }
        if task.group?.acknowledges == true, !task.isGroupRecorded { return recordGroup(id, sessionIndex, &turn) }
        if !task.isAnnounced { return announce(id, sessionIndex, &turn) }
        topicWorker.runOrEnqueue(.start(id), sessionIndex, &turn)
    }

    /// Tells all nodes about a new responder or group member. The client gets the reply to its `subscribe` only
    /// afterwards. So by the time the client has that reply, other nodes can send it requests or group messages.
    private func announce(_ id: SubscribeTask.ID, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        guard let task = context.subscriptions[task: id], let name = task.filter.exact else {
            preconditionFailure("only a topic has responders and groups")
        }
        let participant = context.sessions[sessionIndex].participant
        if let refusal = subscriptionLifecycle.announcementRefusal(task, sessionIndex) {
            return subscriptionLifecycle.abandon(id, refusal, &turn)
        }
        // The topic may have been deleted or changed while the subscription waited.
        if task.responds, subscriptionLifecycle.mayRespond(sessionIndex, in: name),
            let generation = context.topics[name]?.definition.generation
        {
            requests.registerResponder(name, generation: generation, participant, &turn)
        }
        if let group = task.group, subscriptionLifecycle.mayJoinGroup(sessionIndex, in: name) {
            groupMembers.join(GroupKey(name, group), ackTimeout: group.timeout, participant, &turn)
        }
        context.subscriptions.awaitAnnouncements(of: id, &turn)
    }

    /// A fast path that activates a subscription without storing a task for it. It applies when there is nothing to
    /// wait for, which is the usual case.
    ///
    /// - Returns: false if the subscription needs the normal setup. The fast path never sends errors, so it also
    ///   returns false if the subscription must be refused.
    private func activateAtOnce(_ task: SubscribeTask, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> Bool {
        // A subscription with a grant (extra rights on the topic) cannot take this fast path. `deliverThroughHeads`
        // below can end an earlier subscription to the same topic, and that would remove the session's grant. The
        // normal setup is safe, because it stores a `SubscribeTask`, which keeps the grant in place.
        guard task.needsNoSetup, task.channel.grant.isEmpty, let name = task.filter.exact,
            !topicWork.isBusy(with: task.connection)
        else { return false }
        deliverer.deliverThroughHeads(ofTopic: name, &turn)
        guard let topic = context.topics.indexWithoutCopying(of: name),
            context.repeatedEntryCount(sessionIndex, topic) == 0,
            subscriptionLifecycle.activationRefusal(task, sessionIndex, topic, at: turn.now.monotonic) == nil
        else { return false }
        subscriptionLifecycle.activate(task, in: topic, sessionIndex, &turn)
        return true
    }

    /// Stores a group durably, as a ``GroupRecord``, before a member joins. This is done only for groups whose members
    /// acknowledge messages.
    ///
    /// The record says where a new group starts reading. The member waits until a majority of the replicas have the
    /// record. If another node wrote the record, the member waits only until it is on this node's disk.
    private func recordGroup(_ id: SubscribeTask.ID, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        guard let task = context.subscriptions[task: id], let name = task.filter.exact, let options = task.group else {
            return
        }
        context.subscriptions[existingTask: id].isGroupRecorded = true
        deliverer.deliverThroughHeads(ofTopic: name, &turn)
        guard context.subscriptions[task: id] != nil else { return }
        guard let topic = context.topics.index(of: name) else {
            return subscriptionLifecycle.abandon(id, .topicUnknown(name), &turn)
        }
        if let refusal = authorizer.memberRefusal(sessionIndex, topic, acknowledges: true) {
            return subscriptionLifecycle.abandon(id, refusal, &turn)
        }
        let generation = context.topics[topic].definition.generation
        context.subscriptions[existingTask: id].groupGeneration = generation
        // The client's spelling of the name may be too long for a record.
        let key = GroupKey(context.topics[topic].name, options)
        if let refusal = groups.writeRecord(of: key, in: topic, sessionIndex, &turn) {
            return subscriptionLifecycle.abandon(id, refusal, &turn)
        }
        awaitGroupRecord(id, through: context.sessions[sessionIndex].lastWrite, &turn)
    }

    /// Makes a new group member wait until the group's record is durable.
    ///
    /// - Parameter sequence: the local sequence number up to which the event loop must process the log before it can
    ///   look up the group. If the loop has not got that far, the method schedules a retry.
    func awaitGroupRecord(_ id: SubscribeTask.ID, through sequence: UInt64, _ turn: inout Turn) {
        guard let task = context.subscriptions[task: id], let name = task.filter.exact, let options = task.group,
            let generation = task.groupGeneration, context.sessions.index(of: task.connection) != nil
        else { return }
        if deliverer.isBehind, context.topics.deliveredThrough < sequence {
            return turn.schedule(.groupRecord(id, sequence: sequence), at: turn.now.monotonic + .milliseconds(2))
        }
        guard let known = groups.group(GroupKey(name, options), generation: generation) else {
            return subscriptionLifecycle.abandon(id, .groupLimit(nil, own: 0, all: groups.knownCount), &turn)
        }
        let announcement = context.subscriptions.awaitRecord(for: id, &turn)
        acknowledger.awaitDurability(
            known.isOwn ? .replicated : .stored, known.sequence, .announcement(announcement), task.connection,
            task.reference, &turn)
    }

    /// Checks that the user name and the state in a presence identity are not too long. Returns nil if both are within
    /// their limits.
    private func identityRefusal(_ identity: MemberIdentity?) -> Refusal? {
        guard let identity else { return nil }
        guard identity.state.count > context.settings.presence.stateBytes else {
            return context.checkLength(of: "user", identity.user)
        }
        return .invalidMessage(
            "the member's info has \(identity.state.count) bytes; "
                + "it may have at most \(context.settings.presence.stateBytes)")
    }

    /// Called when the confirmation `id` has arrived or timed out. If the subscription `task` was waiting for it,
    /// continues to set up that subscription, or queues the next step.
    func endWait(of task: SubscribeTask.ID, for id: InterestID, _ turn: inout Turn) {
        guard context.subscriptions.endWait(of: task, for: id) else { return }
        let connection = context.subscriptions[existingTask: task].connection
        // The tasks of a closed session can stay for a few rounds (``ClosedSubscriptions``).
        guard context.sessions.index(of: connection) != nil else { return }
        if topicWork.admitConfirmed(of: connection) {
            continueSubscribing(task, &turn)
        } else if context.subscriptions[existingTask: task].isAnnounced {
            topicWorker.enqueue(.start(task), of: connection, &turn)
        } else {
            let step: (inout Turn) -> Void = { [unowned self] later in self.continueSubscribing(task, &later) }
            topicWorker.enqueue(.announce(step), of: connection, &turn)
        }
    }
}
