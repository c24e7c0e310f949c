import Model

/// Tells clients who is present in a topic, who is typing, and how many are subscribed.
final class PresenceHandler {
    private let context: ShardContext
    private let authorizer: Authorizer
    private let reads: ReadScheduler
    private var presence: Presence

    init(context: ShardContext, authorizer: Authorizer, reads: ReadScheduler) {
        self.context = context
        self.authorizer = authorizer
        self.reads = reads
        presence = Presence(settings: context.settings, location: context.location)
    }

    /// Counts the topic memberships of this loop's connections, in total and for each user. A connection that is a
    /// member of three topics counts three times.
    var announcements: AnnouncementCounts<ConnectionID> { presence.counts }

    var occupiedTopics: OccupiedTopics { presence.occupiedTopics }

    /// Checks the presence limits just before a subscription becomes active. Returns nil if the subscription is
    /// allowed. The limits apply only if the subscriber will be listed as a member of the topic, or included in its
    /// subscriber count.
    func joinRefusal(_ task: SubscribeTask, _ sessionIndex: SessionIndex, at now: MonotonicTime) -> Refusal? {
        guard task.presence == .member || task.channel.occupancy.contains(.counted), let name = task.filter.exact else {
            return nil
        }
        let announced = context.announcedCount(for: context.sessions[sessionIndex].principal.user)
        return presence.joinRefusal(task, in: name, of: context.sessions[sessionIndex], announced: announced, at: now)
    }

    func setTyping(
        _ name: TopicName, _ isTyping: Bool, _ state: [UInt8], _ reference: RequestReference,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        guard let topic = authorizer.authorize(.write, name, reference, sessionIndex, &turn) else { return }
        let generation = context.topics[topic].definition.generation
        if !isTyping {
            presence.stopTyping(name, connection, &turn)
        } else if context.hasControlBacklog(.announcements) {
            return turn.refuse(.loopIsBehind, connection, reference)
        } else if !presence.isTyping(connection, in: name),
            !context.admitPresenceUpdate(of: sessionIndex, total: presence.typingCount)
        {
            return turn.refuse(.peerIsShortOfMemory, connection, reference)
        } else if !presence.startTyping(
            name, generation: generation, state, context.sessions[sessionIndex].participant, &turn)
        {
            return turn.refuse(.rateLimited, connection, reference)
        }
        turn.answer(.typingNoted(name), connection, reference)
    }

    /// Whether an event is for another generation of the topic. This happens, for example, if the topic is deleted
    /// while the event is queued.
    private func isOfOtherGeneration(_ event: PresenceEvent) -> Bool {
        event.entry.isOfOtherGeneration(than: context.topics[event.key.scope.topic]?.definition.generation)
    }

    func typingChanged(_ event: PresenceEvent, _ turn: inout Turn) {
        let name = event.key.scope.topic
        guard let topic = context.topics.index(of: name), !isOfOtherGeneration(event) else { return }
        for connection in presence.typingObservers(of: name) {
            guard let sessionIndex = context.sessions.index(of: connection),
                context.sessions[sessionIndex].name != event.key.connection,
                authorizer.readRefusal(sessionIndex, topic) == nil
            else { continue }
            turn.emit(.notify(connection, .typing(event)))
        }
    }

    func listPresence(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        guard
            authorizer.isWaiting(sessionIndex, for: name)
                || authorizer.authorize(.read, name, reference, sessionIndex, &turn) != nil
        else { return }
        // The answer can be large, so the request waits in a queue, like a history request.
        context.sessions[sessionIndex].deferReply()
        context.sessions[sessionIndex].presenceLists.enqueue(.presence(reference, name), bytes: reference.pendingBytes)
        reads.startReads(sessionIndex, &turn)
    }

    /// Starts a queued request for a presence list. Checks the read permission again, because it may have changed while
    /// the request waited.
    func readPresence(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        if !authorizer.isWaiting(sessionIndex, for: name),
            let refusal = authorizer.readRefusal(sessionIndex, name, generation: nil)
        {
            context.sessions[sessionIndex].completeDeferredReply()
            return turn.refuse(refusal, connection, reference)
        }
        let id = turn.newRead(for: .presence(connection, reference, name))
        context.sessions[sessionIndex].presenceLists.readStarted()
        let options = context.sessions[sessionIndex].subscriptions[TopicFilter(name)]?.occupancy ?? []
        let limit =
            options.contains(.observesUsers)
            ? context.settings.presence.listedMembersOfUsers : context.settings.presence.listedMembers
        turn.emit(.presence(id, name, limit: limit))
    }

    /// The approximate memory needed to encode one member of a list, in bytes.
    private static let listedMemberBytes = 1_024

    /// Handles the result of a `.presence` effect: the list of who is present in a topic.
    func presenceListed(_ id: ReadID, _ result: Result<PresenceList, Refusal>, _ turn: inout Turn) {
        guard case .presence(let connection, let reference, let name) = turn.removePendingRead(of: id),
            let sessionIndex = context.sessions.index(of: connection)
        else { return }
        context.sessions[sessionIndex].completeDeferredReply()
        context.sessions[sessionIndex].presenceLists.readEnded()
        let checked = authorizer.permitted(result, of: name, generation: nil, sessionIndex, &turn)
        // A session may list the members of a topic that it has subscribed to, even if the topic does not exist yet.
        // The permission check above fails for a missing topic, so ignore the check in this case.
        switch authorizer.isWaiting(sessionIndex, for: name) ? result : checked {
        case .success(let list) where !context.canAffordReply(ofBytes: list.members.count * Self.listedMemberBytes):
            turn.refuse(.shortOfMemory, connection, reference)
        case .success(let list):
            let current = list.limited(to: context.topics[name]?.definition.generation)
            turn.answer(.presence(name, current), connection, reference)
        case .failure(let refusal): turn.refuse(refusal, connection, reference)
        }
        reads.startReads(sessionIndex, &turn)
    }

    /// Called when a member on any node has joined, left or changed its state.
    func memberChanged(_ event: PresenceEvent, _ turn: inout Turn) {
        if isOfOtherGeneration(event) {
            presence.formerMemberChanged(event, &turn)
        } else {
            presence.memberChanged(event, &turn)
        }
    }

    // MARK: Calls that are passed on to `Presence`

    var countedTopicCount: Int { presence.countedTopicCount }

    /// The size of a connection's presence states in bytes.
    func byteCount(of connection: ConnectionID) -> Int { presence.byteCount(of: connection) }

    /// The topics of which a connection is a member, in no particular order.
    func topics(ofMember connection: ConnectionID) -> [TopicName] { presence.topics(ofMember: connection) }

    /// Checks the presence options of a subscription.
    func refusal(of filter: TopicFilter, _ options: Command.PresenceOptions, _ connection: ConnectionID, announced: Int)
        -> Refusal?
    { presence.refusal(of: filter, options, connection, announced: announced) }

    /// Applies the presence options of a subscription that has just become active.
    func subscribed(
        _ filter: TopicFilter, _ options: Command.PresenceOptions, before: Command.PresenceOptions,
        _ participant: Participant, generation: UInt32?, channel: ChannelOptions = ChannelOptions(), _ turn: inout Turn
    ) {
        presence.subscribed(
            filter, options, before: before, participant, generation: generation, channel: channel, &turn)
    }

    /// When many members leave at once, a rate limit delays the announcements of their departures. This method sends
    /// the next batch of delayed announcements.
    func announceWaitingDepartures(_ turn: inout Turn) { presence.announceWaitingDepartures(&turn) }

    /// Changes the state that a member shows to others.
    func setState(
        _ name: TopicName, _ state: [UInt8], _ reference: RequestReference, _ participant: Participant,
        _ turn: inout Turn
    ) {
        if context.hasPresenceBacklog() { return turn.refuse(.loopIsBehind, participant.connection, reference) }
        if let sessionIndex = context.sessions.index(of: participant.connection),
            needsOtherBlockSize(state, in: name, of: participant),
            !context.admitPresenceUpdate(of: sessionIndex, total: presence.typingCount)
        {
            return turn.refuse(.peerIsShortOfMemory, participant.connection, reference)
        }
        presence.setState(name, state, reference, participant, &turn)
    }

    /// A state of up to this many bytes needs no allowance, so that a member can always clear it or set a short status.
    private static let freeStateBytes = 64
    /// The smallest difference between two size classes of the allocator, in bytes.
    private static let blockStepBytes = 16

    /// Whether a peer may be unable to reuse the memory of a member's old state for the new one.
    ///
    /// Even a smaller state can need more memory. It goes to a slab of its own size class, while the states of other
    /// members keep the old slab in use.
    private func needsOtherBlockSize(_ state: [UInt8], in name: TopicName, of participant: Participant) -> Bool {
        guard state.count > Self.freeStateBytes, let size = presence.stateSize(of: participant.connection, in: name)
        else { return false }
        return (state.count - 1) / Self.blockStepBytes != (size - 1) / Self.blockStepBytes
    }

    /// Call this when a connection logs in as another user. Such a login is a presence change, and presence changes
    /// have a rate limit. Returns a refusal if the login exceeds that limit, or if too many presence events wait.
    func chargeUserChange(of participant: Participant, at now: MonotonicTime) -> Refusal? {
        if presence.isMember(participant.connection), context.hasPresenceBacklog() { return .loopIsBehind }
        return presence.chargeUserChange(of: participant, at: now) ? nil : .rateLimited
    }

    /// Updates a session's presence entries after it has authenticated as a different user.
    func userChanged(_ participant: Participant, from previous: String, _ turn: inout Turn) {
        presence.userChanged(participant, from: previous, &turn)
    }

    /// Keeps a subscriber's presence (as member or observer) after its topic is deleted. Called for each subscription
    /// that stays open in case the topic is created again.
    func retainAfterDeletion(of topic: TopicDefinition, _ participant: Participant, _ turn: inout Turn) {
        presence.retainAfterDeletion(of: topic, participant, &turn)
    }

    /// Records which generation of a topic a member belongs to. A topic gets a new generation when it is deleted and
    /// created again.
    func moveMember(_ participant: Participant, of name: TopicName, to generation: UInt32?, _ turn: inout Turn) {
        presence.moveMember(participant, of: name, to: generation, &turn)
    }

    /// Sends a topic's member count. Used when the topic has too many members to report each one.
    func countIsDue(_ name: TopicName, _ turn: inout Turn) { presence.countIsDue(name, &turn) }

    /// Counts one change towards a client's presence rate limit, because the client has ended or replaced a
    /// subscription. Does nothing if other clients could not see the subscription.
    func chargeLeaving(
        _ filter: TopicFilter, _ old: Session.Subscription, _ participant: Participant, at now: MonotonicTime
    ) { presence.chargeLeaving(filter, old, participant, at: now) }

    /// Cleans up after a subscription has ended.
    func unsubscribed(
        _ filter: TopicFilter, _ old: Session.Subscription, _ participant: Participant, at address: AddressKey,
        _ turn: inout Turn
    ) { presence.unsubscribed(filter, old, participant, at: address, &turn) }

    /// Returns the reason why a subscription with these options cannot be added; nil if it can.
    func refusal(of options: OccupancyOptions, for filter: TopicFilter, from address: AddressKey) -> Refusal? {
        // Only subscriptions with the option `.counted` can be refused, and they are rare. Skip the call for all
        // others, because Swift copies the whole `presence` struct to make the call.
        options.contains(.counted) ? presence.refusal(of: options, for: filter, from: address) : nil
    }

    /// Updates subscriber counts and their observers after a subscription's options have changed.
    func changeOccupancy(
        _ filter: TopicFilter, of connection: ConnectionID, at address: AddressKey, from old: OccupancyOptions,
        to new: OccupancyOptions, _ turn: inout Turn
    ) { presence.changeOccupancy(filter, of: connection, at: address, from: old, to: new, &turn) }

    /// Makes a connection watch whether each of these topics has subscribers. Replaces the connection's previous list
    /// of topics.
    func watch(_ names: [TopicName], for connection: ConnectionID, _ turn: inout Turn) {
        presence.watch(names, for: connection, &turn)
    }

    func subscriberCountChanged(_ name: TopicName, to count: Int, _ turn: inout Turn) {
        presence.subscriberCountChanged(name, to: count, &turn)
    }

    func announceWaitingCounts(ofSystemTopics isSystem: Bool, _ turn: inout Turn) {
        presence.announceWaitingCounts(ofSystemTopics: isSystem, &turn)
    }

    func reportWaitingCounts(_ turn: inout Turn) { presence.reportWaitingCounts(&turn) }

    func subscriberCountIsDue(_ name: TopicName, _ turn: inout Turn) { presence.subscriberCountIsDue(name, &turn) }

    /// Announces that the user has stopped typing.
    func stopTyping(_ name: TopicName, _ connection: ConnectionID, _ turn: inout Turn) {
        presence.stopTyping(name, connection, &turn)
    }

    /// Clears the typing indicator if ``ShardSettings/PresenceSettings/typingLimit`` has passed since the user's last
    /// typing notification.
    func typingIsDue(_ connection: ConnectionID, _ name: TopicName, _ turn: inout Turn) {
        presence.typingIsDue(connection, name, &turn)
    }

    /// Handles the deletion of a topic. Clears the topic's typing indicators, and sends any queued "member has left"
    /// announcements for the topic at once.
    func topicEnded(_ name: TopicName, _ turn: inout Turn) { presence.topicEnded(name, &turn) }

    /// Sends a topic's queued "member has left" announcements at once, regardless of the rate limit.
    func announceDepartures(from name: TopicName, _ turn: inout Turn) { presence.announceDepartures(from: name, &turn) }

    /// Clears the typing indicators of a closing connection, and its list of watched topics.
    func closed(_ connection: ConnectionID, _ turn: inout Turn) { presence.closed(connection, &turn) }
}
