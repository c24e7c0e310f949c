import Model

/// Tracks which memory topics an event loop has asked other nodes to forward. Also tracks the subscriptions that are
/// waiting for those nodes to confirm.
package struct Interests {
    /// Long wildcard filters are cut to this many levels before they are sent to other nodes. For example,
    /// `a/+/c/d/e/f/g/h` is sent as `a/+/c/d/e/f/#`. The other nodes may then forward more topics than needed.
    ///
    /// The limit bounds the time that those nodes spend on matching a topic against the filters. At each level, their
    /// search can follow two branches: the exact name and `+`. With six levels, it follows at most about 128 paths,
    /// however many filters there are.
    private static let announcedLevels = 6

    private let limit: Duration
    private var interests: [TopicFilter: Interest] = [:]
    /// Announcements that are not confirmed yet.
    private var announcements: [InterestID: Announcement] = [:]
    /// Filters that no subscription uses any more. This loop withdraws them from the other nodes at a limited rate.
    ///
    /// Whenever this loop announces a new filter, it also withdraws the oldest unused one. So unused filters cannot
    /// pile up on the other nodes.
    private var unused: PacedQueue<TopicFilter>

    /// The state of one topic filter: the number of subscriptions that use it, and whether the other nodes have
    /// confirmed that they will forward the matching messages.
    private struct Interest {
        var count: Int
        let id: InterestID
        var isConfirmed = false
    }

    private struct Announcement {
        /// The filter whose messages the other nodes should forward. Nil if the announcement only asks them for a
        /// confirmation (see ``announce(for:_:)``).
        let filter: TopicFilter?
        /// The subscriptions waiting for this announcement, oldest first.
        var waiting: [SubscribeTask.ID] = []
    }

    /// - Parameter limit: how long a subscription waits for the other nodes to confirm an announcement.
    package init(limit: Duration, loops: Int = 1) {
        self.limit = limit
        unused = PacedQueue(.unusedInterests, loops: loops)
    }

    /// The number of filters that the other nodes keep for this loop.
    var count: Int { interests.count }

    /// The form in which a filter is sent to the other nodes.
    static func announced(_ filter: TopicFilter) -> TopicFilter { filter.widened(afterLevels: announcedLevels) }

    /// Registers a subscription that needs messages from other nodes. If the filter is new, announces it to those
    /// nodes.
    ///
    /// - Returns: the id of the announcement that the subscription must wait for. Returns nil if the other nodes have
    ///   already confirmed that they know the filter.
    package mutating func hold(_ filter: TopicFilter, _ turn: inout Turn) -> InterestID? {
        let filter = Self.announced(filter)
        if let interest = interests[filter] {
            if interest.count == 0 { unused.remove(filter) }
            interests[existing: filter].count += 1
            return interest.isConfirmed ? nil : interest.id
        }
        let id = InterestID(rawValue: turn.nextNumber())
        interests[filter] = Interest(count: 1, id: id)
        announcements[id] = Announcement(filter: filter)
        let removed = unused.removeOldest().map { [$0] } ?? []
        forget(removed, &turn)
        turn.emit(.interest(id, added: [filter], removed: removed))
        turn.schedule(.interest(id), at: turn.now.monotonic + limit)
        return id
    }

    /// Like ``hold(_:_:)``, but the subscription waits for the other nodes even if they already know the filter.
    /// Otherwise, a quick reply would tell the client that somebody else has subscribed to the same filter.
    mutating func holdPrivately(_ filter: TopicFilter, _ turn: inout Turn) -> InterestID? {
        let isKnown = interests[Self.announced(filter)] != nil
        let shared = hold(filter, &turn)
        guard isKnown else { return shared }
        let id = InterestID(rawValue: turn.nextNumber())
        announcements[id] = Announcement(filter: nil)
        turn.emit(.interest(id, added: [], removed: []))
        turn.schedule(.interest(id), at: turn.now.monotonic + limit)
        return id
    }

    /// Whether an announcement still waits for its confirmation.
    func isPending(_ id: InterestID) -> Bool { announcements[id] != nil }

    /// Unregisters a subscription. When the filter has no subscriptions left, the other nodes are told to stop
    /// forwarding the matching messages. If many filters become unused at once, the nodes are told in batches.
    package mutating func release(_ filter: TopicFilter, _ turn: inout Turn) {
        let filter = Self.announced(filter)
        guard let count = interests[filter]?.count, count > 0 else { return }
        interests[existing: filter].count -= 1
        if count == 1, unused.admit(filter, &turn) { withdraw([filter], &turn) }
    }

    /// Tells the other nodes to stop forwarding messages for filters that are no longer used. Each call handles one
    /// batch of filters.
    mutating func withdrawUnused(_ turn: inout Turn) {
        var filters: [TopicFilter] = []
        while let filter = unused.next(&turn) { filters.append(filter) }
        if !filters.isEmpty { withdraw(filters, &turn) }
    }

    private mutating func withdraw(_ filters: [TopicFilter], _ turn: inout Turn) {
        forget(filters, &turn)
        turn.emit(.interest(InterestID(rawValue: turn.nextNumber()), added: [], removed: filters))
    }

    private mutating func forget(_ filters: [TopicFilter], _ turn: inout Turn) {
        for filter in filters {
            guard let interest = interests.removeValue(forKey: filter) else { continue }
            announcements[interest.id] = nil
            turn.cancel(.interest(interest.id))
        }
    }

    /// Whether the other nodes have confirmed that they forward the messages that match a filter.
    func isConfirmed(_ filter: TopicFilter) -> Bool {
        interests[Self.announced(filter)]?.isConfirmed == true
    }

    /// Makes a subscription wait until the other nodes confirm the request `id`. That request asks them to forward the
    /// matching messages to this node.
    package mutating func wait(_ task: SubscribeTask.ID, for id: InterestID) { announcements[id]?.waiting.append(task) }

    /// Makes a subscription wait for a confirmation of its own, which the caller must request. For example, the
    /// subscription may wait until the other nodes know about a new responder, or until its queue group is stored.
    ///
    /// - Returns: a new id. Pass it to `confirmed` when the confirmation arrives.
    package mutating func announce(for task: SubscribeTask.ID, _ turn: inout Turn) -> InterestID {
        let id = InterestID(rawValue: turn.nextNumber())
        announcements[id] = Announcement(filter: nil, waiting: [task])
        return id
    }

    /// Asks the other nodes to confirm that they have processed everything that this loop has announced. For example,
    /// the loop may have announced a new responder or group member.
    package mutating func confirmAnnouncements(for task: SubscribeTask.ID, _ turn: inout Turn) -> InterestID {
        let id = announce(for: task, &turn)
        turn.emit(.confirmAnnouncements(id))
        turn.schedule(.interest(id), at: turn.now.monotonic + limit)
        return id
    }

    /// Called when a subscription stops waiting for the other nodes to confirm the announcement `id`.
    ///
    /// An announcement without a filter belongs to this subscription alone, so it is removed. An announcement with a
    /// filter is kept, because other subscriptions may be waiting for it.
    package mutating func stopWaiting(for id: InterestID, _ turn: inout Turn) {
        guard let announcement = announcements[id], announcement.filter == nil else { return }
        announcements[id] = nil
        turn.cancel(.interest(id))
    }

    /// Called when the confirmation `id` arrives, for example because the other nodes now forward a topic. Also called
    /// if the other nodes do not confirm in time.
    ///
    /// - Returns: the subscriptions that were waiting for the confirmation.
    package mutating func confirmed(_ id: InterestID, _ turn: inout Turn) -> [SubscribeTask.ID] {
        turn.cancel(.interest(id))
        guard let announcement = announcements.removeValue(forKey: id) else { return [] }
        if let filter = announcement.filter { interests[filter]?.isConfirmed = true }
        return announcement.waiting
    }

    /// Called when an announcement has failed.
    ///
    /// - Returns: the subscriptions that were waiting for the announcement.
    package mutating func failed(_ id: InterestID) -> [SubscribeTask.ID] {
        announcements.removeValue(forKey: id)?.waiting ?? []
    }
}
