import Model

/// Counts each topic's subscriptions across the cluster. Only subscriptions with the option `counted` are included.
///
/// A client can ask to be told when a topic's count or list of users changes (``OccupancyOptions``). This type sends
/// those updates to the clients of one event loop.
///
/// The loops share their counts as presence entries. For each topic, a loop announces one entry with the number of
/// subscribers on that loop.
package struct Occupancy {
    /// The maximum number of topics that one connection can watch. Further topics are ignored. The connection is
    /// notified when a watched topic gets its first subscriber or loses its last one.
    package static let watchLimit = 100
    /// Subscriber counts up to this value are sent as soon as the rate limit allows. Larger counts are delayed by
    /// ``countDelay``.
    package static let immediateCountLimit = 100
    package static let countDelay: Duration = .seconds(5)

    /// This loop's share of ``ShardSettings/PresenceSettings/countedTopics``.
    private let topicLimit: Int
    /// For each topic, the number of this loop's subscriptions that have the option `counted`.
    private var ownCounts: (ordinary: OwnCounts, system: OwnCounts)
    /// For each client address, the number of this loop's subscriptions that have the option `counted`.
    private var countsOfAddresses: [AddressKey: Int] = [:]
    package private(set) var occupied = OccupiedTopics()
    private var countObservers: [TopicName: ConnectionList] = [:]
    /// The topics whose subscriber count is waiting to be reported after a delay.
    private var delayed: Set<TopicName> = []
    /// The topics whose new subscriber count must still be sent to the clients that observe it. They wait here because
    /// of the rate limit.
    private var unreported: PacedQueue<TopicName>
    private var userObservers: [TopicName: ConnectionList] = [:]
    /// The connections to notify when a topic gets its first subscriber or loses its last one.
    private var watchers: [TopicName: ConnectionList] = [:]
    private var watched: [ConnectionID: [TopicName]] = [:]

    package init(settings: ShardSettings, location: ShardLocation) {
        topicLimit = settings.presence.countedTopics / location.loops
        unreported = PacedQueue(.countNotices, loops: location.loops)
        ownCounts = (OwnCounts(.ordinaryCounts, at: location), OwnCounts(.systemCounts, at: location))
    }

    // MARK: This loop's connections

    /// The number of topics in which this loop has subscriptions with the option `counted`.
    var ownTopicCount: Int { ownCounts.ordinary.topicCount + ownCounts.system.topicCount }

    /// Checks a new subscription against the limit on presence entries. Returns nil if it is allowed.
    package func refusal(of options: OccupancyOptions, in name: TopicName, from address: AddressKey) -> Refusal? {
        // Ordinary topics may use only half of the limit. The other half is reserved for system topics, to which only
        // authorized clients can subscribe.
        let limit = topicLimit / (name.isSystem ? 1 : 2)
        let total = ownTopicCount
        guard options.contains(.counted), total >= limit, !ownCounts.ordinary.contains(name),
            !ownCounts.system.contains(name)
        else { return nil }
        // A client may exceed `limit` a little if only a few subscriptions come from its IP address. We count by
        // address instead of by user, because subscribers of non-system topics can be anonymous.
        let extra = name.isSystem ? 0 : reserve(beyond: limit, forUserWith: countsOfAddresses[address, default: 0])
        return total < limit + extra ? nil : .presenceLimit(limit)
    }

    /// Applies a change of a subscription's options. `old` is empty for a new subscription, and `new` is empty for one
    /// that has ended.
    package mutating func change(
        _ name: TopicName, of connection: ConnectionID, at address: AddressKey, from old: OccupancyOptions,
        to new: OccupancyOptions, _ turn: inout Turn
    ) {
        let (added, removed) = (new.subtracting(old), old.subtracting(new))
        // A subscriber with `observesUsers` may be about to join the topic as a presence member. Joins are announced
        // without delay, and clients must see the new subscriber count before the join. So announce the count at once.
        if added.contains(.counted) { add(1, to: name, from: address, isUrgent: new.contains(.observesUsers), &turn) }
        if removed.contains(.counted) { add(-1, to: name, from: address, isUrgent: false, &turn) }
        if added.contains(.observesCount) { countObservers[name].append(connection) }
        if removed.contains(.observesCount) {
            countObservers[name].remove(connection)
            if countObservers[name] == nil { unreported.remove(name) }
        }
        if added.contains(.observesUsers) { userObservers[name].append(connection) }
        if removed.contains(.observesUsers) { userObservers[name].remove(connection) }
    }

    private mutating func add(
        _ difference: Int, to name: TopicName, from address: AddressKey, isUrgent: Bool, _ turn: inout Turn
    ) {
        let ofAddress = countsOfAddresses[address, default: 0] + difference
        countsOfAddresses[address] = ofAddress > 0 ? ofAddress : nil
        if name.isSystem {
            ownCounts.system.add(difference, to: name, isUrgent: isUrgent, &turn)
        } else {
            ownCounts.ordinary.add(difference, to: name, isUrgent: isUrgent, &turn)
        }
    }

    /// The rate limit can delay the announcement of subscriber counts. This method announces the next batch of delayed
    /// counts.
    mutating func announceWaiting(ofSystemTopics isSystem: Bool, _ turn: inout Turn) {
        if isSystem { ownCounts.system.announceWaiting(&turn) } else { ownCounts.ordinary.announceWaiting(&turn) }
    }

    /// Sets the topics whose subscriber counts a connection watches, replacing its previous list. Sends the current
    /// counts to the connection.
    package mutating func watch(_ names: [TopicName], for connection: ConnectionID, _ turn: inout Turn) {
        stopWatching(connection)
        for name in names.prefix(Self.watchLimit) where watchers[name]?.contains(connection) != true {
            watchers[name].append(connection)
            watched[connection, default: []].append(name)
            turn.emit(.notify(connection, .presenceCount(name, occupied.counts[name] ?? 0)))
        }
    }

    package mutating func stopWatching(_ connection: ConnectionID) {
        for name in watched.discard(connection) ?? [] { watchers[name].remove(connection) }
    }

    // MARK: Changes on any node

    package mutating func countChanged(_ name: TopicName, to count: Int, _ turn: inout Turn) {
        if occupied.setCount(count, of: name) { notify(watchers[name], of: .presenceCount(name, count), &turn) }
        guard countObservers[name] != nil else { return }
        if count <= Self.immediateCountLimit {
            reportCount(of: name, &turn)
        } else if delayed.insert(name).inserted {
            turn.schedule(.subscriberCount(name), at: turn.now.monotonic + Self.countDelay)
        }
    }

    /// Sends a topic's subscriber count to its observers. If the rate limit is exceeded, queues the topic and sends its
    /// latest count later.
    package mutating func reportCount(of name: TopicName, _ turn: inout Turn) {
        if delayed.remove(name) != nil { turn.cancel(.subscriberCount(name)) }
        if countObservers[name] != nil, unreported.admit(name, &turn) { sendCount(of: name, &turn) }
    }

    /// Sends the next batch of subscriber counts that had to wait because of the rate limit.
    mutating func reportWaitingCounts(_ turn: inout Turn) {
        while let name = unreported.next(&turn) { sendCount(of: name, &turn) }
    }

    private mutating func sendCount(of name: TopicName, _ turn: inout Turn) {
        guard let observers = countObservers[name] else { return }
        unreported.charge(extra: observers.count - 1, at: turn.now.monotonic)
        notify(observers, of: .presenceCount(name, occupied.counts[name] ?? 0), &turn)
    }

    package func memberChanged(_ event: PresenceEvent, _ turn: inout Turn) {
        notify(userObservers(of: event), of: .presence(event), &turn)
    }

    /// If the event adds or removes a user, returns the connections that watch the topic's list of users.
    func userObservers(of event: PresenceEvent) -> ConnectionList? {
        event.isNewUser || event.departedUser != nil ? userObservers[event.key.scope.topic] : nil
    }

    func observesUsers(_ connection: ConnectionID, in name: TopicName) -> Bool {
        userObservers[name]?.contains(connection) ?? false
    }

    private func notify(_ connections: ConnectionList?, of notice: Notice, _ turn: inout Turn) {
        for connection in connections ?? ConnectionList() { turn.emit(.notify(connection, notice)) }
    }
}
