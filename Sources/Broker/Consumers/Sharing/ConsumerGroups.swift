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
    private(set) var ofUsers = GroupsOfUsers()

    var dispatchers: [ConsumerID] { groups.values.compactMap(\.dispatcher).sorted() }

    subscript(key: ConsumerKey) -> ConsumerGroup? {
        _read { yield groups[key] }
        _modify { yield &groups[key] }
    }

    func isAnnounced(_ key: PresenceKey) -> Bool { announced[key] != nil }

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

    /// Updates a consumer group after a member on any node has joined, left or changed. Returns the key of that group.
    mutating func apply(_ event: PresenceEvent, _ turn: inout Turn) -> ConsumerKey? {
        let name = event.key.connection
        guard event.what != .left, let member = SharingMember(event) else {
            guard let key = groupsOfMembers.removeValue(forKey: name) else { return nil }
            groups[key]?.remove(name)
            ofUsers.remove(name)
            return key
        }
        endJoining(event.key, in: member.group)
        groupsOfMembers[name] = member.group
        ofUsers.insert(name, of: member.principal.user, in: member.group)
        groups[member.group, default: ConsumerGroup(member.group)].insert(member, named: name, &turn)
        return member.group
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
    private(set) var counts = AnnouncementCounts<String>()
    /// Balances messages across the members. A balancer prefers the members on its `home` node, but this group must
    /// treat all members equally. So `home` is 0, an id that no node has.
    private var loads = LoadBalancer<Load>(home: NodeID(rawValue: 0))
    private var paused = ArrivalList<String>()
    /// The topics that have messages waiting for a free group member. Members with the same permissions share one list,
    /// keyed by the hash of those permissions (``SharingMember/rights``). Each list holds only topics that its members
    /// may consume. A topic can be in several lists.
    private var waiting: [Int: ArrivalList<TopicName>] = [:]
    /// The topics whose waiting messages the group tries to deliver again on a timer.
    ///
    /// Most topics need no timer: when a member has room again, the group retries the topics on that member's list in
    /// ``waiting``. But one topic can be on at most ``awaitedRights`` lists. A topic at this limit may be missing from
    /// some members' lists, so it needs the timer.
    private var polled = ArrivalList<TopicName>()
    /// The consumer that hands out the group's messages to the members; nil unless it runs on this event loop.
    private(set) var dispatcher: ConsumerID?
    /// True once the dispatcher runs on this event loop and the group's starting position has been replicated.
    private var isStarted = false
    /// Whether this loop has closed the dispatcher to save memory. See ``GroupMemory``.
    private(set) var isSuspended = false

    private struct Load: Assignee {
        let address: ConnectionAddress
        let limit: Int
        var load = 0
        var isPaused = false

        var isUnavailable: Bool { isPaused || load >= limit }
    }

    init(_ key: ConsumerKey) { self.key = key }

    var count: Int { members.count }

    var oldestMember: SharingMember? { members.min { ($0.value.since, $0.key) < ($1.value.since, $1.key) }?.value }

    func hasMember(where isAllowed: (Principal) -> Bool) -> Bool { members.values.contains { isAllowed($0.principal) } }

    /// Returns the principal of one member for which `isIncluded` is true; nil if there is no such member.
    func principal(where isIncluded: (Principal) -> Bool) -> Principal? {
        members.values.first { isIncluded($0.principal) }?.principal
    }

    fileprivate mutating func insert(_ member: SharingMember, named name: String, _ turn: inout Turn) {
        waiting = [:]
        guard members.updateValue(member, forKey: name) == nil else { return }
        counts.add(to: name, user: member.principal.user)
        // The load balancer uses only the node and the session of an address.
        let address = ConnectionAddress(
            node: member.address.origin.node, loop: member.address.loop,
            connection: ConnectionID(index: 0, generation: 0), session: name)
        loads.insert(Load(address: address, limit: member.window))
        if isStarted { turn.send(.admitted(member.address.id, group: key), to: member.address) }
    }

    fileprivate mutating func remove(_ name: String) {
        (members[name], waiting) = (nil, [:])
        members.shrinkIfSparse()
        counts.remove(from: name)
        loads.remove(name)
        paused.remove(name)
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
        (dispatcher, isStarted, waiting, polled) = (nil, false, [:], ArrivalList())
        for name in members.keys.sorted() { loads.edit(name) { $0.load = 0 } }
        endPauses()
        turn.schedule(.consumerGroup(key), at: turn.now.monotonic + delay)
    }

    /// Chooses the least loaded member that has room for a message, and counts the message towards its load.
    mutating func assign(
        avoiding nodes: Set<NodeID>, where isAllowed: (Principal) -> Bool
    ) -> (name: String, member: SharingMember)? {
        loads.avoid(nodes)
        // The load balancer tries only a few members. If it finds nobody who may read the topic, search the whole
        // group.
        var tried = 0
        var name = loads.choose {
            tried += 1
            return isAllowed(members[existing: $0.address.session].principal)
        }?.session
        if name == nil, tried > 0 {
            name =
                members.first { name, member in
                    !loads[name]!.isUnavailable && !nodes.contains(member.address.origin.node)
                        && isAllowed(member.principal)
                }?.key
        }
        guard let name else { return nil }
        loads.edit(name) { $0.load += 1 }
        return (name, members[existing: name])
    }

    mutating func unassign(from name: String) { loads.edit(name) { $0.load = max(0, $0.load - 1) } }

    /// Stops sending messages to a member until ``endPauses()`` is called.
    mutating func pause(_ name: String) {
        paused.append(name)
        loads.edit(name) { $0.isPaused = true }
    }

    mutating func endPauses() {
        for name in paused { loads.edit(name) { $0.isPaused = false } }
        paused = ArrivalList()
    }

    // MARK: Postponed topics

    /// Members with the same permissions share one list of topics in ``waiting``. This is the maximum number of lists
    /// that one topic can be on.
    private static let awaitedRights = 8

    var hasWaitingTopics: Bool { !waiting.isEmpty }

    /// Whether at least one member has room for a message and satisfies `isIncluded`.
    func hasFreeMember(avoiding nodes: Set<NodeID>, where isIncluded: (SharingMember) -> Bool) -> Bool {
        members.contains { !loads[$0]!.isUnavailable && !nodes.contains($1.address.origin.node) && isIncluded($1) }
    }

    /// Puts a topic on a waiting list until a group member has room for one of the topic's messages. Members for which
    /// `isAllowed` returns false are ignored.
    ///
    /// - Returns: true if the caller must start a timer that calls ``removePolledTopics()``.
    mutating func wait(_ topic: TopicName, for isAllowed: (Principal) -> Bool) -> Bool {
        var (seen, left) = (Set<Int>(), Self.awaitedRights)
        for member in members.values where left > 0 && seen.insert(member.rights).inserted {
            guard isAllowed(member.principal) else { continue }
            waiting[member.rights].append(topic)
            left -= 1
        }
        return left == 0 && polled.append(topic) && polled.count == 1
    }

    mutating func removePolledTopics() -> [TopicName] {
        defer { polled = ArrivalList() }
        return Array(polled)
    }

    mutating func stopWaiting(_ topic: TopicName) {
        for rights in Array(waiting.keys) { waiting[rights].remove(topic) }
    }

    /// Removes and returns the waiting topics that can continue, because a member now has room for their messages.
    /// Members with the same permissions share one list of waiting topics. One call takes at most one topic from each
    /// list.
    mutating func removeReadyTopics(avoiding nodes: Set<NodeID>, where hasRoom: (String) -> Bool) -> [TopicName] {
        var ready: [Int: TopicName] = [:]
        for (name, member) in members where ready[member.rights] == nil {
            guard let topic = waiting[member.rights]?.first(where: { _ in true }), !loads[name]!.isUnavailable,
                !nodes.contains(member.address.origin.node), hasRoom(member.principal.user)
            else { continue }
            ready[member.rights] = topic
        }
        for (rights, topic) in ready { waiting[rights].remove(topic) }
        return ready.values.sorted()
    }
}
