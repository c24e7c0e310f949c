/// A replicated record, exactly as its origin node wrote it. Immutable, so that threads can share it.
package final class Record: Sendable {
    package let origin: Origin
    package let slot: Slot
    /// ``payloadCount``, stored in the padding after ``slot``.
    private let storedPayloadCount: UInt32
    /// The record's sequence number among the records with the same ``origin`` and ``slot``, starting at 1. It is 0 for
    /// messages of memory topics and for records from a snapshot.
    package let position: UInt64
    /// The record's timestamp. The timestamps of one origin strictly increase.
    package let time: HybridTime
    /// The number of metadata changes, such as topic creations, that this record's writer had made before it wrote this
    /// record. A node that receives the record must apply those changes first.
    package let seen: UInt64
    package let body: Body
    /// The message; nil for other records.
    package let message: Message?
    /// The memory used by the record's variable-size data, in bytes:
    /// - A message: its payload, its headers, and unusually long names and ids. A table row adds
    ///   ``Message/formerPayload`` and its access lists.
    /// - A change to a topic: the topic's name, and its owner and groups if the change has them.
    /// - A schedule creation: the schedule's action and its creator's rights.
    /// - Any other record: 0.
    package var payloadCount: Int { Int(storedPayloadCount) }

    /// The content of a record. The rare cases are `indirect`, which keeps message records small.
    package enum Body: Sendable, Equatable {
        case message(Message)
        indirect case topic(TopicChange)
        indirect case member(MemberRecord)
        indirect case departure(DepartureRecord)
        indirect case schedule(ScheduleChange)
        indirect case purge(PurgeRecord)

        fileprivate var memorySize: Int {
            switch self {
            case .message(let message): message.memorySize
            case .topic(let change): change.memorySize
            case .schedule(.created(let schedule)): schedule.memorySize
            case .member, .departure, .schedule, .purge: 0
            }
        }
    }

    package init(origin: Origin, slot: Slot, position: UInt64, time: HybridTime, seen: UInt64, body: Body) {
        self.origin = origin
        self.slot = slot
        self.position = position
        self.time = time
        self.seen = seen
        self.body = body
        message = if case .message(let message) = body { message } else { nil }
        storedPayloadCount = UInt32(clamping: body.memorySize)
    }

    /// A copy of the record with another body.
    package func with(_ body: Body) -> Record {
        Record(origin: origin, slot: slot, position: position, time: time, seen: seen, body: body)
    }

    /// The record without the last value of a deleted row (``Message/formerPayload``).
    ///
    /// Use this for records that are kept for later readers, who may have been given access only after the deletion.
    package var withoutFormerRow: Record {
        guard let message, message.formerPayload != nil else { return self }
        return with(.message(message.withFormer(nil)))
    }

    /// Whether the record is a message of a memory topic. Such records have no position and are not written to disk.
    package var isOfMemory: Bool { position == 0 && message != nil }

    package var isDeparture: Bool {
        if case .departure = body { true } else { false }
    }

    /// Returns the partition of `message`, which must be the message that this record contains.
    package func partition(of message: Message) -> Partition {
        Partition(origin: origin, generation: message.generation)
    }
}

/// A published message, as it is stored, replicated and delivered. Immutable, so that threads can share it.
package final class Message: Sendable, Equatable {
    package let topic: TopicName
    package let generation: UInt32
    /// The message's number in its partition, from 1.
    package let offset: UInt64
    /// The event name; `new-message` unless the publisher set another.
    package let event: String
    package let key: String?
    /// The user who published the message; empty for an anonymous user.
    package let publisher: String
    /// The session that published the message.
    package let source: String
    /// The publisher's own message id, used to recognize duplicates.
    package let messageID: String?
    /// The payload exactly as the publisher sent it. It is JSON only if ``contentType`` says so.
    package let payload: [UInt8]
    package let metadata: MessageMetadata?
    private let extras: Extras

    /// The fields that most messages lack. The `table` case is `indirect` (stored on the heap), which keeps the size of
    /// a `Message` at 160 bytes.
    private enum Extras {
        case plain
        case expiring(WallTime)
        indirect case table(RowVersion?, formerPayload: [UInt8]?, expiry: WallTime?)
    }

    /// Whether the message has neither an id nor a time to live, and is not a table row.
    package var isPlain: Bool {
        if case .plain = extras, case .none = messageID { true } else { false }
    }

    /// When the message expires; nil for never.
    package var expiry: WallTime? {
        switch extras {
        case .plain: nil
        case .expiring(let expiry): expiry
        case .table(_, _, let expiry): expiry
        }
    }

    /// The row data if the message belongs to a table; nil otherwise.
    package var row: RowVersion? {
        if case .table(let row, _, _) = extras { row } else { nil }
    }

    /// For a message that deletes a table row: the row's last value, if known. The value is sent to peers. It is never
    /// written to the log, because deleted data would then stay on disk for a long time.
    package var formerPayload: [UInt8]? {
        if case .table(_, let payload, _) = extras { payload } else { nil }
    }

    package init(
        topic: TopicName, generation: UInt32, offset: UInt64, event: String, key: String?, publisher: String,
        source: String, messageID: String?, expiry: WallTime?, payload: [UInt8], row: RowVersion? = nil,
        formerPayload: [UInt8]? = nil, metadata: MessageMetadata? = nil
    ) {
        self.topic = topic
        self.generation = generation
        self.offset = offset
        self.event = event
        self.key = key
        self.publisher = publisher
        self.source = source
        self.messageID = messageID
        self.payload = payload
        self.metadata = metadata
        if row != nil || formerPayload != nil {
            extras = .table(row, formerPayload: formerPayload, expiry: expiry)
        } else if let expiry {
            extras = .expiring(expiry)
        } else {
            extras = .plain
        }
    }

    package var contentType: ContentType { metadata?.contentType ?? .json }

    package var headers: [MessageHeader] { metadata?.headers ?? [] }

    /// The value of the first header with this name; nil if there is none.
    package func header(_ name: String) -> [UInt8]? { metadata?.headers.first { $0.isNamed(name) }?.value }

    /// The id of the one session that must not receive the message; nil if all subscribers receive the message.
    package var excludedSession: String? { metadata?.excludedSession }

    /// Whether the session with this id must not receive the message. The ids of sessions are ASCII, so it is enough to
    /// compare bytes.
    package func excludes(session: String) -> Bool { excludedSession?.hasSameBytes(as: session) == true }

    /// The size of the payload and the headers in bytes. Size limits and retention use this number.
    package var size: Int { payload.count + (metadata?.headerBytes ?? 0) }

    /// The total size of the names and ids in a typical message, in bytes. Queues and caches need not count these
    /// bytes, because their fixed overhead per record already includes them.
    private static let typicalTextBytes = 128

    /// The total size of the message's names and ids in bytes, minus ``typicalTextBytes``. Never negative.
    private var extraTextSize: Int {
        var bytes = topic.text.utf8.count + event.utf8.count + publisher.utf8.count + source.utf8.count
        bytes += key?.utf8.count ?? 0
        bytes += messageID?.utf8.count ?? 0
        bytes += excludedSession?.utf8.count ?? 0
        return max(0, bytes - Self.typicalTextBytes)
    }

    private var rowSize: Int { (row?.memorySize ?? 0) + (formerPayload?.count ?? 0) }

    /// The approximate memory that the message's variable-size data uses, in bytes.
    package var memorySize: Int {
        payload.count + (metadata?.headerMemorySize ?? 0) + extraTextSize + rowSize
    }

    /// Compares all fields except ``formerPayload``, which is not stored on disk.
    package static func == (left: Message, right: Message) -> Bool {
        left === right
            || left.topic == right.topic && left.generation == right.generation && left.offset == right.offset
                && left.event == right.event && left.key == right.key && left.publisher == right.publisher
                && left.source == right.source && left.messageID == right.messageID && left.expiry == right.expiry
                && left.payload == right.payload && left.row == right.row && left.metadata == right.metadata
    }

    /// Whether the message deletes a table row.
    package var isRowEnd: Bool { row != nil && payload == Self.null }

    /// The payload that deletes a row.
    package static let null = Array("null".utf8)

    /// Returns a copy of this message whose ``formerPayload`` (the value of a row before its deletion) is `payload`.
    package func withFormer(_ payload: [UInt8]?) -> Message {
        Message(
            topic: topic, generation: generation, offset: offset, event: event, key: key, publisher: publisher,
            source: source, messageID: messageID, expiry: expiry, payload: self.payload, row: row,
            formerPayload: payload, metadata: metadata)
    }
}

/// A change to a topic.
package enum TopicChange: Sendable, Equatable {
    /// Creates a topic, with settings at revision 0. The number `generation` distinguishes this topic from earlier
    /// topics with the same name.
    case created(
        TopicName, generation: UInt32, kind: TopicDefinition.Kind, durability: TopicDefinition.Durability,
        owner: String, groups: [String], settings: TopicSettings)
    /// Changes a topic's settings. `revision` is higher than the revision of the old settings (see ``RevisionStep``).
    ///
    /// Sometimes node B writes a copy of node A's change, so that peers get the new settings before B's next messages.
    /// The copy's revision is one lower than the original's, so the copy never overrides the original.
    ///
    /// The change takes effect only if the topic belongs to `owner`. This matters when two users create the same topic
    /// concurrently, because only one of them ends up owning it. Older nodes send nil for `owner`, which matches any
    /// user.
    case changed(TopicName, generation: UInt32, revision: UInt64, settings: TopicSettings, owner: String? = nil)
    /// Deletes the topic with this name and generation, and all earlier topics with the same name.
    case destroyed(TopicName, generation: UInt32)

    package var name: TopicName {
        switch self {
        case .created(let name, _, _, _, _, _, _), .changed(let name, _, _, _, _), .destroyed(let name, _): name
        }
    }

    /// The memory for the names in the change, in bytes. An owner's name can be as long as a token.
    fileprivate var memorySize: Int {
        switch self {
        case .created(let name, _, _, _, let owner, let groups, _):
            name.text.utf8.count + owner.utf8.count + groups.memorySize
        case .changed(let name, _, _, _, let owner): name.text.utf8.count + (owner?.utf8.count ?? 0)
        case .destroyed(let name, _): name.text.utf8.count
        }
    }
}

/// Announces a node as a member of the cluster. It is the first record that a node writes after each start.
package struct MemberRecord: Sendable, Equatable {
    package let node: NodeID
    /// The name from the node's configuration.
    package let name: String

    package init(node: NodeID, name: String) {
        self.node = node
        self.name = name
    }
}

/// Removes a node from the cluster for good. Its id can never join again.
package struct DepartureRecord: Sendable, Equatable {
    package let node: NodeID
    /// The name that the node had.
    package let name: String
    /// The user who removed the node; empty for an anonymous user.
    package let user: String

    package init(node: NodeID, name: String, user: String) {
        self.node = node
        self.name = name
        self.user = user
    }
}
