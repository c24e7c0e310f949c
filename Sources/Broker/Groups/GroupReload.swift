import Model

/// A running read that reloads a queue group's unloaded messages of one partition (see ``GroupDispatcher``).
package struct GroupReload {
    let id: ReadID
    let partition: Partition
    /// The offset of the first message that the read asks for.
    private let first: UInt64
    /// The local sequence number that the read must reach before a missing message counts as gone. If the read ends
    /// earlier, the message may just not be in the log yet.
    private let through: UInt64

    package init(id: ReadID, partition: Partition, first: UInt64, through: UInt64) {
        self.id = id
        self.partition = partition
        self.first = first
        self.through = through
    }

    /// Returns the log read that reloads the messages. It asks for no more messages than the group needs, or than fit
    /// within `limits`.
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

    /// Returns the offsets that `page` covers. If one of these messages is not in the page, the log no longer has it.
    /// Returns nil if the page covers nothing, so the read must be repeated.
    package func offsets(coveredBy page: TopicPage) -> ClosedRange<UInt64>? {
        if page.cursor[partition] >= first { return first...page.cursor[partition] }
        // The page lacks the message at `first`. Treat the message as gone only if the read has reached `through`. If
        // the read ended earlier, the disk may be rejecting writes, and the message may not be in the log yet.
        return !page.more && page.reached >= through ? first...first : nil
    }
}
