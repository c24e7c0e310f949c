import Model

/// The message that a topic keeps for new subscribers, as in MQTT 5.0 §3.3.1.3.
///
/// It is stored as a row of the table `$retained`, keyed by the topic's name. This way, it outlives the topic's
/// retention period, and all nodes agree on it.
///
/// The payload can be any bytes, but a row's value must be JSON. The row therefore holds the payload in its first
/// header, followed by the message's own headers.
package struct RetainedMessage: Sendable {
    /// A message with this header replaces the retained message of its topic. If its payload is empty, the retained
    /// message is deleted instead.
    package static let marker = MessageHeader(name: ":retain", value: [])
    private static let contentHeader = ":retained"

    package let row: Sequenced
    /// The message as it was published, but without its offset.
    package let message: Message

    /// Returns nil if the row does not contain a retained message.
    package init?(row: Sequenced) {
        guard let stored = row.record.message, let content = stored.headers.first, content.name == Self.contentHeader
        else { return nil }
        var reader = ByteReader(content.value)
        do {
            let (generation, lifetime) = (try reader.generation(), try reader.ordinal())
            guard let type = ContentType(rawValue: try reader.u8()) else { return nil }
            message = Message(
                topic: try TopicName(stored.key ?? ""), generation: generation, offset: 0, event: try reader.string(),
                key: nil, publisher: stored.publisher, source: stored.source, messageID: stored.messageID,
                expiry: lifetime == 0 ? nil : row.record.time.wall + .milliseconds(lifetime),
                payload: Array(try reader.lengthPrefixed()),
                metadata: MessageMetadata(contentType: type, headers: Array(stored.headers.dropFirst())))
        } catch {
            return nil
        }
        self.row = row
    }

    static var tableCreation: TopicCreation {
        TopicCreation(
            name: .retained, kind: .table, durability: .disk, owner: "$node", groups: [],
            settings: TopicSettings(permission: .ownerOnly))
    }

    /// Builds the row that stores a message in the table `$retained`. The row keeps the message's headers, and stores
    /// the payload in one more header. The header ``marker`` is dropped, so the number of headers does not grow.
    static func row(for draft: Draft, generation: UInt32) -> Draft {
        guard !draft.payload.isEmpty, let metadata = draft.metadata else { return deletion(of: draft.topic) }
        var content = ByteWriter(reservingCapacity: draft.payload.count + 32)
        content.varint(UInt64(generation))
        content.varint(UInt64(clamping: draft.timeToLive?.milliseconds ?? 0))
        content.u8(metadata.contentType.rawValue)
        content.string(draft.event)
        content.lengthPrefixed(draft.payload)
        let headers =
            [MessageHeader(name: contentHeader, value: content.bytes)] + metadata.headers.filter { $0 != marker }
        return Draft(
            topic: .retained, event: "", key: draft.topic.text, publisher: draft.publisher, source: draft.source,
            messageID: draft.messageID, timeToLive: nil, payload: Array("{\"bytes\":\(draft.payload.count)}".utf8),
            needsOwnRecord: draft.needsOwnRecord, isAwaited: draft.isAwaited, row: unrestricted,
            metadata: MessageMetadata(contentType: .json, headers: headers), governingTopics: [draft.topic])
    }

    static func deletion(of topic: TopicName) -> Draft {
        Draft(
            topic: .retained, event: "", key: topic.text, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: Message.null, row: unrestricted)
    }

    private static let unrestricted = RowDraft(readers: .kept, rights: .all, writer: nil)
}

/// Some of the retained messages that match a filter, in the order of their topics' names.
package struct RetainedPage: Sendable {
    package var messages: [RetainedMessage] = []
    /// The next page starts after this topic name. Nil if there are no more pages.
    package var next: TopicName?
}

/// The progress of a ``Command/retained(_:after:)`` command, which reads the rows of `$retained` one at a time.
struct RetainedLookup {
    /// The maximum number of topics that are searched for one page of results.
    static let topicLimit = 256
    /// The maximum number of messages in a page.
    static let messageLimit = 32

    let reference: RequestReference
    /// The topics whose retained messages have not been read yet.
    var names: ArraySlice<TopicName>
    var page: RetainedPage
}
