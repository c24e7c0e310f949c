import Model

/// A request about the session's consumer.
///
/// A consumer is a named set of subscriptions, with a position in each topic and a window of unacknowledged messages.
/// It can outlive its connection and continue on any node. A session holds at most one consumer. All commands except
/// ``open(_:)`` are refused until the reply to `open` has been sent.
package enum ConsumerCommand: Sendable {
    /// Creates or resumes a consumer. If the consumer is open on another connection, even on another node, this
    /// connection takes it over.
    case open(ConsumerOptions)
    /// Adds subscriptions. If a subscription with the same ``ConsumerSubscription/id`` exists, it is replaced. The
    /// topics do not have to exist.
    case subscribe([ConsumerSubscription])
    case unsubscribe([ConsumerSubscription.ID])
    /// Completes the delivery with this number. The number can then be reused.
    case acknowledge(UInt16)
    /// Confirms that the client has received an exactly-once delivery. Once the confirmation is replicated, the session
    /// gets ``ConsumerNotice/released(_:)``. The client must then complete the delivery with ``acknowledge(_:)``.
    case confirmReceipt(UInt16)
    /// Queues a message that does not come from the consumer's subscriptions, such as a retained message. The caller
    /// chooses `tag` (1 to 255 bytes) and gets it back with the delivery.
    case enqueue(Sequenced, DeliveryGuarantee, tag: [UInt8])
    /// Replaces the opaque state that the protocol stores with the consumer, at most 64 KiB. The reply is sent when the
    /// state is replicated.
    case setState([UInt8])
    /// Detaches the consumer from the session. A non-nil `expiry` replaces ``ConsumerOptions/expiry``. If `keepsWill`
    /// is false, the consumer's will message is discarded.
    ///
    /// If the connection ends without this command, the expiry and the will message stay as they are.
    case close(expiry: Duration?, keepsWill: Bool)
}

/// How a session opens a consumer.
package struct ConsumerOptions: Sendable {
    /// The consumer's name, 1 to 1,024 bytes. Each user has a separate namespace, so nobody can open another user's
    /// consumer.
    ///
    /// If a consumer with this name exists but the client's token lacks the rights to open it, the client gets a second
    /// consumer with the same name. Only clients with exactly the same rights share that second consumer.
    package var name: String
    /// Whether to resume an existing consumer with this name. If false, the existing consumer is discarded.
    package var resumes: Bool
    /// How long the consumer is kept without a connection. If this is zero, the consumer's position is never stored.
    package var expiry: Duration
    /// The maximum number of unacknowledged deliveries. Values above 1,000 count as 1,000.
    package var window: Int
    /// How long to wait for an acknowledgement before sending the message again on the same connection; nil to wait
    /// forever.
    package var ackTimeout: Duration?
    /// The name of a header that a publisher can set to lower the guarantee of a message. The first byte of the
    /// header's value is the raw value of a ``DeliveryGuarantee``. Messages without the header get the guarantee of the
    /// subscription.
    package var guaranteeHeader: String?
    /// Whether a resumed consumer also receives the QoS 0 messages that were published while it had no connection. (QoS
    /// 0 is the guarantee `unacknowledged`.)
    package var queuesUnacknowledged = true
    package var will: LastWill?

    package init(name: String, resumes: Bool, expiry: Duration, window: Int) {
        self.name = name
        self.resumes = resumes
        self.expiry = expiry
        self.window = window
    }
}

/// A message that the cluster publishes if a consumer loses its connection, or if the consumer's node fails.
package struct LastWill: Sendable {
    /// The message to publish, at most 128 KiB. Permission to publish it is checked when the consumer is opened.
    package var message: Command.Publish
    /// How long the cluster waits before it publishes the will message. If the consumer is resumed during this time,
    /// the will message is discarded. If the consumer ends during this time, the will message is published at once.
    package var delay: Duration

    package init(_ message: Command.Publish, delay: Duration) {
        self.message = message
        self.delay = delay
    }
}

/// How hard a consumer tries to deliver a message. The raw values are MQTT's QoS levels.
package enum DeliveryGuarantee: UInt8, Comparable, Sendable {
    /// The delivery is complete when it is sent.
    case unacknowledged
    /// The message is delivered again until the client acknowledges it.
    case atLeastOnce
    /// The node gives the delivery a number, and stores that number on other nodes before it sends the message. So if
    /// another node resends the message, it uses the same number, and the client can recognize the duplicate.
    case exactlyOnce

    package static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }
}

/// One subscription of a consumer.
package struct ConsumerSubscription: Equatable, Sendable {
    package struct ID: Hashable, Sendable {
        package let filter: TopicFilter
        /// The name of the group; nil for no group. Consumers with the same filter and group name share the messages:
        /// each message goes to only one of them.
        package let group: String?

        package init(_ filter: TopicFilter, group: String? = nil) {
            self.filter = filter
            self.group = group
        }

        /// Compares group names byte by byte, as ``ConsumerKey`` does. `String` equality would treat two groups as the
        /// same if their names differ only in Unicode normalization.
        package static func == (left: ID, right: ID) -> Bool {
            left.filter == right.filter && (left.group == nil) == (right.group == nil)
                && (left.group ?? "").hasSameBytes(as: right.group ?? "")
        }

        package func hash(into hasher: inout Hasher) {
            hasher.combine(filter)
            // Hash the name's bytes, not the `String`. A name can have many Unicode spellings, and `String` gives them
            // all the same hash. A client could use that to cause many hash collisions.
            var name = group ?? ""
            name.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
        }
    }

    package let id: ID
    /// The delivery guarantee of the subscription. A group treats `exactlyOnce` as `atLeastOnce`.
    package let guarantee: DeliveryGuarantee
    /// Whether to skip messages published by the consumer's own connection.
    package let skipsOwn: Bool
    /// Opaque options of the client's protocol, at most 1,024 bytes. They are stored, and returned with each delivery.
    package let options: [UInt8]

    package init(_ id: ID, guarantee: DeliveryGuarantee, skipsOwn: Bool = false, options: [UInt8] = []) {
        self.id = id
        self.guarantee = id.group == nil ? guarantee : min(guarantee, .atLeastOnce)
        self.skipsOwn = skipsOwn
        self.options = options
    }
}

/// The answer to a ``ConsumerCommand``.
package enum ConsumerReply: Sendable {
    case opened(OpenedConsumer)
    /// For each subscription, in order: whether it is new, or why it was refused.
    case subscribed([Result<Bool, Refusal>])
    /// For each subscription, in order: whether it existed.
    case unsubscribed([Bool])
    /// Answers all other commands.
    case done
}

/// The reply to opening a consumer. After this reply, the consumer's unacknowledged deliveries are resent in their
/// original order.
package struct OpenedConsumer: Sendable {
    package let isResumed: Bool
    /// Distinguishes this consumer from earlier consumers with the same name. The generation stays the same when the
    /// consumer is resumed.
    package let generation: UInt64
    package let subscriptions: [ConsumerSubscription]
    /// The value of the last ``ConsumerCommand/setState(_:)``.
    package let state: [UInt8]

    package init(isResumed: Bool, generation: UInt64, subscriptions: [ConsumerSubscription], state: [UInt8]) {
        self.isResumed = isResumed
        self.generation = generation
        self.subscriptions = subscriptions
        self.state = state
    }
}

/// What a consumer tells its session.
package enum ConsumerNotice: Sendable {
    case delivery(ConsumerDelivery)
    /// Tells the client that the exactly-once message with this number will never be sent again. MQTT calls this notice
    /// PUBREL. The consumer repeats the notice each time it is resumed, until the client acknowledges the delivery.
    case released(UInt16)
    /// A message from ``ConsumerCommand/enqueue(_:_:tag:)`` was dropped instead of sent, for example because the
    /// session has lost the permission to read it.
    case withdrawn
    /// Another connection has opened the consumer. This session no longer holds it.
    case takenOver
}

/// A message for a consumer.
package struct ConsumerDelivery: Sendable {
    package let item: Sequenced
    /// The number that the client uses to acknowledge the delivery. Numbers start at 1. The number has no meaning if
    /// the guarantee is `unacknowledged`.
    package let number: UInt16
    package let guarantee: DeliveryGuarantee
    /// Whether the message may have been sent before.
    package let isRedelivery: Bool
    /// The subscriptions that match the message. If several ordinary subscriptions of a client match, they share one
    /// delivery. Each matching group subscription gets its own delivery.
    package let subscriptions: [ConsumerSubscription]
    /// The tag that was passed to ``ConsumerCommand/enqueue(_:_:tag:)``. Empty if the message did not come from that
    /// command.
    package let tag: [UInt8]

    package init(
        item: Sequenced, number: UInt16, guarantee: DeliveryGuarantee, isRedelivery: Bool,
        subscriptions: [ConsumerSubscription], tag: [UInt8] = []
    ) {
        self.item = item
        self.number = number
        self.guarantee = guarantee
        self.isRedelivery = isRedelivery
        self.subscriptions = subscriptions
        self.tag = tag
    }
}
