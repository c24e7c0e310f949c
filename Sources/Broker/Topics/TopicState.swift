import Model

/// What one event loop knows about a topic.
///
/// Every loop has a `TopicState` for every topic, so the type must stay small. Data that is needed only while a topic
/// has readers is kept in `Audience`.
package struct TopicState {
    var definition: TopicDefinition
    /// The topic's readers on this loop; nil while there are none.
    private var audience: Boxed<Audience>?
    /// The local sequence number of the last message that this loop has delivered.
    var lastSequence: UInt64
    /// The local sequence number of the last change to the topic's retained message; 0 if there was none since the node
    /// started.
    var retainedSequence: UInt64 = 0
    /// For each partition, the last offset that this loop has delivered.
    var delivered: Heads
    /// Whether read access must be checked for each message. This is true for `$schedules`, and for tables with rows
    /// that only certain users may read.
    var isRestricted: Bool
    /// Whether the topic's messages are numbered in the order in which they reach this node. See ``NumberedHistory``.
    var isNumbered = false
    /// Whether this is the topic in which queue groups record their progress.
    let holdsGroups: Bool
    /// Whether this topic is the table that stores the durable consumers.
    let holdsConsumers: Bool
    /// The most memory that the readers and the key of one row have needed, in bytes. A tiny write can inherit these
    /// readers. The value is rounded down to whole KiB, so that it reveals little about hidden rows.
    private(set) var rowOverhead: UInt16 = 0
    /// The value of ``Topics/insertionCount`` just before this loop added the topic. 32 bits fit into the padding.
    let insertionNumber: UInt32

    var name: TopicName { definition.name }

    /// Builds a cursor from ``delivered``. This allocates memory.
    ///
    /// Without inlining, Swift would copy the whole `TopicState` to call the getter.
    @inline(__always) var heads: Cursor { delivered.cursor }

    init(_ definition: TopicDefinition, heads: Cursor, lastSequence: UInt64, insertionNumber: UInt32) {
        self.definition = definition
        self.insertionNumber = insertionNumber
        delivered = Heads(heads)
        self.lastSequence = lastSequence
        holdsGroups = definition.name == GroupRecord.topic
        holdsConsumers = definition.name == .consumers
        isRestricted = definition.name.text == ScheduleReport.topic
    }

    /// Whether this loop has delivered every message up to `cursor`. The check skips a partition if the cursor says
    /// that it has been read to the end.
    func covers(_ cursor: Cursor) -> Bool {
        cursor.offsets.allSatisfy { $0.value <= delivered[$0.key] || cursor.isComplete($0.key) }
    }

    /// Whether nothing on this loop needs the topic's messages.
    var isUnread: Bool { audience == nil && !isNumbered && !holdsGroups && !holdsConsumers }

    /// Skips a message if nothing on this event loop needs it. A skipped message counts as delivered.
    ///
    /// - Returns: true if the message was skipped; false if the caller must process it.
    mutating func skipIfUnread(_ message: Message, in partition: Partition, sequence: UInt64) -> Bool {
        guard isUnread, message.row == nil, message.generation == definition.generation,
            message.offset > delivered[partition]
        else { return false }
        delivered.advance(partition, to: message.offset)
        lastSequence = sequence
        return true
    }

    /// Whether `cursor` is at or past every message that this loop has delivered.
    func isCovered(by cursor: Cursor) -> Bool { delivered.isCovered(by: cursor) }

    /// Updates ``rowOverhead``.
    mutating func noteOverhead(ofRow row: Message) {
        let content: Int = row.payload.count + (row.formerPayload?.count ?? 0) + (row.metadata?.headerMemorySize ?? 0)
        rowOverhead = max(rowOverhead, UInt16(clamping: (row.memorySize - content) / 1_024 * 1_024))
    }

    /// Whether a consumer group can read this topic. Groups cannot read tables, or topics in which some messages are
    /// visible only to certain readers.
    var isShareable: Bool { definition.kind == .stream && !isRestricted }
}

// The readers of the topic on this loop.
extension TopicState {
    private struct Audience {
        var list: ListID?
        var listedCount = 0
        var selective = ConnectionList()
        var followers: Set<SessionIndex> = []
        var recent = CatchUpBuffer()
        var silent = Cursor()

        var isEmpty: Bool {
            followers.isEmpty && list == nil && listedCount == 0 && selective.isEmpty && !recent.hasReaders
                && silent.isEmpty
        }
    }

    /// A writable view of `audience`. Make all changes through this property: it allocates `audience` when needed, and
    /// frees it when the topic has no readers left.
    private var editedAudience: Audience {
        get { audience?.value ?? Audience() }
        _modify {
            if audience == nil { audience = Boxed(Audience()) }
            defer { if audience!.value.isEmpty { audience = nil } }
            yield &audience!.value
        }
    }

    /// The list of subscribers that have caught up and get every new message; nil if there are none.
    var list: ListID? {
        get { audience?.value.list }
        set { editedAudience.list = newValue }
    }

    var listedCount: Int {
        get { audience?.value.listedCount ?? 0 }
        set { editedAudience.listedCount = newValue }
    }

    /// The live subscribers that get only some messages, for example because they have filters. For each of these
    /// subscribers, the shard decides message by message.
    var selective: ConnectionList {
        get { audience?.value.selective ?? ConnectionList() }
        _modify { yield &editedAudience.selective }
    }

    var hasSelective: Bool { audience?.value.selective.isEmpty == false }

    /// The offsets of messages that this event loop did not deliver, for example because they were duplicates. The loop
    /// still has to report these offsets to the subscribers in `list`.
    var silent: Cursor {
        get { audience?.value.silent ?? Cursor() }
        _modify { yield &editedAudience.silent }
    }

    var hasSilent: Bool { audience?.value.silent.isEmpty == false }

    /// The topic's most recent messages. They are kept only while a session, a consumer or a queue group is catching up
    /// from the log.
    var recent: CatchUpBuffer { audience?.value.recent ?? CatchUpBuffer() }

    mutating func addReader(after sequence: UInt64) { editedAudience.recent.addReader(after: sequence) }

    mutating func removeReader() { editedAudience.recent.removeReader() }

    /// Whether a session, a consumer or a queue group reads the topic from the log.
    var hasReaders: Bool { audience?.value.recent.hasReaders == true }

    /// Adds a message to the catch-up buffer. Returns by how many bytes the buffer has grown or shrunk.
    mutating func appendToRecent(_ item: Sequenced, within settings: ShardSettings) -> Int {
        let before = editedAudience.recent.size
        editedAudience.recent.append(item, within: settings)
        return editedAudience.recent.size - before
    }

    mutating func dropRecent() { if hasReaders { editedAudience.recent.removeAll() } }

    /// All sessions that follow the topic, no matter how they get its messages.
    private var followers: Set<SessionIndex> { audience?.value.followers ?? [] }

    var followerCount: Int { followers.count }

    /// The sessions that follow the topic, in order.
    var followerSessions: [SessionIndex] { followers.sorted() }

    /// The sessions that follow the topic and pass `isIncluded`, sorted by session index.
    func followers(where isIncluded: (SessionIndex) -> Bool) -> [SessionIndex] { followers.filter(isIncluded).sorted() }

    /// Returns at most `limit` of the sessions that follow the topic.
    func followers(upTo limit: Int) -> [SessionIndex] { followers.prefix(limit).sorted() }

    mutating func addFollower(_ session: SessionIndex) { editedAudience.followers.insert(session) }

    mutating func removeFollower(_ session: SessionIndex) {
        editedAudience.followers.remove(session)
        editedAudience.followers.shrinkIfSparse()
    }
}
