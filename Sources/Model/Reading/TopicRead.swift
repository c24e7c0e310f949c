/// A request to read a topic's retained messages on this node.
package struct TopicRead: Sendable {
    package let topic: TopicName
    package let generation: UInt32
    package private(set) var mode: Mode
    /// The maximum number of messages to return, and the approximate limit on their payload bytes. The first message is
    /// always returned.
    package let messageLimit: Int
    package let byteLimit: Int
    /// Whether the reader is a queue group. If a message was published more than once, a group gets the copy with the
    /// earliest timestamp, even if it has already read a later copy.
    package let isForGroup: Bool
    /// Whether the answer may wait a few seconds for damaged records to be repaired.
    package let waitsForRepairs: Bool
    /// In the mode `following`, the only partition to read; nil to read all partitions.
    ///
    /// If a partition is set, the page includes its messages even if they are duplicates of messages in other
    /// partitions. A reader that has moved here from another node can then fetch the same copy that it delivered there.
    package let partition: Partition?
    /// The last offset that the reader's event loop has seen in each partition, including old partitions. Set this
    /// property to request ``TopicPage/numbers``.
    package var numberedHeads: Cursor?

    /// What to read, and in which order.
    package enum Mode: Sendable {
        /// The messages that come after `cursor` and also after the local sequence number `after`, ordered by local
        /// sequence number. The read waits until this node has appended everything up to `through` to its log.
        case following(cursor: Cursor, after: UInt64, through: UInt64)
        /// Messages ordered by (time, origin). Starts after `since`, or returns the newest messages if `since` is nil.
        ///
        /// `before` is an exclusive upper bound for paging backwards. It works even if the message with that stamp no
        /// longer exists.
        case history(since: ReadStart?, until: WallTime?, before: Stamp? = nil)
        /// Messages in local sequence order, starting or ending at a number. Needs ``TopicRead/numberedHeads``.
        case numbered(NumberedRead)
        /// Converts a ``ReadStart`` to a cursor, and lists the gaps after it. Returns no messages.
        case resolve(ReadStart, through: UInt64)
        /// The table row with this key: one message, or none if the row does not exist. Waits until this node has
        /// appended everything up to `through`.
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
    /// At the oldest retained message.
    case beginning
    /// At the last N messages, where N is the associated value.
    case last(Int)
    /// At the first message with this time or a later one.
    case time(WallTime)
}

/// Offsets of one partition that can no longer be delivered.
package struct Gap: Equatable, Sendable {
    /// Why the messages are missing.
    package enum Reason: String, Sendable {
        /// They were dropped by retention or have expired.
        case expired
        /// They were lost: no node has them.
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
    /// For `following` and `resolve`: the ranges of offsets whose messages are gone, in order.
    package var gaps: [Gap]
    /// The partitions in the request's cursor that are so old that this node has forgotten their epochs.
    package var forgotten: [Partition]
    /// For `following`, the reader's new cursor. For `resolve`, the cursor to start from. For `history`, the cursor
    /// after the last returned message.
    package var cursor: Cursor
    /// For `following`: the local sequence number up to which messages were read.
    package var reached: UInt64
    /// Whether there are more matching messages.
    package var more: Bool
    /// Maps each message's local sequence to its message number, if the read asked for numbers. See ``Bookmark``.
    package var numbers: [UInt64: UInt64] = [:]
    /// Set only in the mode `numbered`. Normally, this is the number of the topic's newest message. If the read starts
    /// at `.message`, it is the number of the message named there. It is nil if the start of the read is unknown.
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

    package init(messages: UInt64, bytes: UInt64) {
        self.messages = messages
        self.bytes = bytes
    }
}
