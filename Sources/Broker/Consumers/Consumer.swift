import DequeModule
import Model

/// A consumer that is open on this event loop.
///
/// This is a class, so that a method can change both the consumer and the shard that stores it. With a struct, that
/// would violate Swift's exclusive access rule. Only ``Consumers`` keeps a lasting reference to a consumer.
///
/// Every MQTT connection has a consumer. An instance takes exactly 256 bytes, and the allocator's next size is 320. Put
/// small new properties after `connection`, where there is padding.
package final class Consumer {
    enum Stage {
        /// The consumer directory has not yet answered the request to open the consumer.
        case claiming
        /// The consumer directory has allowed this connection to open the consumer. The consumer restores its
        /// state, and then searches for topics in which it has unread messages.
        case resuming(Resumption)
        case open
    }

    let address: ConsumerAddress
    /// Identifies the consumer. The key can change only while the consumer is being opened (`claiming`). At that stage,
    /// the consumer directory may redirect the client to a different consumer.
    var key: ConsumerKey
    /// See ``ConsumerOptions/ackTimeout``.
    @Indirect private(set) var ackTimeout: Duration?
    private let guaranteeHeader: String?
    /// The client's `open` request; nil once the consumer is open, and for a dispatcher.
    @Indirect var openRequest: RequestReference?
    var stage = Stage.claiming
    private var boxedSubscriptions = Consumer.noSubscriptions
    var reader: ConsumerReader
    /// See ``ConsumerOptions/queuesUnacknowledged``.
    let queuesUnacknowledged: Bool
    /// Whether the client has set a will message and has not withdrawn it. If not, no will is published, no matter how
    /// the consumer is closed.
    var hasWill: Bool
    /// Whether the consumer's connection is being closed for lack of memory. The consumer then ignores new messages, so
    /// its cursors must not move past them.
    var isOutOfMemory = false
    /// The client's connection; nil for a *dispatcher*. A dispatcher is an internal consumer that reads messages for a
    /// ``ConsumerGroup`` and assigns them to the group's members.
    let connection: ConnectionID?
    /// How many times in a row the client has changed its rights while it could not have joined a group.
    var excessRightsChanges: UInt8 = 0
    /// Whether another connection waits for the consumer, and ``ConsumerLimits/takeoverGrace`` has begun.
    var isInTakeoverGrace = false
    private var boxedWindow: Boxed<DeliveryWindow>
    var timeoutBarrier = TimeoutBarrier()
    /// Nil unless the consumer is durable.
    var saves: Boxed<ConsumerSaves>?
    /// The remaining work of the commands `open`, `subscribe` and `unsubscribe`, as a queue of steps.
    var steps = Deque<ConsumerStep>()
    /// Opaque data that the client's protocol (such as MQTT) stores with the consumer.
    var state: [UInt8] = []
    /// The id of the session that has opened this consumer; nil for a dispatcher.
    var sessionName: String?
    /// The ids of the last few sessions that opened this consumer before, oldest first.
    var earlierSessions: [String] = []
    /// The client's identity and rights, as last reported to the consumer directory. Nil for the consumer that hands
    /// out a group's messages, because it has no client.
    var reportedPrincipal: Principal?

    /// - Parameter window: an empty window of the size in `options`; nil to create one.
    package init(
        _ key: ConsumerKey, at address: ConsumerAddress, options: ConsumerOptions,
        client: (connection: ConnectionID, request: RequestReference)?, window: Boxed<DeliveryWindow>? = nil
    ) {
        (self.key, self.address, connection) = (key, address, client?.connection)
        (queuesUnacknowledged, guaranteeHeader) = (options.queuesUnacknowledged, options.guaranteeHeader)
        hasWill = options.will != nil
        reader = ConsumerReader(keepsCursors: options.expiry > .zero)
        boxedWindow = window ?? Boxed(DeliveryWindow(size: options.window, of: key))
        saves = options.expiry > .zero ? Boxed(ConsumerSaves(of: address.id)) : nil
        ackTimeout = options.ackTimeout
        openRequest = client?.request
    }

    /// Shared by the consumers that have never subscribed. An MQTT client with a clean session needs no consumer
    /// subscriptions for QoS 0.
    private static let noSubscriptions = Boxed(ConsumerSubscriptions())

    var subscriptions: ConsumerSubscriptions {
        @inline(__always) get { boxedSubscriptions.value }
        @inline(__always) _modify { yield &boxedSubscriptions.value }
    }

    var window: DeliveryWindow {
        @inline(__always) get { boxedWindow.value }
        @inline(__always) _modify { yield &boxedWindow.value }
    }

    package var id: ConsumerID { address.id }

    /// The consumer's approximate memory use in bytes. Each message counts in full, even if other connections use the
    /// same copy of it.
    var byteCount: Int { window.byteCount + subscriptions.byteCount + reader.byteCount + steps.count * 256 }

    var isOpen: Bool { if case .open = stage { true } else { false } }

    /// Whether the consumer's position is stored.
    var isDurable: Bool { saves != nil }

    /// The consumer's subscriptions that should receive a message. Group subscriptions are not included.
    func subscriptions(for message: Message) -> [ConsumerSubscription] {
        if message.excludedSession != nil, hasSession(where: { message.excludes(session: $0) }) { return [] }
        let matches = subscriptions.matching(message.topic)
        guard matches.contains(where: \.skipsOwn), hasSession(where: { $0 == message.source }) else { return matches }
        return matches.filter { !$0.skipsOwn }
    }

    private func hasSession(where isWanted: (String) -> Bool) -> Bool {
        sessionName.map(isWanted) == true || earlierSessions.contains(where: isWanted)
    }

    /// Returns the delivery guarantee (QoS) for a message: the highest guarantee among the subscriptions. If the
    /// publisher has asked for a lower guarantee, that one applies.
    func guarantee(of message: Message, for subscriptions: [ConsumerSubscription]) -> DeliveryGuarantee {
        let wanted = subscriptions.lazy.map(\.guarantee).max() ?? .unacknowledged
        guard wanted > .unacknowledged, let name = guaranteeHeader,
            let offered = message.header(name)?.first.flatMap(DeliveryGuarantee.init)
        else { return wanted }
        return min(wanted, offered)
    }

    /// Whether this consumer dispatches for a group and must pause because ``Turn/groupBudget`` is used up. Other
    /// consumers never pause.
    func mustPause(_ turn: Turn) -> Bool { turn.groupBudget <= 0 && key.isGroup }

    /// If this consumer is a group's dispatcher, subtracts `steps` from ``Turn/groupBudget``.
    func count(steps: Int = 1, _ turn: inout Turn) {
        if key.isGroup { turn.groupBudget -= steps }
    }

    /// Makes a consumer group try again to deliver a topic's messages. The group had postponed them because no member
    /// could take them. Pass nil to retry all postponed topics.
    func resumePostponed(_ topic: TopicName? = nil) {
        window.requeueSetAside(of: topic)
        if let topic { reader.unpark(topic) } else { reader.unparkAll() }
    }

    /// The session that holds the consumer; nil for a group's dispatcher.
    func session(in sessions: Sessions) -> SessionIndex? { connection.flatMap { sessions.index(of: $0) } }

    /// Schedules another attempt to send or read.
    func retry(after delay: Duration, _ turn: inout Turn) {
        turn.schedule(.consumer(id, .retry), at: turn.now.monotonic + delay)
    }

    /// Stops reading a topic, and forgets the consumer's position in its generations up to `generation`.
    func forget(_ name: TopicName, through generation: UInt32 = .max, _ topics: inout Topics, _ turn: inout Turn) {
        let wasReading = reader.isReading
        reader.forget(name, through: generation, &topics)
        // The other topics were waiting for the result of the read that has just been abandoned.
        if wasReading, !reader.isReading { retry(after: TopicWork.pause, &turn) }
    }

    /// Sends a notice to the consumer's client, if it has one.
    func notify(_ notice: Notice, _ turn: inout Turn) {
        if let connection { turn.emit(.notify(connection, notice)) }
    }
}

/// A timer of a consumer.
enum ConsumerDeadline: Hashable, CaseIterable {
    case save
    /// It is time to encode the next part of the current save.
    case encoding
    case steps
    /// Ends a pause, after which the consumer tries again to send or read messages.
    case retry
    /// A group may send more messages to a member that has declined one.
    case throttle
    case ackTimeout
    /// ``ConsumerLimits/takeoverGrace`` is over.
    case takeover
    /// The consumer tries again to join the groups that were full.
    case rejoin
    /// A group checks again whether a member has room for the messages that are waiting.
    ///
    /// Normally, the group notices at once when a member has room. But if the members have many different permissions,
    /// the group cannot track which member may take which message. It then relies on this timer.
    ///
    /// Groups and other consumers also use it for the topics that wait for replication.
    case poll
}
