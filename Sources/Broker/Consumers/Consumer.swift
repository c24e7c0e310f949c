import DequeModule
import Model

/// A consumer that is open on this event loop.
///
/// This is a class, so that a method can change the consumer and the rest of the shard at the same time. With a struct
/// stored in the shard, that would be an overlapping access. Only ``Consumers`` keeps a lasting reference to it.
package final class Consumer {
    enum Stage {
        /// The consumer directory has not yet answered the request to open the consumer.
        case claiming
        /// The consumer directory has written a record that names the connection that now holds the consumer. While
        /// that record is being replicated, the consumer looks for topics with unread messages.
        case resuming(OpenedConsumer)
        case open
    }

    let address: ConsumerAddress
    /// Identifies the consumer. The key changes only if the directory redirects the client to another consumer, which
    /// can happen only in the stage `claiming`.
    var key: ConsumerKey
    /// The connection that holds the consumer, and the `open` request that this connection sent. The value is nil for a
    /// group's *dispatcher*: a consumer without a connection, which reads messages and assigns them to the members of a
    /// ``ConsumerGroup``.
    let client: (connection: ConnectionID, request: RequestReference)?
    let options: ConsumerOptions
    var stage = Stage.claiming
    var subscriptions = ConsumerSubscriptions()
    var reader: ConsumerReader
    var window: DeliveryWindow
    var saves: ConsumerSaves
    /// The remaining work of the commands `open`, `subscribe` and `unsubscribe`, as a queue of steps.
    var steps = Deque<ConsumerStep>()
    /// Opaque data that the client's protocol (such as MQTT) stores with the consumer.
    var state: [UInt8] = []
    /// The ids of the latest sessions that held the consumer, oldest first.
    var sessions: [String] = []
    /// The rights of the connection that holds the consumer, as last reported to the consumer directory; nil for a
    /// group's dispatcher.
    var reportedPrincipal: Principal?

    package init(
        _ key: ConsumerKey, at address: ConsumerAddress, options: ConsumerOptions,
        client: (ConnectionID, RequestReference)?
    ) {
        (self.key, self.address, self.options, self.client) = (key, address, options, client)
        reader = ConsumerReader(keepsCursors: options.expiry > .zero)
        window = DeliveryWindow(size: options.window, of: key)
        saves = ConsumerSaves(of: address.id, isEnabled: options.expiry > .zero)
    }

    package var id: ConsumerID { address.id }

    /// The approximate memory of the consumer in bytes, including messages that other connections share.
    var byteCount: Int { window.byteCount + subscriptions.count * 512 + (reader.cursors.count + steps.count) * 256 }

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

    /// The subscriptions that should receive a message, excluding subscriptions to a group.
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

    /// Whether the consumer must pause its work. Only a group's dispatcher pauses, when the work budget for the current
    /// input (``Turn/groupBudget``) is used up.
    func mustPause(_ turn: Turn) -> Bool { turn.groupBudget <= 0 && key.isGroup }

    /// Counts work towards ``Turn/groupBudget`` if this is a group's dispatcher.
    func count(steps: Int = 1, _ turn: inout Turn) {
        if key.isGroup { turn.groupBudget -= steps }
    }

    /// Makes a group's dispatcher retry a postponed topic, or all postponed topics if `topic` is nil. A dispatcher
    /// postpones a topic when no member can take the topic's messages.
    func resumePostponed(_ topic: TopicName? = nil) {
        window.requeueSetAside(of: topic)
        if let topic { reader.unpark(topic) } else { reader.unparkAll() }
    }

    /// The session that holds the consumer; nil for a group's dispatcher.
    func session(in sessions: Sessions) -> SessionIndex? { client.flatMap { sessions.index(of: $0.connection) } }

    /// Schedules another attempt to send or read.
    func retry(after delay: Duration, _ turn: inout Turn) {
        turn.schedule(.consumer(id, .retry), at: turn.now.monotonic + delay)
    }

    /// Sends a notice to the consumer's client, if it has one.
    func notify(_ notice: Notice, _ turn: inout Turn) {
        if let connection = client?.connection { turn.emit(.notify(connection, notice)) }
    }
}

/// A timer of a consumer.
enum ConsumerDeadline: Hashable, CaseIterable {
    case save
    case steps
    /// Sending or reading was paused, and can continue.
    case retry
    case ackTimeout
    /// The consumer tries again to join the groups that were full.
    case rejoin
    /// A group retries the topics that it postponed because no member had room. Normally, a topic resumes as soon as a
    /// member has room again. But if the members have many different sets of rights, the group watches only some of the
    /// members. This timer lets the topic resume when one of the other members has room.
    case poll
}
