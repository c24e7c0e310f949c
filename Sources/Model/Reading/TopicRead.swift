/// A request to read the messages that this node stores for a topic.
package struct TopicRead: Equatable, Sendable {
    package let topic: TopicName
    package let generation: UInt32
    package private(set) var mode: Mode
    /// `messageLimit` is the maximum number of messages to return. `byteLimit` is the approximate maximum of their
    /// total payload size. The first message is always returned.
    package let messageLimit: Int
    package let byteLimit: Int
    /// Whether the reader is a queue group. The log can hold several copies of a message that was published more than
    /// once. A queue group always gets the copy with the earliest timestamp, so that all nodes choose the same copy.
    package let isForGroup: Bool
    /// Whether the answer may wait a few seconds for damaged records to be repaired.
    package let waitsForRepairs: Bool
    /// Whether the read is part of the node's own work. Such a read does not wait behind the reads of clients.
    package var isBackground = false
    /// The only partition to read; nil to read all partitions. Applies only to the read mode `following`.
    ///
    /// A message that was published twice can have a copy in two partitions. Normally, a read skips one of the copies.
    /// A read of a single partition never skips a copy. This matters when a consumer moves to another node: the new
    /// node must redeliver the same copy that the consumer got before.
    package let partition: Partition?
    /// For each partition of the topic, the last offset that the reader's event loop has seen. Must include all
    /// partitions, even old ones. Set this property if you need each message's number within the topic
    /// (``TopicPage/numbers``).
    package var numberedHeads: Cursor?
    /// The user whose access to table rows is checked; nil to return all rows. Applies only to `history` and `row`.
    ///
    /// Rows that the user may not read are left out of the result. These hidden rows count towards ``messageLimit``, to
    /// bound the work. They do not count towards ``byteLimit``, because the user could otherwise infer their size from
    /// where the page ends.
    package var viewer: Principal?

    /// What to read, and in which order.
    package enum Mode: Equatable, Sendable {
        /// Reads the messages that come after `cursor`, in the order in which this node received them.
        ///
        /// `after` and `through` are local sequence numbers:
        /// - Records up to `after` are skipped.
        /// - Reading starts only when this node's log contains all records up to `through`.
        case following(cursor: Cursor, after: UInt64, through: UInt64)
        /// Reads messages in timestamp order, starting at the position `since`. If `since` is nil, reads the newest
        /// messages.
        ///
        /// To get the previous page, set `before` to the stamp (time and origin) of the oldest message that you have.
        /// This works even if that message has been deleted since.
        case history(since: ReadStart?, until: WallTime?, before: Stamp? = nil)
        /// Reads messages by their numbers (see ``Bookmark``), in the order in which this node received them.
        /// ``TopicRead/numberedHeads`` must be set.
        case numbered(NumberedRead)
        /// Converts a start position (``ReadStart``) to a cursor, without reading any messages. The result also lists
        /// the ranges of messages that are missing after that cursor.
        case resolve(ReadStart, through: UInt64)
        /// Reads the table row with this key. The result is one message, or none if the row does not exist. The read
        /// waits until this node's log contains all records up to the local sequence number `through`.
        case row(String, through: UInt64)
    }

    package init(
        topic: TopicName, generation: UInt32, mode: Mode, messageLimit: Int, byteLimit: Int, isForGroup: Bool = false,
        waitsForRepairs: Bool = true, partition: Partition? = nil
    ) {
        self.topic = topic
        self.generation = generation
        self.mode = mode
        self.messageLimit = messageLimit
        self.byteLimit = byteLimit
        self.isForGroup = isForGroup
        self.waitsForRepairs = waitsForRepairs
        self.partition = partition
    }

    /// The same request with another mode.
    package func with(_ mode: Mode) -> TopicRead {
        var read = self
        read.mode = mode
        return read
    }
}

/// Where a reader starts in a topic.
package enum ReadStart: Equatable, Sendable {
    case cursor(Cursor)
    /// At the oldest message that is still stored.
    case beginning
    /// The reader starts with the last N messages, where N is the associated value.
    case last(Int)
    /// At the first message with this time or a later one.
    case time(WallTime)
}

/// Offsets of one partition that can no longer be delivered.
package struct Gap: Equatable, Sendable {
    /// Why the messages are missing.
    package enum Reason: String, Sendable {
        /// The messages have expired, or were dropped by retention.
        case expired
        /// The messages were lost: no node has them.
        case lost
        /// The memory topic's buffer was full.
        case overrun
        /// The topic was deleted and created again.
        case destroyed
    }

    package let partition: Partition
    /// The first and the last missing offset.
    package let from: UInt64
    package let to: UInt64
    package let reason: Reason

    package init(partition: Partition, from: UInt64, to: UInt64, reason: Reason) {
        self.partition = partition
        self.from = from
        self.to = to
        self.reason = reason
    }
}

/// The result of a read.
package struct TopicPage: Sendable {
    package var messages: [Sequenced]
    /// The ranges of offsets whose messages are gone. In the read mode `history`, only messages that were lost to
    /// damage are listed.
    package var gaps: [Gap]
    /// Partitions in the request's cursor that this node no longer tracks because they are too old.
    package var forgotten: [Partition]
    /// A position in the topic. Its meaning depends on the mode of the read:
    /// - `following`: the position from which the reader continues.
    /// - `resolve`: the position from which the reader starts.
    /// - `history`: the position after the last message of this page.
    package var cursor: Cursor
    /// How far the read has got in this node's log, as a local sequence number. In the mode `following`, pass it as
    /// `after` in the next read. In all other modes, it is the end of the log at the time of the read.
    package var reached: UInt64
    /// Whether there are more matching messages. In the mode `following`, it means only that the read has not reached
    /// the end: this page and the next ones can be empty.
    package var more: Bool
    /// Maps each message's local sequence number to its number within the topic (see ``Bookmark``). Filled only if the
    /// read asked for these numbers.
    package var numbers: [UInt64: UInt64] = [:]
    /// A message number (see ``Bookmark``). If the read starts at `.message`, this is that message's number. Otherwise
    /// it is the number of the topic's newest message.
    ///
    /// It is nil if the read mode is not `numbered`, or if the start position is unknown.
    package var number: UInt64?

    package init(
        messages: [Sequenced] = [], gaps: [Gap] = [], forgotten: [Partition] = [], cursor: Cursor = Cursor(),
        reached: UInt64 = 0, more: Bool = false
    ) {
        self.messages = messages
        self.gaps = gaps
        self.forgotten = forgotten
        self.cursor = cursor
        self.reached = reached
        self.more = more
    }
}

/// How much of a topic this node retains.
package struct TopicStatistics: Equatable, Sendable {
    package let messages: UInt64
    /// The total size of the payloads.
    package let bytes: UInt64
    /// Whether `messages` and `bytes` include table rows that only some users may read.
    package let isRestricted: Bool

    package init(messages: UInt64, bytes: UInt64, isRestricted: Bool = false) {
        self.isRestricted = isRestricted
        self.messages = messages
        self.bytes = bytes
    }
}
