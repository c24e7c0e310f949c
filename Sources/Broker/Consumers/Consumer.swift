import DequeModule
import Model

/// A consumer that is open on this event loop.
///
/// This is a class, so that one call can change both a consumer and other parts of the shard. Between two inputs to the
/// shard, only ``Consumers`` keeps a reference to the consumer.
final class Consumer {
    enum Stage {
        /// The consumer directory has not yet answered the request to open the consumer.
        case claiming
        /// The directory has written a record that names the consumer's new holder (its connection). The consumer is
        /// waiting for that record to be replicated. In this stage, the consumer also looks for the topics in which it
        /// has unread messages.
        case resuming(OpenedConsumer)
        case open
    }

    let address: ConsumerAddress
    let key: ConsumerKey
    /// The connection that holds the consumer, and its `open` request. It is nil for the dispatcher of a consumer
    /// group, which has no connection.
    let client: (connection: ConnectionID, request: RequestReference)?
    let options: ConsumerOptions
    var stage = Stage.claiming
    var subscriptions = ConsumerSubscriptions()
    var reader: ConsumerReader
    var window: DeliveryWindow
    var saves: ConsumerSaves
    /// The queued steps of `open`, `subscribe` and `unsubscribe` commands that have not finished, in order.
    var steps = Deque<ConsumerStep>()
    /// Opaque data that the protocol stores with the consumer.
    var state: [UInt8] = []
    /// The ids of the latest sessions that held the consumer, oldest first.
    var sessions: [String] = []

    init(
        _ key: ConsumerKey, at address: ConsumerAddress, options: ConsumerOptions,
        client: (ConnectionID, RequestReference)?
    ) {
        (self.key, self.address, self.options, self.client) = (key, address, options, client)
        reader = ConsumerReader(keepsCursors: options.expiry > .zero)
        window = DeliveryWindow(size: options.window)
        saves = ConsumerSaves(of: address.id, isEnabled: options.expiry > .zero)
    }

    var id: ConsumerID { address.id }

    var isOpen: Bool { if case .open = stage { true } else { false } }

    /// Whether the consumer's position is stored.
    var isDurable: Bool { saves.isEnabled }

    /// Returns the snapshot to store, and the serial number of the last delivery in that snapshot.
    func snapshot(isFinal: Bool) -> (snapshot: ConsumerSnapshot, serial: UInt64) {
        let progress = ConsumerProgress(
            subscriptions: subscriptions.started, state: state, sessions: sessions, lastNumber: window.lastNumber,
            deliveries: window.stored, cursors: reader.cursors)
        let groups = progress.subscriptions.compactMap { ConsumerKey(groupOf: $0.id) }
        let snapshot = ConsumerSnapshot(groups: groups, progress: progress.encoded(isFinal: isFinal))
        return (snapshot, progress.deliveries.last?.id.serial ?? 0)
    }

    /// The subscriptions that want a message. Subscriptions to groups are left out.
    func subscriptions(for message: Message) -> [ConsumerSubscription] {
        if let session = message.excludedSession, sessions.contains(session) { return [] }
        let matches = subscriptions.matching(message.topic)
        guard matches.contains(where: \.skipsOwn), sessions.contains(message.source) else { return matches }
        return matches.filter { !$0.skipsOwn }
    }

    /// Returns the guarantee with which to deliver a message. This is the highest guarantee among the subscriptions,
    /// unless the publisher has chosen a lower one.
    func guarantee(of message: Message, for subscriptions: [ConsumerSubscription]) -> DeliveryGuarantee {
        let wanted = subscriptions.lazy.map(\.guarantee).max() ?? .unacknowledged
        guard wanted > .unacknowledged, let name = options.guaranteeHeader,
            let offered = message.header(name)?.first.flatMap(DeliveryGuarantee.init)
        else { return wanted }
        return min(wanted, offered)
    }
}

/// A timer of a consumer.
enum ConsumerDeadline: Hashable, CaseIterable {
    case save
    case steps
    /// Sending or reading was paused, and can continue.
    case retry
    case ackTimeout
    /// A group that was full may have room now.
    case rejoin
}

/// The consumers that are open on one event loop.
struct Consumers {
    private var all: [ConsumerID: Consumer] = [:]
    private var ofConnections: [ConnectionID: Consumer] = [:]
    private var ofFilters = FilterTree<ArrivalList<ConsumerID>>()
    /// The number of consumers that use each filter. Unlike `ofFilters`, this dictionary can be iterated without
    /// sorting.
    private var countsOfFilters: [TopicFilter: UInt64] = [:]
    /// The number of filters that the consumers read.
    private(set) var filterCount = 0

    /// Whether any consumer has a filter. If so, the caller must offer new messages to the consumers.
    var hasFilters: Bool { filterCount > 0 }

    subscript(id: ConsumerID) -> Consumer? { all[id] }

    subscript(connection: ConnectionID) -> Consumer? { ofConnections[connection] }

    mutating func insert(_ consumer: Consumer) {
        all[consumer.id] = consumer
        if let client = consumer.client { ofConnections[client.connection] = consumer }
    }

    mutating func remove(_ consumer: Consumer) {
        all[consumer.id] = nil
        if let client = consumer.client { ofConnections[client.connection] = nil }
    }

    mutating func add(_ filter: TopicFilter, of id: ConsumerID) {
        ofFilters.edit(filter) { $0.append(id) }
        filterCount += 1
        countsOfFilters[filter, default: 0] += 1
    }

    mutating func remove(_ filter: TopicFilter, of id: ConsumerID) {
        ofFilters.edit(filter) { $0.remove(id) }
        filterCount -= 1
        countsOfFilters[filter] = countsOfFilters[filter].flatMap { $0 > 1 ? $0 - 1 : nil }
    }

    /// The number of subscriptions that match each topic. To bound the work, wildcard subscriptions are no longer
    /// counted once `limit` topic names have been checked.
    func counts(among topics: Topics, limit: Int) -> [TopicName: UInt64] {
        var (counts, left): ([TopicName: UInt64], Int) = ([:], limit)
        for (filter, count) in countsOfFilters where left > 0 || filter.exact != nil {
            let portion = topics.portion(matching: filter, after: nil, limit: left)
            for name in portion.names { counts[name, default: 0] += count }
            if filter.exact == nil { left -= 1 + portion.count }
        }
        return counts
    }

    /// The consumers that read a topic, without duplicates.
    func reading(_ topic: TopicName) -> [Consumer] {
        guard hasFilters else { return [] }
        let matches = ofFilters.matches(topic)
        if matches.count == 1 { return matches[0].value.compactMap { all[$0] } }
        var seen: Set<ConsumerID> = []
        return matches.flatMap(\.value).compactMap { seen.insert($0).inserted ? all[$0] : nil }
    }
}

extension Topics {
    /// The next topics that match a filter. An exact name needs no search.
    func portion(matching filter: TopicFilter, after last: TopicName?, limit: Int) -> TopicNames.Portion {
        guard let name = filter.exact else { return names.matching(filter, after: last, limit: limit) }
        return TopicNames.Portion(names: index(of: name) == nil ? [] : [name])
    }
}
