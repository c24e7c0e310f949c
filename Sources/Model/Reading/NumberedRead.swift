/// A reader's place in a topic as one number, for protocols whose clients cannot keep a ``Cursor``.
///
/// Each node numbers a topic's messages from 1, in the order in which they reached it. A message's number equals the
/// sum of the last offsets of all partitions just after the message arrived. For example, if two partitions are then at
/// offsets 3 and 4, the message has number 7. Nodes can receive messages in different orders, so a number is valid only
/// together with the node that assigned it.
package struct Bookmark: Equatable, Sendable {
    /// The node that assigned the number, its epoch at that time, and the generation of the topic.
    package let issuer: Partition
    /// The reader has seen all messages up to this number.
    package var number: UInt64

    package init(issuer: Partition, number: UInt64) {
        self.issuer = issuer
        self.number = number
    }
}

/// A read that returns messages in this node's order, with their numbers. See ``Bookmark``.
package struct NumberedRead: Sendable {
    package let start: Start
    /// Whether to return the messages just before the start. The messages are in ascending order in either case.
    package let isBackward: Bool
    /// The read waits until this node has appended everything up to this local sequence number.
    package var through: UInt64

    /// A place between two messages.
    package enum Start: Sendable {
        case oldest
        case newest
        case cursor(Cursor)
        /// After the message with this number.
        case number(UInt64)
        /// After the message that had this number before this node restarted. The epoch identifies the earlier run that
        /// assigned the number. `current` is the node's present origin, and `restart` is the last local sequence number
        /// before the latest restart.
        case formerNumber(UInt64, Epoch, current: Origin, restart: UInt64)
        /// After a message that was just published.
        case message(Receipt)
    }

    package init(start: Start, isBackward: Bool, through: UInt64) {
        self.start = start
        self.isBackward = isBackward
        self.through = through
    }
}

extension Cursor {
    /// The sum of all offsets. Summary entries do not count.
    package var messageCount: UInt64 { offsets.values.reduce(0) { $0.addingWithSaturation($1) } }
}
