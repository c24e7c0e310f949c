import Model

/// What was found when a log was opened.
package struct Recovered: Sendable {
    /// The last local sequence number in the log or its checkpoint.
    package var lastSequence: UInt64 = 0
    package var vector = VersionVector()
    package var registry = Registry()
    package var topicWriters = TopicWriters()
    package var heldNames = HeldNames(duration: .zero)
    /// The last offset of every partition, by topic. If a topic was deleted and created again, only its new partitions
    /// are included.
    package var heads: [TopicName: Cursor] = [:]
    /// The time of each node's newest record.
    package var lastTimes: [NodeID: HybridTime] = [:]
    /// The messages that have an id and are within the duplicate window, ordered by local sequence number.
    package var recent: [RecentMessage] = []
    /// The newest version of every row, by table and key.
    package var rows: [TopicGeneration: [ComposedKey: RowHead]] = [:]
    /// Parts of the log that were damaged after they had been synced. Their records cannot be read.
    package var holes: [LogHole] = []
    /// The part that recovery removed from the end of the log, because a write did not finish. Recovery looks at the
    /// batches after the last known sync, and truncates the log at the first damaged one.
    package var truncated: LogHole?
    /// Checkpoints and other small files that could not be read.
    package var damagedFiles: [String] = []
    /// The log removes old epochs from its indexes. This is the newest removed epoch of each node. An epoch is one run
    /// of a node's process.
    package var forgotten: [NodeID: Epoch] = [:]
    /// The number of records in the log.
    package var records = 0

    package init() {}
}

/// The details of a recent message that are needed to recognize a later duplicate.
package struct RecentMessage: Sendable, Equatable {
    package let key: RepeatKey
    package let partition: Partition
    package let offset: UInt64
    package let time: HybridTime

    package init(key: RepeatKey, partition: Partition, offset: UInt64, time: HybridTime) {
        self.key = key
        self.partition = partition
        self.offset = offset
        self.time = time
    }
}

/// A damaged or incomplete range of bytes in one of the log's files.
package struct LogHole: Sendable, Equatable, CustomStringConvertible {
    package let file: String
    package let from: Int
    package let to: Int

    package init(file: String, from: Int, to: Int) {
        self.file = file
        self.from = from
        self.to = to
    }

    package var description: String { "\(file), bytes \(from) to \(to)" }
}
