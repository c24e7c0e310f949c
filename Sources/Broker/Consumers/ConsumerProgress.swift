import Model

/// Everything that a consumer needs to continue on another node. It refers to messages by offset and contains no
/// payloads.
struct ConsumerProgress {
    var subscriptions: [ConsumerSubscription] = []
    var state: [UInt8] = []
    /// The ids of the sessions that have used this consumer most recently.
    var sessions: [String] = []
    var lastNumber: UInt16 = 0
    /// The messages that the consumer has read from its topics and that the client has not acknowledged yet, in order.
    var deliveries: [PendingDelivery] = []
    /// How far the consumer has read in each topic. A topic that is missing here is read from its oldest message.
    var cursors: [TopicName: Cursor] = [:]

    /// Drops the newest deliveries until the rest fit into one saved record. No message is lost: the cursors move back,
    /// so that the consumer reads the dropped messages again when it resumes.
    mutating func limitDeliveries() {
        while deliveries.count > DeliveryWindow.storedLimit, let delivery = deliveries.popLast() {
            cursors[delivery.topic]?.rewind(delivery.partition, before: delivery.offset)
        }
    }

    /// Encodes the progress for the consumer's record.
    ///
    /// - Parameter isFinal: whether the consumer has stopped sending. If false, every pending delivery is stored as
    ///   "possibly sent", because the consumer may send it after the record is written.
    func encoded(isFinal: Bool) -> [UInt8] {
        var writer = ByteWriter(reservingCapacity: 256 + state.count + 12 * deliveries.count)
        var partitions = PartitionNumbers()
        writer.list(subscriptions) { writer, subscription in
            writer.string(subscription.id.filter.text)
            writer.optional(subscription.id.group) { $0.string($1) }
            writer.u8(subscription.guarantee.rawValue)
            writer.flag(subscription.skipsOwn)
            writer.lengthPrefixed(subscription.options)
        }
        writer.lengthPrefixed(state)
        writer.list(sessions) { $0.string($1) }
        writer.u16(lastNumber)
        var topic: TopicName?
        writer.list(deliveries) { writer, delivery in
            writer.optional(delivery.topic == topic ? nil : delivery.topic) { $0.string($1.text) }
            topic = delivery.topic
            partitions.write(delivery.partition, to: &writer)
            writer.varint(delivery.offset)
            writer.u8(delivery.guarantee.rawValue)
            writer.u16(delivery.id.number)
            writer.flag(delivery.wasSent || !isFinal)
            writer.flag(delivery.stage != .unconfirmed)
            writer.lengthPrefixed(delivery.tag)
        }
        for (topic, cursor) in cursors {
            guard writer.bytes.count < ConsumerLimits.progressBytes else { break }
            writer.string(topic.text)
            writer.list(cursor.offsets) { writer, entry in
                partitions.write(entry.key, to: &writer)
                writer.varint(entry.value)
            }
        }
        return writer.bytes
    }
}

extension ConsumerProgress {
    init(_ bytes: [UInt8]) throws(FormatError) {
        guard !bytes.isEmpty else { return }
        var reader = ByteReader(bytes)
        var partitions = PartitionNumbers()
        for _ in try reader.listIndices() { subscriptions.append(try reader.subscription()) }
        state = Array(try reader.lengthPrefixed())
        for _ in try reader.listIndices() { sessions.append(try reader.string()) }
        lastNumber = try reader.u16()
        for _ in 0..<(try reader.count(upTo: DeliveryWindow.storedLimit)) {
            guard let topic = try reader.flag() ? reader.topicName() : deliveries.last?.topic else {
                throw .invalid("topic of a delivery")
            }
            var delivery = try PendingDelivery(
                topic: topic, partition: partitions.read(from: &reader), offset: reader.ordinal(),
                guarantee: reader.enumeration())
            delivery.id.number = try reader.u16()
            delivery.wasSent = try reader.flag()
            delivery.stage = try reader.flag() ? .released : .unconfirmed
            delivery.tag = Array(try reader.lengthPrefixed())
            deliveries.append(delivery)
        }
        while !reader.isAtEnd {
            let topic = try reader.topicName()
            for _ in try reader.listIndices() {
                try cursors[topic, default: Cursor()].advance(partitions.read(from: &reader), to: reader.ordinal())
            }
        }
    }

    /// Decodes only the subscriptions; nil if there are more than `limit`, or if the bytes are damaged.
    static func subscriptions(in bytes: [UInt8], atMost limit: Int) -> [ConsumerSubscription]? {
        var reader = ByteReader(bytes)
        return try? (0..<reader.count(upTo: limit)).map { _ in try reader.subscription() }
    }
}

extension ByteReader {
    fileprivate mutating func subscription() throws(FormatError) -> ConsumerSubscription {
        let id = try ConsumerSubscription.ID(topicFilter(), group: flag() ? string() : nil)
        return try ConsumerSubscription(
            id, guarantee: enumeration(), skipsOwn: flag(), options: Array(lengthPrefixed()))
    }
}

/// Encodes partitions compactly. The first mention of a partition is written in full, and later mentions as an index.
private struct PartitionNumbers {
    private var numbers: [Partition: Int] = [:]
    private var partitions: [Partition] = []

    mutating func write(_ partition: Partition, to writer: inout ByteWriter) {
        if let number = numbers[partition] { return writer.varint(UInt64(number)) }
        writer.varint(UInt64(numbers.count))
        numbers[partition] = numbers.count
        writer.origin(partition.origin)
        writer.varint(UInt64(partition.generation))
    }

    mutating func read(from reader: inout ByteReader) throws(FormatError) -> Partition {
        let number = try reader.count(upTo: partitions.count)
        if number == partitions.count {
            partitions.append(try Partition(origin: reader.origin(), generation: reader.generation()))
        }
        return partitions[number]
    }
}
