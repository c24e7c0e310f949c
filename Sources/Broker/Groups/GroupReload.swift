import Model

/// A log read that is in progress for one partition. It fetches messages that a queue group has dropped from memory and
/// now needs again (see ``GroupDispatcher``).
package struct GroupReload {
    let id: ReadID
    let partition: Partition
    /// The offset of the first message that the read asks for.
    private let first: UInt64
    /// The local sequence number that the read should reach. If the read gets this far without finding a message, that
    /// message is gone. If the read ends earlier, the message may still be on its way to the log.
    private let through: UInt64

    package init(id: ReadID, partition: Partition, first: UInt64, through: UInt64) {
        self.id = id
        self.partition = partition
        self.first = first
        self.through = through
    }

    /// Returns the log read that reloads the messages. The read ends at `lastUnloaded`, or earlier if it reaches one of
    /// the `limits`.
    ///
    /// - Parameter lastUnloaded: the highest offset that the group needs.
    package func read(of topic: TopicName, lastUnloaded: UInt64?, within limits: (messages: Int, bytes: Int))
        -> TopicRead
    {
        let last = max(first, lastUnloaded ?? 0)
        let count = min(Int(clamping: last - first + 1), limits.messages, limits.bytes / GroupDispatcher.Work.overhead)
        return TopicRead(
            topic: topic, generation: partition.generation,
            mode: .following(cursor: Cursor([partition: first - 1]), after: 0, through: through), messageLimit: count,
            byteLimit: limits.bytes, isForGroup: true, partition: partition)
    }

    /// Returns the range of offsets that the read has searched. If a message in this range is missing from `page`, the
    /// log no longer has it. Returns nil if the read made no progress and must be repeated.
    package func offsets(coveredBy page: TopicPage) -> ClosedRange<UInt64>? {
        if page.cursor[partition] >= first { return first...page.cursor[partition] }
        // The page lacks the message at offset `first`. Treat the message as gone only if the log was read up to the
        // sequence number `through`. Otherwise the message might not be in the log yet, for example because the disk is
        // rejecting writes.
        return !page.more && page.reached >= through ? first...first : nil
    }
}
