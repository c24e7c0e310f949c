import Model

/// How far a queue group has read its topic, and whether it follows the live stream or reads from the log.
package struct GroupReadPosition {
    private let topic: TopicName
    /// Each message up to this cursor was either enqueued, or skipped because another node dispatches it.
    package private(set) var readThrough: Cursor
    /// The last local sequence number that the group has read. Used only while it reads from the log.
    package private(set) var after: UInt64 = 0
    /// Messages up to this local sequence number must come from the log, not from the ``CatchUpBuffer``.
    private(set) var bufferedAfter: UInt64 = 0
    /// Whether the group takes new messages as they arrive. If false, it is catching up from the log.
    package private(set) var isCaughtUp = true
    private var read: ReadID?
    /// The offsets that the group had already read when its position was moved back. It skips these messages when it
    /// reads them again, so that they are not queued twice.
    private var skipped = OffsetRanges()

    package init(topic: TopicName, readThrough: Cursor) {
        self.topic = topic
        self.readThrough = readThrough
    }

    /// Moves forward to a message. Returns false if the group has already read it.
    package mutating func advance(to offset: UInt64, of partition: Partition) -> Bool {
        guard offset > readThrough[partition] else { return false }
        readThrough.advance(partition, to: offset)
        return true
    }

    // MARK: Reading from the log

    /// Whether the group is behind, and no read is running.
    package var needsRead: Bool { !isCaughtUp && read == nil }

    /// Notes that a member has joined. It must not get buffered messages that the topic has since removed.
    mutating func memberJoined(after sequence: UInt64) { bufferedAfter = sequence }

    /// Stops following the live stream. The group reads the next messages from the log.
    package mutating func fallBehind(after sequence: UInt64, _ topics: inout Topics) {
        guard let index = topics.index(of: topic) else { return }
        isCaughtUp = false
        after = sequence
        bufferedAfter = topics.deliveredThrough
        topics.addReader(of: index)
    }

    /// Returns to the live stream.
    package mutating func catchUp(_ topics: inout Topics) {
        releaseTopic(&topics)
        isCaughtUp = true
    }

    /// Stops counting the group as a reader of the topic. Call this when the group is removed.
    func releaseTopic(_ topics: inout Topics) {
        if !isCaughtUp, let index = topics.index(of: topic) { topics.removeReader(of: index) }
    }

    /// Notes that a log read has started, and returns the range to read. The range ends at the local sequence number
    /// `sequence`.
    package mutating func beginRead(_ id: ReadID, through sequence: UInt64) -> TopicRead.Mode {
        read = id
        return .following(cursor: readThrough, after: after, through: sequence)
    }

    /// Ends a read. Returns false if the read is outdated, so the caller must ignore its result.
    package mutating func endRead(_ id: ReadID) -> Bool {
        guard read == id else { return false }
        read = nil
        return true
    }

    /// Moves forward to the end of a page.
    mutating func advance(past page: TopicPage) {
        for (partition, offset) in page.cursor.offsets { readThrough.advance(partition, to: offset) }
        after = max(after, page.reached)
    }

    // MARK: Moving back

    /// Moves back in the given partitions, so that the group reads all messages after `floor` again.
    package mutating func rewind(_ partitions: Set<Partition>, to floor: (Partition) -> UInt64, _ topics: inout Topics)
    {
        guard !partitions.isEmpty else { return }
        var offsets = readThrough.offsets
        for partition in partitions { offsets[partition] = floor(partition) }
        readThrough = Cursor(offsets)
        stopSkipping(in: partitions)
        // Discard any pending read, because it started from the old cursor.
        read = nil
        if isCaughtUp { fallBehind(after: 0, &topics) } else { after = 0 }
    }

    /// Moves back to an earlier start. This is needed when two nodes have recorded different starting offsets for the
    /// group. Messages that are already enqueued are not enqueued again.
    package mutating func moveStart(
        of partitions: Set<Partition>, from old: (Partition) -> UInt64, to new: (Partition) -> UInt64,
        _ topics: inout Topics
    ) {
        var alreadyRead = skipped
        for partition in partitions {
            alreadyRead.insert(after: old(partition), through: readThrough[partition], of: partition)
        }
        rewind(partitions, to: new, &topics)
        skipped = alreadyRead
    }

    /// Whether the group must skip this message when it rereads the log, instead of queueing the message again.
    package func skips(_ offset: UInt64, of partition: Partition) -> Bool { skipped.contains(offset, of: partition) }

    /// Replaces the offsets to skip.
    mutating func skipOnly(_ offsets: OffsetRanges) { skipped = offsets }

    /// Forgets the offsets to skip in the given partitions.
    mutating func stopSkipping(in partitions: Set<Partition>) {
        for partition in partitions { skipped.removeAll(of: partition) }
    }
}
