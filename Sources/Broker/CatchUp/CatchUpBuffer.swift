import DequeModule
import Model

/// The most recent messages of a topic. The log is always a little behind the live stream. A subscriber that catches up
/// therefore reads the log first, and then takes the remaining messages from this buffer.
///
/// The buffer keeps messages only while a session or a queue group is reading the topic from the log.
///
/// Unlike the log, the buffer still has messages that were since deleted, overwritten or have expired. So a reader may
/// take only the messages that it had a right to when they arrived, and a change to the topic empties the buffer.
package struct CatchUpBuffer {
    private var readerCount = 0
    /// The buffer holds every message of the topic whose local sequence number is greater than this.
    private var floor: UInt64 = 0
    private var messages = Deque<Sequenced>()
    private var bytes = 0

    package init() {}

    var hasReaders: Bool { readerCount > 0 }

    /// Registers a reader. If it is the first reader, the buffer starts to keep the messages after `sequence`.
    package mutating func addReader(after sequence: UInt64) {
        if readerCount == 0 { floor = sequence }
        readerCount += 1
    }

    /// Unregisters a reader. The buffer is emptied when the last reader leaves.
    package mutating func removeReader() {
        readerCount -= 1
        if readerCount == 0 { self = CatchUpBuffer() }
    }

    /// Adds a message if there is a reader. Drops the oldest messages when the buffer exceeds the configured limits.
    package mutating func append(_ item: Sequenced, within settings: ShardSettings) {
        guard hasReaders else { return }
        let item = item.withoutFormerRow
        messages.append(item)
        bytes += item.record.payloadCount
        while messages.count > settings.reads.recentMessages || bytes > settings.reads.recentBytes,
            let oldest = messages.popFirst()
        {
            bytes -= oldest.record.payloadCount
            floor = oldest.sequence
        }
    }

    /// The approximate memory use in bytes.
    var size: Int { bytes + messages.count * Self.bytesPerMessage }

    /// The approximate memory use of a message without its payload.
    private static let bytesPerMessage = 256

    /// Drops all messages. Subscribers that still need them must read them from the log.
    mutating func removeAll() {
        floor = messages.last?.sequence ?? floor
        (messages, bytes) = ([], 0)
    }

    /// Returns the messages after a local sequence number; nil if the reader must get some of them from the log.
    ///
    /// - Parameter allowedAfter: the loop's local sequence number when the reader was registered, or when its rights
    ///   last changed, whichever is later. A group's rights change with its members.
    package func after(_ sequence: UInt64, allowedAfter: UInt64) -> Deque<Sequenced>.SubSequence? {
        sequence >= max(floor, allowedAfter) ? messages.drop { $0.sequence <= sequence } : nil
    }
}
