/// A reader's position in a topic, expressed as one number. It is for protocols whose clients cannot keep a ``Cursor``.
///
/// Each node numbers a topic's messages from 1, in the order in which it received them. Nodes can receive messages in
/// different orders, so a number is valid only together with the node that assigned it.
///
/// To number a new message, the node adds up the latest offsets of all the topic's partitions. For example, suppose
/// that two partitions are at offsets 2 and 4. A new message in the first partition gets offset 3, so its number is 3 +
/// 4 = 7.
package struct Bookmark: Equatable, Sendable {
    /// Identifies the process that assigned `number`, by node id and epoch. Also holds the generation that the topic
    /// had at that time.
    package let issuer: Partition
    /// The reader has seen all messages up to this number.
    package var number: UInt64

    package init(issuer: Partition, number: UInt64) {
        self.issuer = issuer
        self.number = number
    }
}

/// A request to read messages together with their numbers. Each node numbers a topic's messages in the order in which
/// it received them. See ``Bookmark``.
package struct NumberedRead: Equatable, Sendable {
    package let start: Start
    /// If true, the read returns the messages before the start position instead of those after it. The messages are in
    /// ascending order in either case.
    package let isBackward: Bool
    /// The read waits until this node's log contains all records up to this local sequence number.
    package var through: UInt64

    /// A place between two messages.
    package enum Start: Equatable, Sendable {
        case oldest
        case newest
        case cursor(Cursor)
        /// After the message with this number.
        case number(UInt64)
        /// The read starts after the message with this number. This node assigned the number before it restarted.
        ///
        /// - The first value is the message's number.
        /// - The second value is the epoch (the run of this node) in which the message got its number.
        /// - `current` is the node's id and its current epoch.
        /// - `restart` is the local sequence number of the last record before the latest restart.
        case formerNumber(UInt64, Epoch, current: Origin, restart: UInt64)
        /// After the message that has this receipt. The read returns only that message's number, and no messages. Used
        /// right after a publish.
        case message(Receipt)
    }

    package init(start: Start, isBackward: Bool, through: UInt64) {
        self.start = start
        self.isBackward = isBackward
        self.through = through
    }
}

extension Cursor {
    /// The number of messages up to this cursor: the sum of its offsets. Partitions that are marked as completely read
    /// are not counted, because the cursor no longer stores their offsets.
    package var messageCount: UInt64 { offsets.values.reduce(0) { $0.addingWithSaturation($1) } }
}
