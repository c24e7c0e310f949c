/// Identifies duplicates: messages with the same topic, publisher, message id and content.
///
/// The id alone is not enough. Two anonymous clients, or two browser windows of one user, may both number their
/// messages from 1.
///
/// The key is a 128-bit hash of these fields. This bounds memory use: a node keeps up to a million keys, and the fields
/// can be long. The hash is valid only within this process, and clients cannot predict it.
package struct RepeatKey: Hashable, Sendable, BitwiseCopyable {
    private let low: Int
    private let high: Int

    /// - Parameter event: the message's event name. Pass nil for a table row, because the node chooses a row's event
    ///   name, and the key must depend only on what the publisher sent.
    init(
        topic: TopicName, publisher: String, source: String, messageID: String, event: String?, key: String?,
        payload: [UInt8]
    ) {
        var hasher = Hasher()
        // Hash the topic's full text. Its precomputed hash has only 32 bits, which is too few to tell all topics apart.
        // Swift's own hash of a string will not do either, because it differs between some spellings of one name.
        hasher.combine(name: topic.text)
        hasher.combine(name: publisher)
        hasher.combine(messageID)
        if Self.comparesContent(source: source, publisher) {
            hasher.combine(event)
            hasher.combine(key)
            hasher.combine(payload.count)
            payload.withUnsafeBytes { hasher.combine(bytes: $0) }
        }
        // The key has 128 bits, but a hasher returns only 64. To get the other half, copy the hasher and feed the copy
        // one more value. The two halves are independent, because a hasher has 256 bits of state.
        var extended = hasher
        extended.combine(true)
        low = hasher.finalize()
        high = extended.finalize()
    }

    /// Hashes the same fields of a message as a ``RepeatKey``, except for the topic. Unlike a ``RepeatKey``, the result
    /// can be stored in a file. Returns nil for a message without an id.
    package static func hash(of message: Message, under secret: SipHash.Key) -> UInt64? {
        guard let messageID = message.messageID else { return nil }
        var hash = SipHash(key: secret)
        hash.combine(message.publisher)
        hash.combine(messageID)
        guard comparesContent(source: message.source, message.publisher) else { return hash.finalize() }
        hash.combine(message.event)
        hash.combine(message.key == nil ? 0 : 1)
        hash.combine(message.key ?? "")
        hash.combine(UInt64(message.payload.count))
        message.payload.withUnsafeBytes { hash.combine($0) }
        return hash.finalize()
    }

    /// Whether the content matters when checking for duplicates. If true, two messages are duplicates only if both
    /// their ids and their contents match.
    ///
    /// For messages that the broker itself publishes, the id is enough. The reason is that two nodes may produce
    /// different content for one scheduled message.
    private static func comparesContent(source: String, _ publisher: String) -> Bool {
        !source.isEmpty && !publisher.hasPrefix("$")
    }

    /// Returns nil for a message without an id.
    package init?(_ message: Message) {
        guard let messageID = message.messageID else { return nil }
        self.init(
            topic: message.topic, publisher: message.publisher, source: message.source, messageID: messageID,
            event: message.row == nil ? message.event : nil, key: message.key, payload: message.payload)
    }
}
