import Model

/// The consumers that are open on one event loop. A consumer group's dispatcher, which distributes messages to the
/// members, also counts as a consumer.
///
/// Each event loop has one instance.
package final class Consumers {
    private var all: [ConsumerID: Consumer] = [:]
    private var ofConnections: [ConnectionID: Consumer] = [:]
    /// Can still contain the ids of ``ClosedConsumers``.
    private var ofFilters = FilterTree<ArrivalList<ConsumerID>>()
    /// The number of consumers that use each filter. These numbers could be computed from `ofFilters`, but that would
    /// be slower, because the tree sorts its entries during iteration.
    private(set) var countsOfFilters = CompactDictionary<TopicFilter, UInt64>()
    /// The total number of filters of all consumers. A filter counts once for each consumer that uses it.
    package private(set) var filterCount = 0
    /// How many of the filters in ``filterCount`` have a wildcard.
    package private(set) var wildcardCount = 0
    /// The last result of ``receivers(ofMessageIn:steps:)``; nil after the consumers or their filters have changed.
    private var lastReceivers: (topic: TopicName, consumers: [Consumer])?
    /// Grows whenever the consumers or their filters change.
    private(set) var version: UInt64 = 0
    /// An empty window for each size that clients have asked for. There are at most ``ConsumerLimits/window`` sizes.
    private var emptyWindows: [Int: Boxed<DeliveryWindow>] = [:]
    private(set) var shapes = ShapesOfUsers()
    /// The members of the consumer groups.
    var groups = ConsumerGroups()
    var groupMemory = GroupMemory()

    package init() {}

    /// Whether any consumer has a filter. If so, the caller must offer new messages to the consumers.
    var hasFilters: Bool { filterCount > 0 }

    package subscript(id: ConsumerID) -> Consumer? { all[id] }

    package subscript(connection: ConnectionID) -> Consumer? { ofConnections[connection] }

    /// Returns the window for a client's new consumer. Consumers share its memory until they get their first message.
    func emptyWindow(size: Int, of key: ConsumerKey) -> Boxed<DeliveryWindow> {
        precondition(!key.isGroup, "a dispatcher needs its own window")
        let window = DeliveryWindow(size: size, of: key)
        if let shared = emptyWindows[window.size] { return shared }
        let shared = Boxed(window)
        emptyWindows[window.size] = shared
        return shared
    }

    package func insert(_ consumer: Consumer) {
        all[consumer.id] = consumer
        noteChange()
        if let connection = consumer.connection {
            ofConnections[connection] = consumer
        } else {
            groups[consumer.key]?.dispatcherOpened(consumer.id)
        }
    }

    /// Removes a consumer from this event loop.
    ///
    /// - Parameter delay: how long to wait before reopening a group's dispatcher; ignored for other consumers. The
    ///   dispatcher is reopened only if this loop is still responsible for the group.
    package func remove(_ consumer: Consumer, reopenDispatcherAfter delay: Duration, _ turn: inout Turn) {
        all[consumer.id] = nil
        noteChange()
        if let connection = consumer.connection { ofConnections[connection] = nil }
        groupMemory.remove(consumer.id)
        groups[consumer.key]?.dispatcherClosed(retryAfter: delay, &turn)
    }

    package func add(_ filter: TopicFilter, of consumer: Consumer) {
        ofFilters.edit(filter) { $0.append(consumer.id) }
        noteChange()
        shapes.insert(filter, of: consumer.key)
        filterCount += 1
        if filter.exact == nil { wildcardCount += 1 }
        countsOfFilters[filter, default: 0] += 1
    }

    package func remove(_ filter: TopicFilter, of consumer: Consumer) {
        remove(filter, of: consumer.id, key: consumer.key)
    }

    /// Removes a filter of a consumer that may have closed already.
    func remove(_ filter: TopicFilter, of id: ConsumerID, key: ConsumerKey) {
        ofFilters.edit(filter) { $0.remove(id) }
        noteChange()
        shapes.remove(filter, of: key)
        filterCount -= 1
        if filter.exact == nil { wildcardCount -= 1 }
        countsOfFilters[filter] = countsOfFilters[filter].flatMap { $0 > 1 ? $0 - 1 : nil }
    }

    private func noteChange() { (lastReceivers, version) = (nil, version + 1) }

    /// How many connections and consumers on this event loop receive a topic's messages. A consumer group counts once,
    /// on the loop that runs its dispatcher.
    func subscriberCount(of name: TopicName, among topics: Topics) -> Int {
        (topics[name]?.followerCount ?? 0) + reading(name).count
    }

    /// Like ``reading(_:steps:)``, but caches the last result, because consecutive messages often have the same topic.
    package func receivers(ofMessageIn topic: TopicName, steps: inout Int) -> [Consumer] {
        if let lastReceivers, lastReceivers.topic == topic { return lastReceivers.consumers }
        let found = reading(topic, steps: &steps)
        lastReceivers = (topic, found)
        return found
    }

    /// Returns the consumers that read a topic, without duplicates.
    ///
    /// This method also tells each consumer which of its filters match the topic, so that the consumer does not have to
    /// search its filters again.
    func reading(_ topic: TopicName) -> [Consumer] {
        var steps = 0
        return reading(topic, steps: &steps)
    }

    /// Like ``reading(_:)``, and adds the work of the search to `steps`.
    func reading(_ topic: TopicName, steps: inout Int) -> [Consumer] {
        guard hasFilters else { return [] }
        let matches = ofFilters.matches(topic, steps: &steps)
        if matches.count == 1 {
            let found = matches[0].value.compactMap { all[$0] }
            for consumer in found { consumer.subscriptions.noteMatches(CollectionOfOne(matches[0].filter), of: topic) }
            return found
        }
        var (found, filters): ([Consumer], [ConsumerID: [TopicFilter]]) = ([], [:])
        for (filter, ids) in matches {
            for id in ids {
                let isNew = filters[id] == nil
                // A further match takes as long as a delivery. The caller counts the deliveries themselves.
                steps += isNew ? 1 : DeliveryBacklog.searchStepsPerReceiver
                if isNew, let consumer = all[id] { found.append(consumer) }
                filters[id, default: []].append(filter)
            }
        }
        for consumer in found { consumer.subscriptions.noteMatches(filters[consumer.id] ?? [], of: topic) }
        return found
    }

    // MARK: Dispatchers

    /// The dispatchers that this loop runs, sorted by id.
    var dispatchers: [Consumer] { groups.dispatchers.compactMap { all[$0] } }

    /// The dispatcher of a group, if this loop runs it.
    func dispatcher(of key: ConsumerKey) -> Consumer? { groups[key]?.dispatcher.flatMap { all[$0] } }

    /// Updates a group's queue after a member has joined, left or changed. If a member has left, its unacknowledged
    /// messages go back into the queue. Messages that were waiting for a suitable member are tried again.
    ///
    /// - Returns: the dispatcher, which is the consumer that hands out the group's messages. It may now have messages
    ///   to send. Nil if the dispatcher does not run on this event loop.
    func requeueDeliveries(of key: ConsumerKey, after event: PresenceEvent) -> Consumer? {
        guard let dispatcher = dispatcher(of: key) else { return nil }
        if event.what == .left { dispatcher.window.requeueDeliveries(of: event.key.connection) }
        // A new or changed member may be able to take messages that no member could take before.
        dispatcher.resumePostponed()
        return dispatcher
    }
}

extension Topics {
    /// Returns the next batch of topic names that match a filter, starting after `last`. For a filter without
    /// wildcards, returns just the topic that the filter names, if it exists.
    func portion(matching filter: TopicFilter, after last: TopicName?, limit: Int) -> TopicNames.Portion {
        guard let name = filter.exact else { return names.matching(filter, after: last, limit: limit) }
        return TopicNames.Portion(names: index(of: name) == nil ? [] : [name])
    }
}
