import Model

/// The part of a consumer's progress that is small enough to encode or decode in one step.
///
/// The *progress* is everything that a consumer needs to continue on another node. It refers to messages by offset and
/// contains no payloads. Its encoded form has three parts:
///
/// 1. The list of subscriptions.
/// 2. This structure.
/// 3. The cursors, up to the end of the bytes. A topic without a cursor is read from its oldest message.
///
/// There can be thousands of subscriptions and cursors, so ``ProgressEncoder`` and ``ProgressDecoder`` work in steps.
struct ConsumerProgress {
    var state: [UInt8] = []
    /// The ids of the sessions that have used this consumer most recently.
    var sessions: [String] = []
    var lastNumber: UInt16 = 0
    /// The messages that the consumer has read from its topics and that the client has not acknowledged yet, in order.
    var deliveries: [PendingDelivery] = []

    /// Drops the newest deliveries until the rest fit into one saved record. No message is lost: the cursors move back,
    /// so that the consumer reads the dropped messages again when it resumes.
    mutating func limitDeliveries(rewinding cursors: inout [TopicName: Cursor]) {
        while deliveries.count > DeliveryWindow.storedLimit, let delivery = deliveries.popLast() {
            cursors[delivery.topic]?.rewind(delivery.partition, before: delivery.offset)
        }
    }

    /// Appends the encoded form to `writer`.
    ///
    /// - Parameter isFinal: whether the consumer has stopped sending. If false, every pending delivery is stored as
    ///   "possibly sent", because the consumer may send it after the record is written.
    func encode(into writer: inout ByteWriter, _ partitions: inout PartitionNumbers, isFinal: Bool) {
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
    }
}

extension ConsumerProgress {
    init(from reader: inout ByteReader, _ partitions: inout PartitionNumbers) throws(FormatError) {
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
    }
}

/// Encodes partitions compactly. The first mention of a partition is written in full, and later mentions as an index.
struct PartitionNumbers {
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
