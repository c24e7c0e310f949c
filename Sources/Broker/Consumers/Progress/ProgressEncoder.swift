import Model

/// Encodes a consumer's progress in steps. See ``ConsumerProgress`` for the format.
///
/// The result describes the consumer at the moment when the encoder was created, so the consumer can go on meanwhile.
struct ProgressEncoder {
    /// No more cursors than this fit into the progress, even with the shortest topic names.
    private static let cursorLimit = ConsumerLimits.progressBytes / 7

    /// The serial number of the last delivery in the progress; 0 if there is none.
    let lastSerial: UInt64
    private var subscriptions: ConsumerSubscriptions.Started
    /// The cursors that are not encoded yet. This is a copy: if the encoder shared the consumer's table, one message
    /// could make thousands of consumers copy their tables in the same step.
    private var cursors: [(key: TopicName, value: Cursor)]
    private var groups: [ConsumerKey] = []
    private var partitions = PartitionNumbers()
    /// The encoded subscriptions.
    private var head = ByteWriter()
    /// Everything that follows the subscriptions.
    private var tail: ByteWriter

    /// - Parameter isFinal: whether the consumer has stopped sending.
    init(_ consumer: Consumer, isFinal: Bool) {
        var progress = ConsumerProgress(
            state: consumer.state, sessions: consumer.earlierSessions + (consumer.sessionName.map { [$0] } ?? []),
            lastNumber: consumer.window.lastNumber, deliveries: consumer.window.stored)
        var positions: [TopicName: Cursor] = consumer.reader.cursors
        progress.limitDeliveries(rewinding: &positions)
        lastSerial = progress.deliveries.last?.id.serial ?? 0
        subscriptions = consumer.subscriptions.started
        cursors = positions.count > Self.cursorLimit ? Array(positions.prefix(Self.cursorLimit)) : Array(positions)
        tail = ByteWriter(reservingCapacity: 256 + progress.state.count + 12 * progress.deliveries.count)
        head.varint(UInt64(subscriptions.count))
        progress.encode(into: &tail, &partitions, isFinal: isFinal)
    }

    /// The number of bytes that are encoded so far.
    var byteCount: Int { head.bytes.count + tail.bytes.count }

    /// The encoded progress; nil until everything is encoded.
    var snapshot: ConsumerSnapshot? {
        guard subscriptions.count == 0, cursors.isEmpty else { return nil }
        return ConsumerSnapshot(groups: groups, progress: head.bytes + tail.bytes)
    }

    /// Encodes more subscriptions and cursors, and returns their number. Stops at `limit`, but always finishes a
    /// portion of subscriptions (see ``ConsumerSubscriptions/Started``).
    @discardableResult mutating func encode(upTo limit: Int) -> Int {
        var count = 0
        while count < limit, subscriptions.count > 0 {
            let portion: [ConsumerSubscription] = subscriptions.removePortion()
            for subscription in portion { encode(subscription) }
            count += portion.count
        }
        while count < limit, let (topic, cursor) = cursors.popLast() {
            if byteCount < ConsumerLimits.progressBytes { encode(cursor, in: topic) }
            count += 1
        }
        return count
    }

    private mutating func encode(_ subscription: ConsumerSubscription) {
        if let group = ConsumerKey(groupOf: subscription.id) { groups.append(group) }
        head.string(subscription.id.filter.text)
        head.optional(subscription.id.group) { $0.string($1) }
        head.u8(subscription.guarantee.rawValue)
        head.flag(subscription.skipsOwn)
        head.lengthPrefixed(subscription.options)
    }

    private mutating func encode(_ cursor: Cursor, in topic: TopicName) {
        tail.string(topic.text)
        tail.varint(UInt64(cursor.offsets.count))
        for (partition, offset) in cursor.offsets {
            partitions.write(partition, to: &tail)
            tail.varint(offset)
        }
    }
}
