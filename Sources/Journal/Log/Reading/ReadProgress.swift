import Model

/// The state of a read that has paused at ``LogSettings/skipLimit``.
///
/// The read returns the topic as it was in the first step, and ignores later messages. The state holds no copy of the
/// index, because the next append would then have to duplicate the index. So the read can continue only while the
/// entries of that first step are unchanged (``IndexVersion``). Otherwise it starts again (``EntrySkipper``).
package struct ReadProgress: Sendable {
    /// When the read began. This time decides in all steps which messages have expired.
    let now: WallTime
    /// The last local sequence number when the read began.
    let reached: UInt64
    /// Where the topic ended when the read began; nil before the first pause.
    var end: Cursor?
    /// The version of the index when the read began; nil before the first pause.
    var version: IndexVersion?
    /// The search for the first message of the page, if the read needs one.
    var search: BackwardSearch?
    /// The page so far, without its messages; nil until the read has found its start.
    var page: TopicPage?
    var items: [RecordReader.Item] = []
    var limits: PageLimits
    var history: HistoryReader.Position?
}

/// Tells whether a topic's index has changed in any way other than by new messages.
struct IndexVersion: Equatable, Sendable {
    private let editCount: Int
    /// A table's first private row changes how much of a page each row uses.
    private let isRestricted: Bool
    private var entryCount = 0
    /// The sum of the last dropped offsets of all partitions. It also shows the drop of a message after `sequence`.
    private var dropped: UInt64 = 0

    /// - Parameter sequence: the messages after this local sequence number count as new.
    init(of topic: MessageIndex, through sequence: UInt64) {
        editCount = topic.editCount
        isRestricted = topic.rows.isRestricted
        for partition in topic.partitions {
            entryCount += partition.firstIndex { $0.sequence > sequence }
            dropped &+= partition.droppedThrough
        }
    }
}

/// The state of a search that counts messages from the newest to the oldest.
struct BackwardSearch: Sendable {
    /// The most entries that a read counts again when it has to start again.
    private static let repeatLimit = 4_096

    /// The search has yet to visit the entries up to this cursor.
    var cursor: Cursor
    /// How many messages the search has found.
    var count = 0
    /// How many entries the search for the last N messages has counted, rather than skipped.
    var passed = 0
    /// The local sequence number of the oldest entry visited. Only a search by message number sets it.
    var oldest = UInt64.max

    /// Whether a read that starts again must keep this search, because repeating it would take too long. The read's
    /// start then refers to the time at which the search began.
    var isCostly: Bool { passed > Self.repeatLimit }
}

/// Limits the work of one step. It counts the index entries that a read skips, all entries that the search for the last
/// N messages passes, or the messages that the retention drops. See ``LogSettings/skipLimit``.
package struct SkipBudget {
    private let limit: Int
    private(set) var used = 0

    package init(limit: Int) { self.limit = max(1, limit) }

    var remaining: Int { max(0, limit - used) }
    var isExhausted: Bool { used >= limit }

    mutating func spend(_ count: Int = 1) { used += count }
}

extension MessageIndex {
    /// The cursor just before the given entries.
    ///
    /// - Parameter indices: the index of one entry in each partition.
    func cursor(before indices: [Int]) -> Cursor {
        var cursor = Cursor()
        for (partition, index) in zip(partitions, indices) {
            cursor.advance(partition.partition, to: partition.offset(before: index))
        }
        return cursor
    }

    /// For each partition, the index of the first entry after `cursor`.
    func indices(after cursor: Cursor) -> [Int] {
        partitions.map { partition in
            let seen = cursor[partition.partition]
            return partition.firstIndex { $0.offset > seen }
        }
    }
}
