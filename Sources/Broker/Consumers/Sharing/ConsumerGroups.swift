import Model

/// One event loop's view of the members of all consumer groups in the cluster. It is built from the members'
/// announcements.
struct ConsumerGroups {
    private var groups: [ConsumerKey: ConsumerGroup] = [:]
    private var groupsOfMembers: [String: ConsumerKey] = [:]
    /// For each member on this loop: its group, and the time when it joined.
    private var announced: [PresenceKey: (group: ConsumerKey, since: WallTime)] = [:]
    /// Members that have just joined on this event loop. They already count towards the member limit. Each join is
    /// broadcast to all loops, and the member stays here until that broadcast reaches this loop.
    private var joining: [ConsumerKey: AnnouncementCounts<PresenceKey>] = [:]
    private(set) var counts = AnnouncementCounts<PresenceKey>()
    /// The groups in which each user has members. The members in `joining` count too.
    private var ofUsers = GroupsOfUsers()

    var dispatchers: [ConsumerID] { groups.values.compactMap(\.dispatcher).sorted() }

    subscript(key: ConsumerKey) -> ConsumerGroup? {
        _read { yield groups[key] }
        _modify { yield &groups[key] }
    }

    func isAnnounced(_ key: PresenceKey) -> Bool { announced[key] != nil }

    /// Checks the user's limits on groups. Returns nil if the user may join the group.
    mutating func refusal(of group: ConsumerKey, for user: String) -> Refusal? { ofUsers.refusal(of: group, for: user) }

    /// Whether this user may add another member to a group.
    func hasRoom(in group: ConsumerKey, for user: String) -> Bool {
        let total = (groups[group]?.count ?? 0) + (joining[group]?.total ?? 0)
        let own = (groups[group]?.counts[user] ?? 0) + (joining[group]?[user] ?? 0)
        let limit = ConsumerLimits.membersPerGroup
        return total < limit + reserve(beyond: limit, forUserWith: own)
    }

    /// Announces a member that is on this loop. Call this when the member joins, and whenever its permissions change.
    mutating func announce(_ key: PresenceKey, in group: ConsumerKey, user: String, state: [UInt8], _ turn: inout Turn)
    {
        let since = announced[key]?.since ?? turn.now.wall
        if announced.updateValue((group, since), forKey: key) == nil {
            counts.add(to: key, user: user)
            ofUsers.insert(key.connection, of: user, in: group)
            joining[group, default: AnnouncementCounts()].add(to: key, user: user)
        }
        turn.emit(.announce([.set(key, PresenceEntry(user: user, since: since, state: state))]))
    }

    mutating func withdraw(_ key: PresenceKey, _ turn: inout Turn) {
        counts.remove(from: key)
        guard let group = announced.removeValue(forKey: key)?.group else { return }
        endJoining(key, in: group)
        ofUsers.remove(key.connection)
        turn.emit(.announce([.remove(key)]))
    }

    private mutating func endJoining(_ key: PresenceKey, in group: ConsumerKey) {
        joining[group]?.remove(from: key)
        if joining[group]?.total == 0 { joining[group] = nil }
    }

    /// Updates a consumer group after a member on any node has joined, left or changed.
    ///
    /// - Returns: the key of that group, and the member's user.
    mutating func apply(_ event: PresenceEvent, _ turn: inout Turn) -> (group: ConsumerKey, user: String)? {
        let name = event.key.connection
        guard event.what != .left, let member = SharingMember(event) else {
            guard let key = groupsOfMembers.removeValue(forKey: name) else { return nil }
            let user: String? = groups[key]?.remove(name)
            ofUsers.remove(name)
            return (key, user ?? event.entry.user)
        }
        endJoining(event.key, in: member.group)
        groupsOfMembers[name] = member.group
        ofUsers.insert(name, of: member.principal.user, in: member.group)
        groups[member.group, default: ConsumerGroup(member.group)].insert(member, named: name, &turn)
        return (member.group, member.principal.user)
    }
}

/// A group of consumers that subscribe to the same filter and divide its messages among themselves.
///
/// The group's *dispatcher* reads the messages and hands them to the members. The dispatcher is itself a consumer, but
/// has no connection. It runs on the event loop of the oldest member. Like other stored consumers, it saves its
/// progress and can move between nodes.
struct ConsumerGroup {
    private let key: ConsumerKey
    private var members: [String: SharingMember] = [:]
    private var cohorts = Cohorts()
    /// The members, oldest first.
    private var byAge = SortedList<(since: WallTime, name: String)>()
    private(set) var counts = AnnouncementCounts<String>()
    private var payers = GroupPayers()
    /// Balances messages across the members. A balancer prefers the members on its `home` node, but this group must
    /// treat all members equally. So `home` is 0, an id that no node has.
    private var loads = LoadBalancer<Load>(home: NodeID(rawValue: 0))
    private var throttles = MemberThrottles()
    /// The topics whose waiting messages the group tries to deliver again on a timer.
    ///
    /// Most topics need no timer: when a member has room again, the group retries the topics that wait for its cohort.
    /// But one topic can wait for at most ``awaitedRights`` cohorts. A topic at this limit may be missing from some
    /// cohorts' lists, so it needs the timer. So does a topic whose messages have yet to be replicated.
    private var polled = ArrivalList<TopicName>()
    /// The consumer that hands out the group's messages to the members; nil unless it runs on this event loop.
    private(set) var dispatcher: ConsumerID?
    /// True once the dispatcher runs on this event loop and the group's starting position has been replicated.
    private var isStarted = false
    /// Whether this loop has closed the dispatcher to save memory. See ``GroupMemory``.
    private(set) var isSuspended = false

    private struct Load: ThrottledAssignee {
        let address: ConnectionAddress
        let limit: Int
        var load = 0
        var throttledWindow = Int.max

        var isUnavailable: Bool { load >= min(limit, throttledWindow) }
    }

    /// The work that one search has spent on unsuitable members.
    private struct SearchCost {
        private static let visitsPerStep = 16
        /// One attempt to deliver needs several searches. If they could use up the budget of a whole turn, a blocked
        /// group would pause and try again forever.
        private static let maximumSteps = ConsumerLimits.groupStepsPerTurn / 16

        /// The steps for failed permission checks.
        var steps = 0
        /// The number of members that were skipped without a permission check.
        var visits = 0

        func charge(_ turn: inout Turn) {
            turn.groupBudget -= min(steps + visits / Self.visitsPerStep, Self.maximumSteps)
        }
    }

    init(_ key: ConsumerKey) { self.key = key }

    var count: Int { members.count }

    var oldestMember: SharingMember? { byAge[byAge.start].flatMap { members[$0.name] } }

    /// The principal of a member who is an admin; nil if there is none.
    var admin: Principal? { cohorts.admin }

    /// The users who may be charged for the group's memory (``GroupPayers``). Empty if an admin is in the group,
    /// because its memory is then unlimited.
    var payerCandidates: [String] { admin == nil ? payers.candidates : [] }

    mutating func rotatePayerCandidates() { payers.rotateCandidates() }

    func hasMember(where isAllowed: (Principal) -> Bool, _ turn: inout Turn) -> Bool {
        var cost = SearchCost()
        defer { cost.charge(&turn) }
        for rights in cohorts.all {
            if isAllowed(cohorts[rights].principal) { return true }
            cost.steps += cohorts[rights].checkSteps
        }
        return false
    }

    fileprivate mutating func insert(_ member: SharingMember, named name: String, _ turn: inout Turn) {
        cohorts.removeWaitingTopics()
        removeFromIndexes(name)
        byAge.insert((since: member.since, name: name), at: position(of: member, named: name))
        cohorts.insert(member)
        defer { updateAvailability(of: name) }
        guard members.updateValue(member, forKey: name) == nil else { return }
        counts.add(to: name, user: member.principal.user)
        payers.update(member.principal.user, hasMembers: true)
        // The load balancer uses only the node and the session of an address.
        let address = ConnectionAddress(
            node: member.address.origin.node, loop: member.address.loop,
            connection: ConnectionID(index: 0, generation: 0), session: name)
        loads.insert(Load(address: address, limit: member.window))
        if isStarted { turn.send(.admitted(member.address.id, group: key), to: member.address) }
    }

    /// Returns the user with whom the member has joined; nil if the member is unknown.
    fileprivate mutating func remove(_ name: String) -> String? {
        cohorts.removeWaitingTopics()
        removeFromIndexes(name)
        members[name] = nil
        members.shrinkIfSparse()
        loads.remove(name)
        throttles.remove(name)
        guard let user = counts.user(of: name) else { return nil }
        counts.remove(from: name)
        payers.update(user, hasMembers: counts[user] > 0)
        return user
    }

    private func position(of member: SharingMember, named name: String)
        -> SortedList<(since: WallTime, name: String)>.Position
    {
        byAge.position { ($0.since, $0.name) < (member.since, name) }
    }

    private mutating func removeFromIndexes(_ name: String) {
        guard let member = members[name] else { return }
        byAge.remove(at: position(of: member, named: name))
        cohorts.remove(name, rights: member.rights)
    }

    /// Tells `cohorts` whether a member has room for a message. Call it after each change to the member's load.
    private mutating func updateAvailability(of name: String) {
        guard let isUnavailable = loads[name]?.isUnavailable else { return }
        cohorts.setFree(!isUnavailable, name, rights: members[existing: name].rights)
    }

    private mutating func editLoad(of name: String, _ change: (inout Load) -> Void) {
        var hasChanged = false
        loads.edit(name) { load in
            let wasUnavailable: Bool = load.isUnavailable
            change(&load)
            hasChanged = load.isUnavailable != wasUnavailable
        }
        if hasChanged { updateAvailability(of: name) }
    }

    // MARK: Dispatching

    mutating func dispatcherOpened(_ id: ConsumerID) { (dispatcher, isSuspended) = (id, false) }

    mutating func suspend() { isSuspended = true }

    /// Tells the members that the group has started. From now on, the group misses no message.
    mutating func start(_ turn: inout Turn) {
        isStarted = true
        for member in members.values { turn.send(.admitted(member.address.id, group: key), to: member.address) }
    }

    /// Forgets the group's dispatcher. If this event loop is still responsible for the group after `delay`, the loop
    /// opens the dispatcher again.
    mutating func dispatcherClosed(retryAfter delay: Duration, _ turn: inout Turn) {
        (dispatcher, isStarted, polled) = (nil, false, ArrivalList())
        cohorts.removeWaitingTopics()
        for name in members.keys.sorted() { editLoad(of: name) { $0 = Load(address: $0.address, limit: $0.limit) } }
        throttles = MemberThrottles()
        turn.schedule(.consumerGroup(key), at: turn.now.monotonic + delay)
    }

    /// Chooses the least loaded member that has room for a message, and counts the message towards its load.
    mutating func assign(
        avoiding nodes: Set<NodeID>, where isAllowed: (Principal) -> Bool, _ turn: inout Turn
    ) -> (name: String, member: SharingMember)? {
        loads.avoid(nodes)
        var (denied, cost) = (Set<Int>(), SearchCost())
        let chosen: ConnectionAddress? = loads.choose { (load: Load) -> Bool in
            let session = load.address.session
            if !denied.isEmpty, denied.contains(members[existing: session].rights) {
                cost.visits += 1
                return false
            }
            if isAllowed(members[existing: session].principal) { return true }
            denied.insert(members[existing: session].rights)
            cost.steps += members[existing: session].checkSteps
            return false
        }
        cost.charge(&turn)
        // The load balancer tries only a few members. If it finds nobody who may read the topic, search the whole
        // group.
        var name: String? = chosen?.session
        if name == nil, !denied.isEmpty { name = freeMember(avoiding: nodes, where: isAllowed, &turn) }
        guard let name else { return nil }
        editLoad(of: name) { $0.load += 1 }
        return (name, members[existing: name])
    }

    mutating func unassign(from name: String) { editLoad(of: name) { $0.load = max(0, $0.load - 1) } }

    mutating func acknowledged(by name: String) {
        if throttles.acknowledged(by: name, of: &loads) { updateAvailability(of: name) }
    }

    /// Pauses delivery to a member that has declined a message.
    mutating func pause(_ name: String, _ settings: ShardSettings.GroupSettings, _ turn: inout Turn) {
        throttles.pause(name, of: &loads, at: turn.now.monotonic, settings)
        updateAvailability(of: name)
        scheduleThrottles(&turn)
    }

    /// Grows the windows of the throttled members that are due.
    mutating func growWindows(_ settings: ShardSettings.GroupSettings, _ turn: inout Turn) {
        for name in throttles.growWindows(of: &loads, at: turn.now.monotonic, settings) { updateAvailability(of: name) }
        scheduleThrottles(&turn)
    }

    private func scheduleThrottles(_ turn: inout Turn) {
        if let dispatcher { turn.schedule(.consumer(dispatcher, .throttle), at: throttles.nextDeadline) }
    }

    // MARK: Postponed topics

    /// The maximum number of cohorts that one topic can wait for.
    private static let awaitedRights = 8

    /// Whether a topic waits for a cohort that has a free member.
    var hasReadyTopics: Bool { !cohorts.ready.isEmpty }

    /// Returns the name of a member that has room for a message and satisfies `isAllowed`.
    func freeMember(avoiding nodes: Set<NodeID>, where isAllowed: (Principal) -> Bool, _ turn: inout Turn) -> String? {
        var cost = SearchCost()
        defer { cost.charge(&turn) }
        for rights in cohorts.free {
            guard let name = freeMember(with: rights, avoiding: nodes, &cost) else { continue }
            if isAllowed(cohorts[rights].principal) { return name }
            cost.steps += cohorts[rights].checkSteps
        }
        return nil
    }

    private func freeMember(with rights: Int, avoiding nodes: Set<NodeID>, _ cost: inout SearchCost) -> String? {
        for name in cohorts[rights].freeMembers {
            if let load = loads[name], !nodes.contains(load.address.node) { return name }
            cost.visits += 1
        }
        return nil
    }

    /// Puts a topic on a waiting list until a group member has room for one of the topic's messages. Members for which
    /// `isAllowed` returns false are ignored.
    ///
    /// - Returns: true if the topic may be missing from some lists, so that the caller must ``poll(_:)`` it.
    mutating func wait(_ topic: TopicName, for isAllowed: (Principal) -> Bool, _ turn: inout Turn) -> Bool {
        var (cost, left) = (SearchCost(), Self.awaitedRights)
        for rights in cohorts.all {
            guard isAllowed(cohorts[rights].principal) else {
                cost.steps += cohorts[rights].checkSteps
                continue
            }
            cohorts.wait(topic, for: rights)
            left -= 1
            if left == 0 { break }
        }
        cost.charge(&turn)
        return left == 0
    }

    /// - Returns: true if the caller must start a timer that calls ``removePolledTopics()``.
    mutating func poll(_ topic: TopicName) -> Bool { polled.append(topic) && polled.count == 1 }

    func isPolled(_ topic: TopicName) -> Bool { polled.contains(topic) }

    mutating func removePolledTopics() -> [TopicName] {
        defer { polled = ArrivalList() }
        return Array(polled)
    }

    mutating func stopWaiting(_ topic: TopicName) { cohorts.stopWaiting(topic) }

    /// Removes and returns the waiting topics that can continue, because a member now has room for their messages.
    /// Members with the same permissions share one list of waiting topics. One call takes at most one topic from each
    /// list.
    mutating func removeReadyTopics(
        avoiding nodes: Set<NodeID>, where hasRoom: (String) -> Bool, _ turn: inout Turn
    ) -> [TopicName] {
        var ready: [TopicName] = []
        var cost = SearchCost()
        for rights in Array(cohorts.ready) {
            cost.visits += 1
            guard let topic = cohorts.firstWaitingTopic(for: rights), hasRoom(cohorts[rights].principal.user),
                freeMember(with: rights, avoiding: nodes, &cost) != nil
            else { continue }
            cohorts.stopWaiting(topic, for: rights)
            ready.append(topic)
        }
        cost.charge(&turn)
        return ready.sorted()
    }
}
