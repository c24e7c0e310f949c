/// A record, together with its local sequence number and its effect on this node.
///
/// This struct is copied into several queues for every message, so it must stay small. Fields that few records need are
/// in a separate object.
package struct Sequenced: Sendable {
    /// The local sequence number. This node numbers all records from 1, both its own and those of its peers.
    package let sequence: UInt64
    package private(set) var record: Record
    private var effect: Effect?
    /// True if the message must not be delivered. Such a message is a duplicate, has expired, belongs to a deleted
    /// topic, or is an old version of a row.
    package let isSilent: Bool
    /// Whether this message is a duplicate with an earlier timestamp than the copy that this node received first.
    /// Ordinary subscribers skip it like any duplicate, but queue groups receive it.
    ///
    /// Queue groups must choose the same copy of a message on every node. They choose by timestamp, because the order
    /// of arrival can differ between nodes.
    package let isEarlierCopy: Bool
    /// Whether the record is a placeholder for messages of a memory topic that this node will never receive. Its offset
    /// is that of the last lost message.
    package let isLost: Bool
    /// Whether the record's sync can be delayed and batched, because no publisher is waiting for it.
    package let isSyncDeferred: Bool
    /// Whether the message is part of the initial state that a table subscriber receives.
    package var isSnapshot = false

    /// Holds the fields that few records need, so that ``Sequenced`` itself stays small.
    private final class Effect: Sendable {
        let transition: TopicTransition?
        let replacedReaders: FormerReaders?
        let number: UInt64?

        init(_ transition: TopicTransition?, _ replacedReaders: FormerReaders?, number: UInt64? = nil) {
            self.number = number
            self.transition = transition
            self.replacedReaders = replacedReaders
        }
    }

    /// - Parameters:
    ///   - transition: how the record changed a topic's definition; nil if it did not.
    ///   - replacedReaders: if the record replaces a table row, the users who could read the old row on this node. Pass
    ///     nil to use the former readers that the message itself lists (`row.former`).
    package init(
        sequence: UInt64, record: Record, transition: TopicTransition? = nil, isSilent: Bool = false,
        isEarlierCopy: Bool = false, isLost: Bool = false, isSyncDeferred: Bool = false,
        replacedReaders: FormerReaders? = nil
    ) {
        self.sequence = sequence
        self.record = record
        effect = transition == nil && replacedReaders == nil ? nil : Effect(transition, replacedReaders)
        self.isSilent = isSilent
        self.isEarlierCopy = isEarlierCopy
        self.isLost = isLost
        self.isSyncDeferred = isSyncDeferred
    }

    /// How the record changed a topic's definition; nil if it did not.
    package var transition: TopicTransition? { effect?.transition }

    /// Whether the record has a ``transition``.
    package var changesTopic: Bool { effect?.transition != nil }

    /// If the record replaces a table row, the users who could read the old row on this node. Nil means that the access
    /// check must take the old readers from the message's `row.former`.
    package var replacedReaders: FormerReaders? { effect?.replacedReaders }

    /// The message's number within its topic, counted in order of arrival at this node (see ``Bookmark``). It is set
    /// only if a client has asked for message numbers.
    package var number: UInt64? { effect?.number }

    /// A copy with ``Record/withoutFormerRow``.
    package var withoutFormerRow: Sequenced {
        var copy = self
        copy.record = record.withoutFormerRow
        return copy
    }

    /// A copy with a ``number``.
    package func numbered(_ number: UInt64?) -> Sequenced {
        var copy = self
        copy.effect = Effect(transition, replacedReaders, number: number)
        return copy
    }
}

/// A message that a publisher wants to publish. It is an immutable object, so passing it on does not copy its fields.
package final class Draft: Sendable {
    package let topic: TopicName
    package let event: String
    package let key: String?
    package let publisher: String
    package let source: String
    package let messageID: String?
    package let timeToLive: Duration?
    package let payload: [UInt8]
    package let metadata: MessageMetadata?
    /// Whether to write a new record even if the message is a duplicate of one that was published on another node, or
    /// before this node restarted.
    ///
    /// True if the publisher waits for the acknowledgement level `replicated`. A node can count the replicas of a
    /// record only if the node wrote that record itself, since its last restart.
    package let needsOwnRecord: Bool
    /// Whether the publisher waits for the acknowledgement level `stored` or `replicated`.
    package let isAwaited: Bool
    /// The generation that the topic had when the publisher's permission was checked; nil to accept any generation. The
    /// message is refused if the topic now has a different generation.
    package let generation: UInt32?
    /// Additional topics whose permissions decide who may read the message. The node sends the current settings of
    /// these topics to a peer before it sends the message.
    package let governingTopics: [TopicName]
    /// The row data if the topic is a table; nil otherwise.
    package let row: RowDraft?
    /// Whose share of the disk the message uses; nil if no share limits it.
    package let account: DiskAccount?
    /// Whether the message has been counted against the limits on memory in advance. They can then refuse it only if it
    /// is a duplicate that must be stored again.
    package let isAdmitted: Bool
    /// The key by which duplicates are recognized; nil if the message has no id. It is computed in advance, so that the
    /// work is not done while the sequencer's lock is held.
    package let repeatKey: RepeatKey?

    package init(
        topic: TopicName, generation: UInt32? = nil, event: String, key: String?, publisher: String, source: String,
        messageID: String?, timeToLive: Duration?, payload: [UInt8], needsOwnRecord: Bool = false,
        isAwaited: Bool = true, row: RowDraft? = nil, metadata: MessageMetadata? = nil,
        governingTopics: [TopicName] = [], account: DiskAccount? = nil, isAdmitted: Bool = false
    ) {
        self.topic = topic
        self.generation = generation
        self.event = event
        self.key = key
        self.publisher = publisher
        self.source = source
        self.messageID = messageID
        self.timeToLive = timeToLive
        self.payload = payload
        self.needsOwnRecord = needsOwnRecord
        self.isAwaited = isAwaited
        self.row = row
        self.metadata = metadata
        self.governingTopics = governingTopics
        self.account = account
        self.isAdmitted = isAdmitted
        repeatKey = messageID.map {
            RepeatKey(
                topic: topic, publisher: publisher, source: source, messageID: $0, event: row == nil ? event : nil,
                key: key, payload: payload)
        }
    }

    /// Returns a copy with other values. An argument that is nil keeps the current value.
    package func with(
        generation: UInt32? = nil, row: RowDraft? = nil, governingTopics: [TopicName]? = nil, isAdmitted: Bool? = nil
    ) -> Draft {
        Draft(
            topic: topic, generation: generation ?? self.generation, event: event, key: key, publisher: publisher,
            source: source, messageID: messageID, timeToLive: timeToLive, payload: payload,
            needsOwnRecord: needsOwnRecord, isAwaited: isAwaited, row: row ?? self.row, metadata: metadata,
            governingTopics: governingTopics ?? self.governingTopics, account: account,
            isAdmitted: isAdmitted ?? self.isAdmitted)
    }

    /// The size of the payload and the headers in bytes.
    package var size: Int { payload.count + (metadata?.headerBytes ?? 0) }

    /// The approximate memory that the payload, the headers and a row's new readers use, in bytes.
    package var memorySize: Int {
        var bytes = payload.count + (metadata?.headerMemorySize ?? 0)
        if case .changed(let readers?)? = row?.readers { bytes += readers.memorySize }
        return bytes
    }

    /// Whether the message deletes a table row.
    package var endsRow: Bool { row != nil && payload == Message.null }
}

/// The result of publishing a message.
package struct Receipt: Equatable, Sendable {
    package let partition: Partition
    package let offset: UInt64
    package let time: HybridTime
    /// The local sequence number of the record that must be durable before the publish is acknowledged. It is 0 for a
    /// duplicate whose original was already in the log when this node started.
    package let sequence: UInt64
    /// Whether the message is a duplicate. If so, the partition, offset and time are those of the original.
    package let isRepeat: Bool

    package init(partition: Partition, offset: UInt64, time: HybridTime, sequence: UInt64, isRepeat: Bool) {
        self.partition = partition
        self.offset = offset
        self.time = time
        self.sequence = sequence
        self.isRepeat = isRepeat
    }
}
