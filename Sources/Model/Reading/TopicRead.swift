/// A request to read the messages that this node stores for a topic.
package struct TopicRead: Sendable {
    package let topic: TopicName
    package let generation: UInt32
    package private(set) var mode: Mode
    /// `messageLimit` is the maximum number of messages to return. `byteLimit` is the approximate maximum of their
    /// total payload size. The first message is always returned.
    package let messageLimit: Int
    package let byteLimit: Int
    /// Whether the reader is a queue group. If a message was published more than once, a group always gets the
    /// duplicate with the earliest timestamp, even if it has already read one of the others.
    package let isForGroup: Bool
    /// Whether the answer may wait a few seconds for damaged records to be repaired.
    package let waitsForRepairs: Bool
    /// The only partition to read; nil to read all partitions. Applies only to the read mode `following`.
    ///
    /// If a partition is set, the read also returns messages that are duplicates of messages in other partitions. A
    /// consumer needs this if it delivered a message on another node and then moved here. To redeliver, it must fetch
    /// the very same copy, even if this node normally hides that copy as a duplicate.
    package let partition: Partition?
    /// Set this property to request message numbers in ``TopicPage/numbers``. It must list every partition of the
    /// topic, including old ones, with the last offset that the reader's event loop has seen.
    package var numberedHeads: Cursor?
    /// The user who gets the result; nil if the reader may see every table row. Applies only to the read mode
    /// `history`.
    ///
    /// The page omits the rows that this user may not read. They count towards ``messageLimit``, which bounds the work.
    /// They do not count towards ``byteLimit``, because the end of the page would then reveal their size.
    package var viewer: Principal?

    /// What to read, and in which order.
    package enum Mode: Sendable {
        /// Reads the messages that a reader at `cursor` has not seen yet, in the order in which this node received
        /// them.
        ///
        /// `after` and `through` are local sequence numbers. The read skips all records up to `after`. It does not
        /// start until this node's log contains all records up to `through`.
        case following(cursor: Cursor, after: UInt64, through: UInt64)
        /// Reads messages in the order of their stamps (time, then origin). The read starts after `since`. If `since`
        /// is nil, it returns the newest messages.
        ///
        /// To page backwards, set `before`: only messages with an earlier stamp are returned. This works even if the
        /// message with that stamp no longer exists.
        case history(since: ReadStart?, until: WallTime?, before: Stamp? = nil)
        /// Reads messages by their numbers (see ``Bookmark``), in the order in which this node received them.
        /// ``TopicRead/numberedHeads`` must be set.
        case numbered(NumberedRead)
        /// Converts a ``ReadStart`` to a cursor, and lists the gaps after it. Returns no messages.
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
    /// The partitions that the request's cursor lists, but that are so old that this node has forgotten them.
    package var forgotten: [Partition]
    /// The meaning depends on the read mode:
    /// - `following`: the reader's new cursor.
    /// - `resolve`: the cursor to start from.
    /// - `history`: the cursor after the last returned message.
    package var cursor: Cursor
    /// The local sequence number that the read has reached in this node's log. Used in the read mode `following`.
    package var reached: UInt64
    /// Whether there are more matching messages.
    package var more: Bool
    /// Maps each message's local sequence number to its number within the topic (see ``Bookmark``). Filled only if the
    /// read asked for these numbers.
    package var numbers: [UInt64: UInt64] = [:]
    /// The number (see ``Bookmark``) of the topic's newest message. If the read starts at `.message(receipt)`, it is
    /// the number of the receipt's message instead.
    ///
    /// Set only in the read mode `numbered`, and nil if the start position is unknown.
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
