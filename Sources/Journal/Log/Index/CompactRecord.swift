import Model

/// The first message of a memory topic, without the `Record` and `Message` objects, which take 240 bytes together.
///
/// Keep this struct below 48 bytes. If it were larger, ``MessageIndexes`` would need more memory for disk topics too.
struct CompactRecord: Sendable {
    let common: CommonFields
    let payload: [UInt8]
    /// The local sequence number.
    let sequence: UInt64
    let time: HybridTime
    private let seen: UInt64
    private let slot: Slot

    /// Creates the compact form of a record. Returns nil if that form would lose information.
    ///
    /// - Parameters:
    ///   - owner: the ``RecordBuffer/owner`` of the topic's ring buffer.
    ///   - previous: the fields of another record. If they are the same, both records share them.
    init?(_ sequenced: Sequenced, owner: String, sharing previous: CommonFields?) {
        let record = sequenced.record
        guard record.isOfMemory, let message = record.message, message.offset == 1, message.isPlain,
            message.key == nil, message.metadata == nil,
            message.topic.composed.text.hasSameBytes(as: message.topic.text)
        else { return nil }
        if let previous, previous.matches(message, origin: record.origin, owner: owner) {
            common = previous
        } else {
            common = CommonFields(message, origin: record.origin, owner: owner)
        }
        payload = message.payload
        sequence = sequenced.sequence
        time = record.time
        seen = record.seen
        slot = record.slot
    }

    /// Rebuilds the record. This does not copy the payload.
    func expanded(in topic: TopicGeneration) -> Sequenced {
        // The caller may use any Unicode spelling of the name. The original message had the composed one.
        let message = Message(
            topic: topic.name.composed, generation: topic.generation, offset: 1, event: common.event, key: nil,
            publisher: common.publisher, source: common.source, messageID: nil, expiry: nil, payload: payload)
        let record = Record(
            origin: common.origin, slot: slot, position: 0, time: time, seen: seen, body: .message(message))
        return Sequenced(sequence: sequence, record: record)
    }

    /// The fields that usually stay the same while one client publishes to many topics. An instance takes 96 bytes.
    final class CommonFields: Sendable {
        let origin: Origin
        fileprivate let event: String
        fileprivate let publisher: String
        fileprivate let source: String
        /// The ``RecordBuffer/owner`` of the topic's ring buffer.
        let owner: String

        fileprivate init(_ message: Message, origin: Origin, owner: String) {
            self.origin = origin
            event = message.event
            publisher = message.publisher
            source = message.source
            self.owner = owner
        }

        /// Compares the texts by their bytes, because `==` would also accept another Unicode spelling.
        fileprivate func matches(_ message: Message, origin: Origin, owner: String) -> Bool {
            self.origin == origin && source.hasSameBytes(as: message.source) && event.hasSameBytes(as: message.event)
                && publisher.hasSameBytes(as: message.publisher) && self.owner.hasSameBytes(as: owner)
        }
    }
}
