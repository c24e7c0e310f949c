import Model

/// Tracks the members and observers of topics on one event loop, and who is typing. A *member* is a connection that has
/// subscribed to a topic with presence. An *observer* is a connection that receives the topic's presence events.
/// Subscriber counts are tracked separately, by ``Occupancy``.
///
/// When a member joins, leaves or changes its state, the member's loop announces this to all loops, including itself.
/// Each loop notifies its observers only when the announcement arrives. In this way, all loops of a node see the events
/// in the same order.
package struct Presence {
    /// How often a connection can announce that its user has started typing. The rate is limited because all observers
    /// are notified whenever a user starts or stops.
    private static let typingRate = (burst: 50, perSecond: 10)

    private let settings: ShardSettings
    /// For each connection, the topics in which it is a member, and its presence state in each topic.
    private var members: [ConnectionID: [TopicName: PresenceEntry]] = [:]
    /// How many presence entries `members` holds, in total and for each user.
    private(set) var counts = AnnouncementCounts<ConnectionID>()
    /// The connections that receive presence events of a topic, in the order in which they subscribed.
    private var observers: [TopicName: ConnectionList] = [:]
    private var earlierObservers = EarlierObservers()
    /// For each topic, the latest presence event that was withheld from the observers. If a topic has many members, its
    /// observers do not get an event for each join and leave. They get the member count after a delay.
    private var withheld: [TopicName: PresenceEvent] = [:]
    /// The topics whose member count was sent early, without waiting for the `.presenceCount` timer. That timer is
    /// still running.
    private var earlyCounts: Set<TopicName> = []
    /// The connections that receive typing events, in the order in which they subscribed.
    private var typingObservers = FilterTree<ConnectionList>()
    /// The connections whose users are typing.
    private var typists: [ConnectionID: Typist] = [:]
    private var typistsOfTopics: [TopicName: ConnectionList] = [:]
    /// The number of typing indicators of this loop's connections.
    private(set) var typingCount = 0
    /// Limits how often each connection can start a typing indicator. An entry is added when a connection starts its
    /// first indicator, and removed when the connection closes.
    private var typingStarts: [ConnectionID: TokenBucket] = [:]
    /// How often clients have changed their presence.
    private var rates = PresenceRates()
    /// The "member has left" announcements that the rate limit has delayed.
    ///
    /// Whenever a member joins, this event loop also sends one of these announcements. Otherwise joins could be
    /// announced faster than departures, and the member lists on the other loops would keep growing.
    private var departures: Departures
    private var occupancy: Occupancy

    private struct Typist {
        let session: String
        /// The time of the user's last typing notification in each topic.
        var topics: [TopicName: MonotonicTime] = [:]
    }

    package init(settings: ShardSettings, location: ShardLocation = ShardLocation()) {
        self.settings = settings
        departures = Departures(loops: location.loops)
        occupancy = Occupancy(settings: settings, location: location)
    }

    package var announcedCount: Int { counts.total }

    /// The size of a connection's presence states in bytes.
    func byteCount(of connection: ConnectionID) -> Int {
        members[connection]?.values.reduce(0) { $0 + $1.state.count } ?? 0
    }

    // MARK: Members

    /// Whether a connection is a member of any topic.
    func isMember(_ connection: ConnectionID) -> Bool { members[connection] != nil }

    /// The topics of which a connection is a member, in no particular order.
    func topics(ofMember connection: ConnectionID) -> [TopicName] { members[connection].map { Array($0.keys) } ?? [] }

    /// Checks the presence options of a subscription. Returns nil if they are allowed.
    ///
    /// - Parameter announced: the number of presence entries that already count towards this event loop's limit.
    package func refusal(
        of filter: TopicFilter, _ options: Command.PresenceOptions, _ connection: ConnectionID, announced: Int
    ) -> Refusal? {
        guard options == .member || options == .observer else { return nil }
        guard let name = filter.exact else {
            return .invalidMessage("presence needs a topic name: \"\(filter)\" is a wildcard")
        }
        let own = members[connection]
        if options == .observer || own?[name] != nil { return nil }
        let limit = settings.presence.perConnection
        guard own?.count ?? 0 < limit else { return .presenceLimit(limit) }
        return announced < settings.presence.perLoop ? nil : .presenceLimit(settings.presence.perLoop)
    }

    /// Applies the presence options of a subscription that has just become active.
    ///
    /// - Parameters:
    ///   - before: the previous options, if the client was already subscribed to the same filter.
    ///   - generation: the generation of the topic; nil if the topic does not exist yet.
    package mutating func subscribed(
        _ filter: TopicFilter, _ options: Command.PresenceOptions, before: Command.PresenceOptions,
        _ participant: Participant, generation: UInt32?, channel: ChannelOptions = ChannelOptions(), _ turn: inout Turn
    ) {
        guard options != before else { return }
        unsubscribed(filter, before, participant, keepsMember: options == .member, &turn)
        guard options != .none else { return }
        let connection = participant.connection
        if options != .observer { typingObservers.edit(filter) { $0.append(connection) } }
        guard options != .typing, let name = filter.exact else { return }
        if !channel.occupancy.contains(.observesUsers) { observers[name].append(connection) }
        guard options == .member else { return }
        counts.add(to: connection, user: participant.user)
        // Departures of members wait in a queue until they are announced. To keep that queue bounded, announce one
        // departure for each join. If this connection's own departure from the topic is still queued, pick it, because
        // it must come before the new join. Otherwise pick the oldest departure.
        let key = PresenceKey(.member, in: name, connection: participant.session)
        if let departed = departures.remove(key) ? key : departures.removeOldest() {
            turn.emit(.announce([.remove(departed)]))
        }
        let identity = channel.identity ?? MemberIdentity(user: participant.user, state: [])
        let entry = PresenceEntry(
            user: identity.user, since: turn.now.wall, state: identity.state, generation: generation)
        announce(name, entry, participant, &turn)
    }

    /// Removes the presence options of a subscription that has ended or changed.
    package mutating func unsubscribed(
        _ filter: TopicFilter, _ options: Command.PresenceOptions, _ participant: Participant,
        keepsMember: Bool = false,
        _ turn: inout Turn
    ) {
        guard options != .none else { return }
        let connection = participant.connection
        if options != .observer { typingObservers.edit(filter) { $0.remove(connection) } }
        guard options != .typing, let name = filter.exact else { return }
        observers[name].remove(connection)
        guard options == .member, !keepsMember, members[connection]?.removeValue(forKey: name) != nil else { return }
        members[connection]?.shrinkIfSparse()
        if members[connection]?.isEmpty == true { members[connection] = nil }
        counts.remove(from: connection)
        let key = PresenceKey(.member, in: name, connection: participant.session)
        if departures.admit(key, &turn) { turn.emit(.announce([.remove(key)])) }
    }

    /// Announces the next batch of the departures that the rate limit has delayed.
    mutating func announceWaitingDepartures(_ turn: inout Turn) {
        var changes: [PresenceChange] = []
        while let key = departures.next(&turn) { changes.append(.remove(key)) }
        if !changes.isEmpty { turn.emit(.announce(changes)) }
    }

    private mutating func announce(
        _ name: TopicName, _ entry: PresenceEntry, _ participant: Participant, _ turn: inout Turn
    ) {
        members[participant.connection, default: [:]][name] = entry
        turn.emit(.announce([.set(PresenceKey(.member, in: name, connection: participant.session), entry)]))
    }

    /// Changes the state that a member shows to others.
    package mutating func setState(
        _ name: TopicName, _ state: [UInt8], _ reference: RequestReference, _ participant: Participant,
        _ turn: inout Turn
    ) {
        guard var entry = members[participant.connection]?[name] else {
            let refusal = Refusal.invalidMessage(
                "you are not a member of \"\(name)\": subscribe to it with \"presence\": true first")
            return turn.refuse(refusal, participant.connection, reference)
        }
        guard state.count <= settings.presence.stateBytes else {
            let refusal = Refusal.invalidMessage(
                "\"state\" has \(state.count) bytes; it may have at most \(settings.presence.stateBytes)")
            return turn.refuse(refusal, participant.connection, reference)
        }
        // A member's first state is exempt from the rate limit, because setting it is part of joining the topic.
        let isFirst = entry.state.isEmpty && !state.isEmpty
        guard isFirst || rates.charge(participant, in: name, at: turn.now.monotonic) else {
            return turn.refuse(.rateLimited, participant.connection, reference)
        }
        entry.state = state
        announce(name, entry, participant, &turn)
        turn.answer(.presenceSet(name), participant.connection, reference)
    }

    /// Applies the rate limit for presence changes when a connection logs in as a different user. The login counts as
    /// one change in each topic where the connection is present.
    ///
    /// - Returns: false if the limit is exceeded.
    mutating func chargeUserChange(of participant: Participant, at now: MonotonicTime) -> Bool {
        guard let names = members[participant.connection]?.keys else { return true }
        // Check the rate limits before the slow sorting below. Otherwise a client that is over the limit could keep the
        // event loop busy sorting, just by trying to log in again and again.
        guard names.allSatisfy({ rates.allows(participant, in: $0, at: now) }) else { return false }
        return names.sorted().allSatisfy { rates.charge(participant, in: $0, at: now) }
    }

    /// Updates a session's presence entries after it has authenticated as a different user. Entries that show a custom
    /// name (``MemberIdentity``) stay unchanged.
    package mutating func userChanged(_ participant: Participant, from previous: String, _ turn: inout Turn) {
        for (name, entry) in (members[participant.connection] ?? [:]).sorted(by: { $0.key < $1.key })
        where entry.user == previous {
            var renamed = entry
            renamed.user = participant.user
            announce(name, renamed, participant, &turn)
        }
    }

    /// Keeps a subscriber present in a topic that is being deleted. Call it for each subscription that stays open and
    /// waits for the topic to be created again.
    mutating func retainAfterDeletion(of topic: TopicDefinition, _ participant: Participant, _ turn: inout Turn) {
        let (name, connection) = (topic.name, participant.connection)
        if observers[name]?.contains(connection) == true || occupancy.observesUsers(connection, in: name) {
            earlierObservers.insert(connection, of: name, generation: topic.generation)
        }
        moveMember(participant, of: name, to: nil, &turn)
    }

    /// Records which generation of a topic a member belongs to. The generation changes when the topic is deleted and
    /// created again. Does nothing if the connection is not a member.
    ///
    /// - Parameter generation: nil if the topic does not exist at the moment.
    mutating func moveMember(
        _ participant: Participant, of name: TopicName, to generation: UInt32?, _ turn: inout Turn
    ) {
        guard var entry = members[participant.connection]?[name], entry.generation != generation else { return }
        entry.generation = generation
        announce(name, entry, participant, &turn)
    }

    /// Reports a presence change in a deleted topic. The report goes only to connections that were already watching the
    /// topic's presence before the deletion.
    func formerMemberChanged(_ event: PresenceEvent, _ turn: inout Turn) {
        guard let generation = event.entry.generation else { return }
        let name = event.key.scope.topic
        var candidates = occupancy.userObservers(of: event).map(Array.init) ?? []
        if event.count <= settings.presence.listedMembers, let observers = observers[name] { candidates += observers }
        for connection in candidates where earlierObservers.contains(connection, of: name, generation: generation) {
            turn.emit(.notify(connection, .presence(event)))
        }
    }

    /// Tells a topic's observers that a member has joined, left or changed its state. The member can be on any node. If
    /// the topic has many members, the observers get only the new member count, after a delay.
    package mutating func memberChanged(_ event: PresenceEvent, _ turn: inout Turn) {
        notifyObservers(of: event, &turn)
        occupancy.memberChanged(event, &turn)
    }

    private mutating func notifyObservers(of event: PresenceEvent, _ turn: inout Turn) {
        let name = event.key.scope.topic
        // If the topic has no observers, drop any earlier event that is waiting in `withheld`. That event is now
        // outdated, and must not reach a client that starts observing later.
        guard let observers = observers[name] else { return dropWithheld(name, &turn) }
        // If events were withheld, the code below sends the member count early, before the next event. That makes each
        // client fetch the whole member list, so allow it only once per `countDelay`. If a second early count would be
        // needed, withhold this event too.
        let mustWait = withheld[name] != nil && earlyCounts.contains(name)
        guard event.count <= settings.presence.listedMembers, !mustWait else {
            if withheld.updateValue(event, forKey: name) == nil, !earlyCounts.contains(name) {
                turn.schedule(.presenceCount(name), at: turn.now.monotonic + settings.presence.countDelay)
            }
            return
        }
        if withheld[name] != nil {
            // The observers have missed events. Send the count first, so they know that their member lists are
            // outdated.
            earlyCounts.insert(name)
            sendWithheld(name, &turn)
        }
        for connection in observers { turn.emit(.notify(connection, .presence(event))) }
    }

    /// Sends a topic's member count to its observers. In a large topic, the count replaces individual join and leave
    /// events.
    package mutating func countIsDue(_ name: TopicName, _ turn: inout Turn) {
        earlyCounts.remove(name)
        sendWithheld(name, &turn)
    }

    private mutating func dropWithheld(_ name: TopicName, _ turn: inout Turn) {
        let (hadEvent, hadCount) = (withheld.removeValue(forKey: name) != nil, earlyCounts.remove(name) != nil)
        if hadEvent || hadCount { turn.cancel(.presenceCount(name)) }
    }

    private mutating func sendWithheld(_ name: TopicName, _ turn: inout Turn) {
        guard let event = withheld.removeValue(forKey: name) else { return }
        for connection in observers[name] ?? ConnectionList() {
            turn.emit(.notify(connection, .presenceCount(name, event.count)))
            // If the topic has shrunk enough for its members to be listed again, also send a presence event. Only an
            // event makes clients fetch the member list; a count does not.
            if event.count <= settings.presence.listedMembers { turn.emit(.notify(connection, .presence(event))) }
        }
    }

    // MARK: Subscriptions that other clients can see

    /// Checks the presence limits before a subscriber is shown as a member of a topic, or added to its subscriber
    /// count. Returns nil if the subscription is allowed. Call it just before the subscription becomes live.
    ///
    /// - Parameter announced: the current number of presence entries, to compare with this event loop's limit.
    func joinRefusal(
        _ task: SubscribeTask, in name: TopicName, of session: Session, announced: Int, at now: MonotonicTime
    ) -> Refusal? {
        let old = session.subscriptions[task.filter]
        let isUnchanged = old?.presence == task.presence && old?.occupancy == task.channel.occupancy
        guard isUnchanged || rates.allows(session.participant, in: name, at: now) else { return .rateLimited }
        // Check the limits on presence again. Other subscriptions may have reached a limit while this one was being set
        // up.
        return refusal(of: task.filter, task.presence, task.connection, announced: announced)
    }

    /// Counts one change towards the client's rate limit for presence changes. Call this when the client ends or
    /// replaces a subscription. It applies only if the subscription was visible to other clients, as a member or in a
    /// subscriber count.
    mutating func chargeLeaving(
        _ filter: TopicFilter, _ old: Session.Subscription, _ participant: Participant, at now: MonotonicTime
    ) {
        guard old.presence == .member || old.occupancy.contains(.counted), let name = filter.exact else { return }
        rates.charge(participant, in: name, at: now)
    }

    /// Cleans up after a subscription has ended. Other clients no longer see or count the subscription, and it no
    /// longer receives presence events.
    mutating func unsubscribed(
        _ filter: TopicFilter, _ old: Session.Subscription, _ participant: Participant, at address: AddressKey,
        _ turn: inout Turn
    ) {
        unsubscribed(filter, old.presence, participant, &turn)
        if let name = filter.exact { earlierObservers.remove(participant.connection, of: name) }
        changeOccupancy(filter, of: participant.connection, at: address, from: old.occupancy, to: [], &turn)
    }

    // MARK: Counted subscriptions

    package var occupiedTopics: OccupiedTopics { occupancy.occupied }

    /// Returns the reason why a subscription with these options cannot be added; nil if it can.
    func refusal(of options: OccupancyOptions, for filter: TopicFilter, from address: AddressKey) -> Refusal? {
        guard let name = filter.exact else { return nil }
        return occupancy.refusal(of: options, in: name, from: address)
    }

    /// The size of a member's state in bytes; nil if the connection is not a member of the topic.
    func stateSize(of connection: ConnectionID, in name: TopicName) -> Int? { members[connection]?[name]?.state.count }

    /// See ``Occupancy/ownTopicCount``.
    var countedTopicCount: Int { occupancy.ownTopicCount }

    /// Applies a change of a subscription's options. Does nothing for a wildcard subscription, because subscriber
    /// counts never include those.
    package mutating func changeOccupancy(
        _ filter: TopicFilter, of connection: ConnectionID, at address: AddressKey, from old: OccupancyOptions,
        to new: OccupancyOptions, _ turn: inout Turn
    ) {
        guard let name = filter.exact else { return }
        occupancy.change(name, of: connection, at: address, from: old, to: new, &turn)
    }

    /// Sends a connection the subscriber counts of the topics in `names`. After that, the connection is notified when
    /// one of these topics gets its first subscriber or loses its last one. `names` replaces the list from any earlier
    /// call.
    package mutating func watch(_ names: [TopicName], for connection: ConnectionID, _ turn: inout Turn) {
        occupancy.watch(names, for: connection, &turn)
    }

    package mutating func subscriberCountChanged(_ name: TopicName, to count: Int, _ turn: inout Turn) {
        occupancy.countChanged(name, to: count, &turn)
    }

    mutating func announceWaitingCounts(ofSystemTopics isSystem: Bool, _ turn: inout Turn) {
        occupancy.announceWaiting(ofSystemTopics: isSystem, &turn)
    }

    mutating func reportWaitingCounts(_ turn: inout Turn) { occupancy.reportWaitingCounts(&turn) }

    mutating func subscriberCountIsDue(_ name: TopicName, _ turn: inout Turn) { occupancy.reportCount(of: name, &turn) }

    // MARK: Typing

    func isTyping(_ connection: ConnectionID, in name: TopicName) -> Bool { typists[connection]?.topics[name] != nil }

    /// Records that the user is typing. Announces it unless the user was already typing in this topic.
    ///
    /// - Returns: false if the user is typing in too many topics, or has started typing too often in a short time.
    package mutating func startTyping(
        _ name: TopicName, generation: UInt32, _ state: [UInt8], _ participant: Participant, _ turn: inout Turn
    ) -> Bool {
        let (connection, session) = (participant.connection, participant.session)
        let own = typists[connection]?.topics ?? [:]
        if own[name] == nil {
            let (rate, now) = (Self.typingRate, turn.now.monotonic)
            let full = TokenBucket(burst: rate.burst, perSecond: rate.perSecond, at: now)
            guard own.count < settings.presence.typingsPerConnection,
                typingStarts[connection, default: full].tryAcquire(at: now),
                rates.charge(participant, in: name, at: now)
            else { return false }
        }
        typists[connection, default: Typist(session: session)].topics[name] = turn.now.monotonic
        guard own[name] == nil else { return true }
        typistsOfTopics[name].append(connection)
        typingCount += 1
        let entry = PresenceEntry(user: participant.user, since: turn.now.wall, state: state, generation: generation)
        turn.emit(.announce([.set(PresenceKey(.typing, in: name, connection: session), entry)]))
        turn.schedule(.typing(connection, name), at: turn.now.monotonic + settings.presence.typingLimit)
        return true
    }

    /// Announces that the user has stopped typing.
    package mutating func stopTyping(_ name: TopicName, _ connection: ConnectionID, _ turn: inout Turn) {
        guard !typists.isEmpty, let typist = typists[connection], typist.topics[name] != nil else { return }
        typists[existing: connection].topics[name] = nil
        if typist.topics.count == 1 { typists[connection] = nil }
        typistsOfTopics[name].remove(connection)
        typingCount -= 1
        turn.cancel(.typing(connection, name))
        turn.emit(.announce([.remove(PresenceKey(.typing, in: name, connection: typist.session))]))
    }

    /// Clears the typing indicator if ``ShardSettings/PresenceSettings/typingLimit`` has passed since the user's last
    /// typing notification.
    package mutating func typingIsDue(_ connection: ConnectionID, _ name: TopicName, _ turn: inout Turn) {
        guard let last = typists[connection]?.topics[name] else { return }
        let end = last + settings.presence.typingLimit
        guard end <= turn.now.monotonic else { return turn.schedule(.typing(connection, name), at: end) }
        stopTyping(name, connection, &turn)
    }

    /// Clears all typing indicators in a deleted topic, and sends its queued "member has left" announcements at once.
    /// Call it after the topic's subscriptions have ended.
    ///
    /// The announcements must not wait, because someone may create a new topic with the same name. Nodes that run an
    /// older version cannot tell the two topics apart, and would show the old members in the new topic.
    package mutating func topicEnded(_ name: TopicName, _ turn: inout Turn) {
        for connection in typistsOfTopics[name] ?? ConnectionList() { stopTyping(name, connection, &turn) }
        announceDepartures(from: name, &turn)
        // Drop the topic's unsent event. If the topic is created again, its new observers must not get that event.
        dropWithheld(name, &turn)
    }

    /// Sends a topic's queued "member has left" announcements at once, regardless of the rate limit.
    mutating func announceDepartures(from name: TopicName, _ turn: inout Turn) {
        for key in departures.removeAll(in: name) { turn.emit(.announce([.remove(key)])) }
    }

    /// Clears the typing indicators of a closing connection, and its list of watched topics. The connection's
    /// subscriptions are removed separately.
    package mutating func closed(_ connection: ConnectionID, _ turn: inout Turn) {
        occupancy.stopWatching(connection)
        guard typingStarts.discard(connection) != nil else { return }
        for name in typists[connection]?.topics.keys.sorted() ?? [] {
            stopTyping(name, connection, &turn)
        }
    }

    /// The connections that receive typing events of a topic, in order and without duplicates.
    package func typingObservers(of name: TopicName) -> [ConnectionID] {
        var found: Set<ConnectionID> = []
        return typingObservers.matches(name).flatMap(\.value).filter { found.insert($0).inserted }
    }
}
