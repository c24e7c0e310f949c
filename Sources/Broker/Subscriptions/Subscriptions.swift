import Model

/// The subscriptions of one event loop, including those that are still being set up.
///
/// During setup, a subscription is a ``SubscribeTask``. Once it is live, it is stored in its session. In both stages:
///
/// - Its selector and the entries of its cursor count towards the session's limits.
/// - It can need messages of in-memory topics from other nodes. ``Interests`` asks those nodes to forward them.
package struct Subscriptions {
    /// The number of live subscriptions.
    package private(set) var count = 0
    /// The number of live subscriptions that have a wildcard.
    private(set) var wildcardCount = 0
    /// The connections that have subscribed to each wildcard, in the order of subscribing.
    private var wildcards = FilterTree<ConnectionList>()
    private(set) var quotas = WildcardQuotas()
    /// For each topic that does not exist yet, the subscribed connections that are waiting for it.
    private var waiting: [TopicName: ConnectionList] = [:]
    private var tasks: [SubscribeTask.ID: SubscribeTask] = [:]
    /// For each topic, the connections that are setting up a responder or a group member.
    private var announcing: [TopicName: [ConnectionID: PendingAnnouncements]] = [:]
    private var interests: Interests

    /// - Parameter interestLimit: a new subscription asks the other nodes to forward matching messages. This is how
    ///   long it waits for their confirmation.
    package init(interestLimit: Duration, loops: Int) { interests = Interests(limit: interestLimit, loops: loops) }

    // MARK: Live subscriptions

    /// Activates a subscription. If the session was already subscribed to the same filter, replaces that subscription
    /// and returns it.
    ///
    /// - Parameter pendingCursors: see ``Session/Subscription/pendingCursors``.
    mutating func insert(
        _ task: SubscribeTask, pendingCursors: [TopicName: Cursor], of sessionIndex: SessionIndex,
        _ sessions: inout Sessions,
        _ turn: inout Turn
    ) -> Session.Subscription? {
        let selector = sessions[sessions.root(of: sessionIndex)].selectors.retain(task.selector)
        var subscription = Session.Subscription(
            selector: selector, holdsInterest: task.holdsInterest, presence: task.presence,
            responds: task.responds, isMember: task.joinsGroup, waitsForTopic: task.waitsForTopic,
            occupancy: task.channel.occupancy)
        subscription.pendingCursors = pendingCursors
        sessions[sessionIndex].pendingCursorEntries += subscription.cursorEntryCount
        if let replaced = sessions[sessionIndex].subscriptions.updateValue(subscription, forKey: task.filter) {
            sessions[sessionIndex].pendingCursorEntries -= replaced.cursorEntryCount
            sessions[sessions.root(of: sessionIndex)].selectors.release(replaced.selector)
            if replaced.holdsInterest { interests.release(task.filter, &turn) }
            return replaced
        }
        insert(task.filter, of: task.connection)
        if task.filter.hasWildcard {
            let user = sessions[sessionIndex].principal.user
            sessions[sessionIndex].wildcards.insert(task.filter, for: user, &quotas)
        }
        return nil
    }

    /// Removes and returns a live subscription. If its `holdsInterest` is true, the caller must also call
    /// `releaseInterest`, so that other nodes can stop forwarding its messages.
    mutating func remove(
        _ filter: TopicFilter, of sessionIndex: SessionIndex, _ sessions: inout Sessions
    ) -> Session.Subscription? {
        guard let removed = sessions[sessionIndex].subscriptions.removeValue(forKey: filter) else { return nil }
        remove(filter, of: sessions[sessionIndex].connection)
        sessions[sessionIndex].pendingCursorEntries -= removed.cursorEntryCount
        sessions[sessions.root(of: sessionIndex)].selectors.release(removed.selector)
        if filter.hasWildcard { sessions[sessionIndex].wildcards.remove(filter, &quotas) }
        return removed
    }

    /// Removes a subscription of a closed session. `remaining` holds the wildcards that this session has left.
    mutating func remove(_ filter: TopicFilter, ofClosed id: ConnectionID, from remaining: inout SessionWildcards) {
        remove(filter, of: id)
        if filter.hasWildcard { remaining.remove(filter, &quotas) }
    }

    private mutating func insert(_ filter: TopicFilter, of connection: ConnectionID) {
        count += 1
        guard filter.hasWildcard else { return }
        wildcardCount += 1
        wildcards.edit(filter) { $0.append(connection) }
    }

    private mutating func remove(_ filter: TopicFilter, of connection: ConnectionID) {
        count -= 1
        if filter.hasWildcard {
            wildcardCount -= 1
            wildcards.edit(filter) { $0.remove(connection) }
        }
        if !waiting.isEmpty, let name = filter.exact { waiting[name].remove(connection) }
    }

    mutating func wait(_ connection: ConnectionID, for topic: TopicName) { waiting[topic].append(connection) }

    func waiting(for topic: TopicName) -> ConnectionList { waiting[topic] ?? ConnectionList() }

    mutating func removeWaiting(for topic: TopicName) -> ConnectionList {
        waiting.removeValue(forKey: topic) ?? ConnectionList()
    }

    /// The wildcards that match a topic, with the connections that have subscribed to them. Some of these may have
    /// closed (``ClosedSubscriptions``). Adds the work of the search to `steps`.
    func wildcards(matching topic: TopicName, steps: inout Int) -> [(filter: TopicFilter, value: ConnectionList)] {
        wildcards.matches(topic, steps: &steps)
    }

    // MARK: Subscriptions that are not live yet

    subscript(task id: SubscribeTask.ID) -> SubscribeTask? {
        _read { yield tasks[id] }
        _modify { yield &tasks[id] }
    }

    /// Accesses the task with this id. Crashes if there is no such task.
    subscript(existingTask id: SubscribeTask.ID) -> SubscribeTask {
        get { tasks[existing: id] }
        _modify { yield &tasks[existing: id] }
    }

    /// Counts a connection's unfinished requests to subscribe to one topic as a responder or as a group member.
    struct PendingAnnouncements {
        var responders = 0
        var members = 0
    }

    /// Returns the connections that are setting up a responder or a group member in a topic. Each connection appears
    /// once, even if it has sent thousands of such requests.
    func pendingAnnouncements(in topic: TopicName) -> [(key: ConnectionID, value: PendingAnnouncements)] {
        announcing[topic]?.sorted { $0.key < $1.key } ?? []
    }

    /// Updates `announcing`. `change` is 1 for a new task, and -1 for a task that has ended.
    private mutating func countAnnouncements(of task: SubscribeTask, change: Int) {
        guard task.responds || task.joinsGroup, let name = task.filter.exact else { return }
        var pending = announcing[name]?[task.connection] ?? PendingAnnouncements()
        if task.responds { pending.responders += change }
        if task.joinsGroup { pending.members += change }
        announcing[name, default: [:]][task.connection] = pending.responders + pending.members > 0 ? pending : nil
        announcing[name]?.shrinkIfSparse()
        if announcing[name]?.isEmpty == true { announcing[name] = nil }
    }

    /// Stores the task for a subscription that cannot be activated immediately. The task tracks the subscription's
    /// setup.
    mutating func insertTask(
        _ task: SubscribeTask, as id: SubscribeTask.ID, of sessionIndex: SessionIndex, _ sessions: inout Sessions
    ) {
        var task = task
        sessions[sessionIndex].pendingCursorEntries += task.entryCount
        sessions[sessionIndex].hold(bytes: task.pendingBytes)
        sessions[sessionIndex].tasks[task.filter, default: []].insert(id)
        task.selector = sessions[sessions.root(of: sessionIndex)].selectors.retain(task.selector)
        tasks[id] = task
        countAnnouncements(of: task, change: 1)
        if let interest = task.interest { interests.wait(id, for: interest) }
    }

    /// Removes the ``SubscribeTask`` of a subscription that was set up successfully. The other nodes keep forwarding
    /// the subscription's messages. (Cancelling the task would tell them to stop.)
    @discardableResult
    mutating func removeTask(_ id: SubscribeTask.ID, _ sessions: inout Sessions, _ turn: inout Turn) -> SubscribeTask? {
        guard let task = tasks.removeValue(forKey: id) else { return nil }
        countAnnouncements(of: task, change: -1)
        if let announcement = task.interest { interests.stopWaiting(for: announcement, &turn) }
        if let sessionIndex = sessions.index(of: task.connection) {
            sessions[sessionIndex].tasks[task.filter]?.remove(id)
            sessions[sessionIndex].tasks[task.filter]?.shrinkIfSparse()
            if sessions[sessionIndex].tasks[task.filter]?.isEmpty == true {
                sessions[sessionIndex].tasks[task.filter] = nil
            }
            // Free the storage that the empty dictionary still holds. Most sessions never subscribe again.
            if sessions[sessionIndex].tasks.isEmpty { sessions[sessionIndex].tasks = [:] }
            sessions[sessionIndex].pendingCursorEntries -= task.entryCount
            sessions[sessionIndex].pendingStarts -= task.startCount
            sessions[sessionIndex].release(bytes: task.pendingBytes)
            sessions[sessions.root(of: sessionIndex)].selectors.release(task.selector)
        }
        return task
    }

    /// Cancels the setup of a subscription. If other nodes were already asked to forward messages for the subscription,
    /// withdraws that request.
    @discardableResult
    mutating func cancelTask(_ id: SubscribeTask.ID, _ sessions: inout Sessions, _ turn: inout Turn) -> SubscribeTask? {
        guard let task = removeTask(id, &sessions, &turn) else { return nil }
        if task.holdsInterest { interests.release(task.filter, &turn) }
        return task
    }

    /// Pauses the setup of a subscription until the other nodes confirm this loop's announcements. For example, if the
    /// subscription adds a responder or a group member, the setup continues once the other nodes know about it.
    mutating func awaitAnnouncements(of id: SubscribeTask.ID, _ turn: inout Turn) {
        tasks[existing: id].isAnnounced = true
        tasks[existing: id].interest = interests.confirmAnnouncements(for: id, &turn)
    }

    /// Pauses the setup of a subscription until its queue group has been stored durably.
    ///
    /// - Returns: the id to pass to ``endWait(of:for:)`` once the group is stored.
    mutating func awaitRecord(for id: SubscribeTask.ID, _ turn: inout Turn) -> InterestID {
        let announcement = interests.announce(for: id, &turn)
        tasks[existing: id].interest = announcement
        return announcement
    }

    /// Ends the wait of a subscribe task, because the confirmation with the id `interest` has arrived. Returns false if
    /// the task no longer exists, or is not waiting for this confirmation.
    mutating func endWait(of id: SubscribeTask.ID, for interest: InterestID) -> Bool {
        guard tasks[id]?.interest == interest else { return false }
        tasks[existing: id].interest = nil
        return true
    }

    // MARK: Messages of memory topics

    /// Asks the other nodes to forward the messages that match a filter. Call `releaseInterest` when the messages are
    /// no longer needed.
    ///
    /// - Parameter privately: true if the client must not learn whether others have subscribed to the filter.
    /// - Returns: the confirmation to wait for; nil if there is no need to wait.
    package mutating func holdInterest(
        in filter: TopicFilter, privately: Bool = false, _ turn: inout Turn
    ) -> InterestID? {
        privately ? interests.holdPrivately(filter, &turn) : interests.hold(filter, &turn)
    }

    /// Whether a confirmation from the other nodes has neither arrived nor timed out.
    func isPending(_ id: InterestID) -> Bool { interests.isPending(id) }

    package mutating func releaseInterest(in filter: TopicFilter, _ turn: inout Turn) {
        interests.release(filter, &turn)
    }

    mutating func withdrawUnusedInterests(_ turn: inout Turn) { interests.withdrawUnused(&turn) }

    /// Whether the other nodes have confirmed that they forward the messages that match a filter.
    package func isForwarded(_ filter: TopicFilter) -> Bool { interests.isConfirmed(filter) }

    /// See ``Interests/count``.
    var interestCount: Int { interests.count }

    /// Makes a consumer wait until the other nodes confirm that they will forward the messages that it subscribes to.
    mutating func wait(_ consumer: ConsumerID, for id: InterestID) { interests.wait(consumer, for: id) }

    /// Called when the confirmation `id` has arrived, or when the other nodes have not confirmed in time. Returns the
    /// ids of the subscribe tasks and consumers that were waiting for it.
    package mutating func interestConfirmed(_ id: InterestID, _ turn: inout Turn) -> [SubscribeTask.ID] {
        interests.confirmed(id, &turn)
    }

    /// Called when a queue group's record could not be stored durably. `id` comes from ``awaitRecord(for:_:)``. Returns
    /// the ids of the subscribe tasks that were waiting for the record.
    mutating func interestFailed(_ id: InterestID) -> [SubscribeTask.ID] { interests.failed(id) }
}
