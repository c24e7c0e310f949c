import DequeModule
import Model

/// A consumer that is open on this event loop.
///
/// This is a class, so that one call can change both a consumer and other parts of the shard. Only ``Consumers`` keeps
/// a lasting reference to it.
final class Consumer {
    enum Stage {
        /// The consumer directory has not yet answered the request to open the consumer.
        case claiming
        /// The consumer directory has recorded which connection now holds the consumer. The consumer is waiting for
        /// that record to be replicated. Meanwhile, it looks for the topics in which it has unread messages.
        case resuming(OpenedConsumer)
        case open
    }

    let address: ConsumerAddress
    /// The key can change only in the state `claiming`, if the directory redirects the client to another consumer.
    var key: ConsumerKey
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
    /// Opaque data that the client's protocol (such as MQTT) stores with the consumer.
    var state: [UInt8] = []
    /// The ids of the latest sessions that held the consumer, oldest first.
    var sessions: [String] = []
    /// The rights of the connection that holds the consumer, as last reported to the consumer directory; nil for a
    /// group's dispatcher.
    var reportedPrincipal: Principal?

    init(
        _ key: ConsumerKey, at address: ConsumerAddress, options: ConsumerOptions,
        client: (ConnectionID, RequestReference)?
    ) {
        (self.key, self.address, self.options, self.client) = (key, address, options, client)
        reader = ConsumerReader(keepsCursors: options.expiry > .zero)
        window = DeliveryWindow(size: options.window, of: key)
        saves = ConsumerSaves(of: address.id, isEnabled: options.expiry > .zero)
    }

    var id: ConsumerID { address.id }

    var isOpen: Bool { if case .open = stage { true } else { false } }

    /// Whether the consumer's position is stored.
    var isDurable: Bool { saves.isEnabled }

    /// Returns the snapshot to store, and the serial number of the last delivery in that snapshot.
    func snapshot(isFinal: Bool) -> (snapshot: ConsumerSnapshot, serial: UInt64) {
        var progress = ConsumerProgress(
            subscriptions: subscriptions.started, state: state, sessions: sessions, lastNumber: window.lastNumber,
            deliveries: window.stored, cursors: reader.cursors)
        progress.limitDeliveries()
        let groups = progress.subscriptions.compactMap { ConsumerKey(groupOf: $0.id) }
        let snapshot = ConsumerSnapshot(groups: groups, progress: progress.encoded(isFinal: isFinal))
        return (snapshot, progress.deliveries.last?.id.serial ?? 0)
    }

    /// The subscriptions that want a message. Subscriptions that belong to a group are left out.
    func subscriptions(for message: Message) -> [ConsumerSubscription] {
        if let session = message.excludedSession, sessions.contains(session) { return [] }
        let matches = subscriptions.matching(message.topic)
        guard matches.contains(where: \.skipsOwn), sessions.contains(message.source) else { return matches }
        return matches.filter { !$0.skipsOwn }
    }

    /// Returns the delivery guarantee (QoS) for a message: the highest guarantee among the subscriptions. If the
    /// publisher has asked for a lower guarantee, that one applies.
    func guarantee(of message: Message, for subscriptions: [ConsumerSubscription]) -> DeliveryGuarantee {
        let wanted = subscriptions.lazy.map(\.guarantee).max() ?? .unacknowledged
        guard wanted > .unacknowledged, let name = options.guaranteeHeader,
            let offered = message.header(name)?.first.flatMap(DeliveryGuarantee.init)
        else { return wanted }
        return min(wanted, offered)
    }

    /// Whether this is a group's dispatcher, and the work limit for the current input (``Turn/groupBudget``) is used
    /// up.
    func mustPause(_ turn: Turn) -> Bool { turn.groupBudget <= 0 && key.isGroup }

    /// Counts work towards ``Turn/groupBudget`` if this is a group's dispatcher.
    func count(steps: Int = 1, _ turn: inout Turn) {
        if key.isGroup { turn.groupBudget -= steps }
    }

    /// Makes a group's dispatcher retry a topic that it has postponed because no member could take the topic's
    /// messages. If `topic` is nil, the dispatcher retries all postponed topics.
    func resumePostponed(_ topic: TopicName? = nil) {
        window.requeueSetAside(of: topic)
        if let topic { reader.unpark(topic) } else { reader.unparkAll() }
    }

    /// The session that holds the consumer; nil for a group's dispatcher.
    func session(in sessions: Sessions) -> SessionIndex? { client.flatMap { sessions.index(of: $0.connection) } }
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
    /// A group retries some of its postponed topics. The group cannot notice when these topics can continue, because it
    /// does not track all members that may consume them.
    case poll
}
