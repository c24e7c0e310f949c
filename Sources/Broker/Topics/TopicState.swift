import Model

/// What one event loop knows about a topic.
struct TopicState {
    var definition: TopicDefinition
    /// The last offset of each partition that this loop has delivered.
    var heads: Cursor
    /// The local sequence number of the last message that this loop has delivered.
    var lastSequence: UInt64
    /// The local sequence number of the last change to the topic's retained message; 0 if there was none since the node
    /// started.
    var retainedSequence: UInt64 = 0
    /// The list of live receivers that get every message; nil if there are none.
    var list: ListID?
    var listedCount = 0
    /// The live receivers for which the shard checks each message.
    var selective = ConnectionList()
    /// All sessions that follow the topic, no matter how they get its messages.
    private var followers: Set<SessionIndex> = []
    /// The most recent messages. They are kept only while someone reads from the log.
    var recent = CatchUpBuffer()
    /// The offsets of silent messages that have not yet been reported to the receivers in `list`.
    var silent = Cursor()
    /// Whether some messages are visible to only some of the topic's readers. This is true for tables with rows that
    /// have restricted readers, and for reports about schedules.
    var isRestricted: Bool
    /// Whether messages are delivered with their numbers. See ``NumberedHistory``.
    var isNumbered = false
    /// Whether this is the topic in which queue groups record their progress.
    let holdsGroups: Bool
    /// Whether this is the table of durable consumers.
    let holdsConsumers: Bool

    var name: TopicName { definition.name }

    var followerCount: Int { followers.count }

    /// The sessions that follow the topic, in order.
    var followerSessions: [SessionIndex] { followers.sorted() }

    /// The sessions that follow the topic and meet a condition, in order.
    func followers(where isIncluded: (SessionIndex) -> Bool) -> [SessionIndex] { followers.filter(isIncluded).sorted() }

    /// Returns at most `limit` of the sessions that follow the topic.
    func followers(upTo limit: Int) -> [SessionIndex] { followers.prefix(limit).sorted() }

    mutating func addFollower(_ session: SessionIndex) { followers.insert(session) }

    mutating func removeFollower(_ session: SessionIndex) { followers.remove(session) }

    init(_ definition: TopicDefinition, heads: Cursor, lastSequence: UInt64) {
        self.definition = definition
        self.heads = heads
        self.lastSequence = lastSequence
        holdsGroups = definition.name == GroupRecord.topic
        holdsConsumers = definition.name == .consumers
        isRestricted = definition.name.text == ScheduleReport.topic
    }

    /// Whether this loop has delivered every message up to `cursor`. Ignores runs that the cursor marks as completely
    /// read.
    func covers(_ cursor: Cursor) -> Bool {
        cursor.offsets.allSatisfy { $0.value <= heads[$0.key] || cursor.isComplete($0.key) }
    }

    /// Whether `cursor` contains everything that this loop has delivered.
    func isCovered(by cursor: Cursor) -> Bool { heads.offsets.allSatisfy { $0.value <= cursor[$0.key] } }
}
