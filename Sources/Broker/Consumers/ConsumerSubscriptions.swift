import Model

/// The subscriptions of a consumer.
struct ConsumerSubscriptions {
    typealias ID = ConsumerSubscription.ID

    private var all: [ID: ConsumerSubscription] = [:]
    private var wildcards = SessionWildcards()
    /// Subscriptions whose starting position is not known yet. They are left out when the consumer is saved.
    private var starting: Set<ID> = []
    /// The filters of new subscriptions that the other nodes have yet to confirm.
    private var unconfirmed: Set<TopicFilter> = []
    /// Why subscriptions failed to start. Each reason is kept until the reply is sent.
    private var failures: [ID: Refusal] = [:]
    /// The filters whose messages this consumer has requested from other nodes. A node does not forward the messages of
    /// an in-memory topic until another node asks for them.
    private var interests: Set<TopicFilter> = []
    /// For each subscription to a group, the presence entry that announces this consumer as a member.
    private(set) var memberships: [ID: PresenceKey] = [:]
    private var bytes = 0
    /// Wildcard filters with many levels need extra memory. This is the total in bytes, including group subscriptions.
    private var extraBytes = 0
    private var exactlyOnceCount = 0
    /// The last result of ``matching(_:)``. Consecutive messages often have the same topic.
    private var lastMatch: (topic: TopicName, subscriptions: [ConsumerSubscription])?

    var count: Int { all.count }

    /// The approximate memory of the subscriptions in bytes.
    var byteCount: Int { count * Session.subscriptionBytes + bytes + extraBytes }

    var ids: some Collection<ID> { all.keys }

    var hasExactlyOnce: Bool { exactlyOnceCount > 0 }

    /// The subscriptions to store.
    var started: Started {
        Started(count: all.count - starting.count, values: all.values.makeIterator(), starting: starting)
    }

    subscript(id: ID) -> ConsumerSubscription? { all[id] }

    /// The consumer's subscription that belongs to this group.
    subscript(group: ConsumerKey) -> ConsumerSubscription? {
        guard case .group(let filter, let name) = group else { return nil }
        return all[ID(filter, group: String(decoding: name, as: UTF8.self))]
    }

    /// The subscriptions that match a topic. Subscriptions that belong to a group are left out.
    mutating func matching(_ topic: TopicName) -> [ConsumerSubscription] {
        if let lastMatch, lastMatch.topic == topic { return lastMatch.subscriptions }
        let found = ([TopicFilter(topic)] + wildcards.matching(topic).sorted()).compactMap { all[ID($0)] }
        lastMatch = (topic, found)
        return found
    }

    /// Whether ``matching(_:)`` would find a subscription. Stops at the first match.
    func hasMatch(for topic: TopicName) -> Bool { all[ID(TopicFilter(topic))] != nil || wildcards.hasMatch(for: topic) }

    /// Fills the cache of ``matching(_:)`` for a topic. `filters` must be the filters that match the topic, sorted.
    mutating func noteMatches(_ filters: some Collection<TopicFilter>, of topic: TopicName) {
        guard lastMatch?.topic != topic else { return }
        var found = filters.compactMap { all[ID($0)] }
        if found.count > 1, let exact = found.firstIndex(where: { $0.id.filter.exact != nil }) {
            found.insert(found.remove(at: exact), at: 0)
        }
        lastMatch = (topic, found)
    }

    /// Checks a subscription against the consumer's limits. Returns nil if the subscription can be added.
    func refusal(of subscription: ConsumerSubscription, limit: Int, isStored: Bool) -> Refusal? {
        let id = subscription.id
        guard subscription.options.count <= ConsumerLimits.optionBytes else {
            return .invalidMessage("a subscription's options may have at most \(ConsumerLimits.optionBytes) bytes")
        }
        if isStored, bytes + subscription.size - (all[id]?.size ?? 0) > ConsumerLimits.subscriptionBytes {
            return .subscriptionLimit(count)
        }
        guard all[id] == nil else { return nil }
        let hasRoom =
            id.group == nil
            ? id.filter.exact != nil || wildcards.hasRoom(for: id.filter)
            : memberships.count < ConsumerLimits.groupsPerConsumer
        return hasRoom && count < limit ? nil : .subscriptionLimit(min(count, limit))
    }

    /// Adds or replaces a subscription. Returns whether it is new.
    mutating func insert(_ subscription: ConsumerSubscription) -> Bool {
        let id = subscription.id
        account(for: subscription, times: 1)
        if let replaced = all.updateValue(subscription, forKey: id) {
            account(for: replaced, times: -1)
            return false
        }
        if id.group == nil, id.filter.exact == nil { wildcards.insert(id.filter) }
        starting.insert(id)
        return true
    }

    /// Removes a subscription, and tells the caller what to clean up. Returns nil if the subscription did not exist.
    ///
    /// - `holdsInterest` is true if the consumer had asked other nodes to forward the subscription's messages.
    /// - `membership` is the presence entry that announced the consumer as a group member, if there is one.
    mutating func remove(_ id: ID) -> (holdsInterest: Bool, membership: PresenceKey?)? {
        guard let removed = all.removeValue(forKey: id) else { return nil }
        defer { releaseSpareCapacity() }
        account(for: removed, times: -1)
        if id.group == nil, id.filter.exact == nil { wildcards.remove(id.filter) }
        starting.remove(id)
        if id.group == nil { markConfirmed(id.filter) }
        return (id.group == nil && interests.remove(id.filter) != nil, memberships.removeValue(forKey: id))
    }

    private mutating func releaseSpareCapacity() {
        all.shrinkIfSparse()
        starting.shrinkIfSparse()
        failures.shrinkIfSparse()
        interests.shrinkIfSparse()
        memberships.shrinkIfSparse()
    }

    private mutating func account(for subscription: ConsumerSubscription, times factor: Int) {
        bytes += factor * subscription.size
        if subscription.id.filter.exact == nil {
            extraBytes += factor * SessionWildcards.extraBytes(for: SessionWildcards.shape(of: subscription.id.filter))
        }
        if subscription.guarantee == .exactlyOnce { exactlyOnceCount += factor }
        lastMatch = nil
    }

    /// Remembers that this consumer has asked the other nodes to forward the messages that match `filter`. Returns
    /// false if it had asked before.
    mutating func addInterest(_ filter: TopicFilter) -> Bool { interests.insert(filter).inserted }

    func holdsInterest(_ filter: TopicFilter) -> Bool { interests.contains(filter) }

    mutating func setMembership(_ key: PresenceKey, of id: ID) { memberships[id] = key }

    func isStarting(_ id: ID) -> Bool { starting.contains(id) }

    mutating func markStarted(_ id: ID) { starting.remove(id) }

    func isConfirmed(_ filter: TopicFilter) -> Bool { !unconfirmed.contains(filter) }

    mutating func markUnconfirmed(_ filter: TopicFilter) { unconfirmed.insert(filter) }

    mutating func markConfirmed(_ filter: TopicFilter) {
        // An emptied set would keep its memory.
        if unconfirmed.remove(filter) != nil, unconfirmed.isEmpty { unconfirmed = [] }
    }

    mutating func noteFailure(_ refusal: Refusal, of id: ID) { failures[id] = refusal }

    mutating func removeFailure(of id: ID) -> Refusal? { failures.removeValue(forKey: id) }
}

extension ConsumerSubscriptions {
    /// The subscriptions that had started at one moment. They are handed out in portions.
    struct Started {
        /// Each portion is sorted, so a consumer with up to this many subscriptions always stores them in one order.
        private static let portionLimit = 256

        /// How many subscriptions are left.
        fileprivate(set) var count: Int
        fileprivate var values: Dictionary<ID, ConsumerSubscription>.Values.Iterator
        fileprivate let starting: Set<ID>

        mutating func removePortion() -> [ConsumerSubscription] {
            var portion: [ConsumerSubscription] = []
            while portion.count < min(count, Self.portionLimit), let subscription = values.next() {
                if !starting.contains(subscription.id) { portion.append(subscription) }
            }
            count -= portion.count
            return portion.sorted { left, right in
                guard left.id.filter == right.id.filter else { return left.id.filter < right.id.filter }
                return (left.id.group ?? "").utf8.lexicographicallyPrecedes((right.id.group ?? "").utf8)
            }
        }
    }
}

extension ConsumerSubscription {
    /// The approximate number of bytes that the subscription takes in the consumer's record.
    fileprivate var size: Int { id.filter.text.utf8.count + (id.group?.utf8.count ?? 0) + options.count + 8 }
}
