import Model

/// Reads the messages that a subscriber has not seen, ordered by local sequence number.
struct SubscriberReader {
    private let topic: MessageIndex
    private let now: WallTime
    private let reason: Gap.Reason
    private let isForGroup: Bool
    private let showsCopies: Bool
    private let numbers: MessageNumbers?
    /// The reader ignores entries with a higher local sequence number, because they have arrived during a pause.
    private let through: UInt64
    private(set) var limits: PageLimits
    /// Whether the page has ended because the ``SkipBudget`` was exhausted.
    private(set) var isOutOfBudget = false
    private var walks: [Walk] = []
    private var page = TopicPage()
    /// How many more unshown entries the reader passes one by one before it looks for a run again.
    private var singleSteps = 0
    /// The local sequence number of the first entry that the reader has skipped since its last message. Always nil if
    /// the page may end early, because such a read never starts again.
    private var runStart: UInt64?

    /// How far the reader looks ahead for a run in each partition, in units of the ``SkipBudget``.
    private static let lookahead = 128
    /// Looking for a run costs about as much as passing this many entries one by one.
    private static let runCost = 128

    /// The progress in one partition.
    private struct Walk {
        let partition: Int
        let entries: PartitionIndex
        private var next: Int
        /// The entry to read next; nil at the end. It is kept here because each access to `entries` unpacks an entry.
        private(set) var entry: Entry?
        /// The reader has handled all messages up to this offset: each one was either delivered or reported as a gap.
        var seen: UInt64

        init(partition: Int, entries: PartitionIndex, next: Int, seen: UInt64) {
            self.partition = partition
            self.entries = entries
            self.next = next
            self.seen = seen
            entry = next < entries.count ? entries[next] : nil
        }

        /// Marks `entry` as handled, both here and in `cursor`, and moves to the next entry.
        mutating func advance(_ cursor: inout Cursor) {
            guard let offset = entry?.offset else { return }
            seen = offset
            cursor.advance(entries.partition, to: offset)
            next += 1
            entry = next < entries.count ? entries[next] : nil
        }

        /// The local sequence number of the next entry that is shown, is damaged or follows a gap. If none is within
        /// the budget, the result is that of an earlier entry.
        func endOfRun(at now: WallTime, budget: SkipBudget) -> UInt64 {
            var budget = budget
            let run = entries.skipUnshown(
                in: next..<entries.count, backward: false, hiding: .hiddenFromSubscribers, at: now, budget: &budget)
            var length = run.count
            while length > 0, entries[next + length - 1].offset != seen.addingWithSaturation(UInt64(length)) {
                length /= 2
            }
            return next + length < entries.count ? entries[next + length].sequence : .max
        }

        /// Looks at the entries before a local sequence number. If there is a gap between them, returns the offset of
        /// the last one. Otherwise returns nil.
        func offsetAfterGaps(before sequence: UInt64) -> UInt64? {
            let end = entries.firstIndex { $0.sequence >= sequence }
            guard end > next else { return nil }
            let last = entries[end - 1].offset
            return last >= entries[next].offset.addingWithSaturation(UInt64(end - next)) ? last : nil
        }

        /// Marks the entries before a local sequence number as handled, and returns how many they are.
        mutating func skip(to sequence: UInt64, _ cursor: inout Cursor) -> Int {
            let count = entries.firstIndex { $0.sequence >= sequence } - next
            guard count > 0 else { return 0 }
            next += count - 1
            entry = entries[next]
            advance(&cursor)
            return count
        }
    }

    init(
        topic: MessageIndex, cursor: Cursor, after: UInt64, now: WallTime, limits: PageLimits, isForGroup: Bool = false,
        only: Partition? = nil, numbers: MessageNumbers? = nil, through: UInt64 = .max
    ) {
        self.through = through
        self.topic = topic
        self.isForGroup = isForGroup
        showsCopies = only != nil
        self.numbers = numbers
        self.now = now
        self.limits = limits
        reason = topic.ring == nil ? .expired : .overrun
        page.cursor = cursor
        page.reached = after
        for (number, partition) in topic.partitions.enumerated() where only == nil || partition.partition == only {
            let walk = Self.walk(over: partition, number: number, seen: cursor[partition.partition], after: after)
            if walk.entry != nil || walk.seen < partition.head { walks.append(walk) }
        }
    }

    /// Finds the first message to read in a partition. Skips the messages up to the offset `seen`, and also those up to
    /// the local sequence number `after`.
    private static func walk(over partition: PartitionIndex, number: Int, seen: UInt64, after: UInt64) -> Walk {
        let next = partition.firstIndex { $0.offset > seen && $0.sequence > after }
        var seen = seen
        if after > 0 {
            if next > 0, partition[next - 1].sequence <= after {
                seen = max(seen, partition[next - 1].offset)
            } else if next == 0, partition.droppedSequence > 0, partition.droppedSequence <= after {
                seen = max(seen, partition.droppedThrough)
            }
            if next == partition.count, partition.lastSequence > 0, partition.lastSequence <= after {
                seen = max(seen, partition.head)
            }
        }
        return Walk(partition: number, entries: partition, next: next, seen: seen)
    }

    mutating func page(
        with reader: inout RecordReader, skipper: inout EntrySkipper,
        damaged: inout [(partition: Int, sequence: UInt64)]
    ) throws(StorageError) -> TopicPage {
        while let index = nextWalk(), let entry = walks[index].entry {
            let number = walks[index].partition
            if isShown(entry) {
                endRun(before: entry.sequence, in: &skipper)
                guard limits.hasRoom(for: topic.pageCost(of: entry)), !(reader.isExhausted && limits.mayEndEarly) else {
                    page.more = true
                    break
                }
                reportGap(of: index, before: entry.offset)
                if try reader.add(entry) {
                    limits.countMessage(topic.pageCost(of: entry))
                } else {
                    reportLost(entry, in: number)
                    damaged.append((number, entry.sequence))
                }
            } else {
                guard !skipper.budget.isExhausted else {
                    endRun(before: entry.sequence, in: &skipper)
                    (page.more, isOutOfBudget) = (true, true)
                    break
                }
                if entry.flags.contains(.damaged) {
                    endRun(before: entry.sequence, in: &skipper)
                } else if !limits.mayEndEarly {
                    runStart = runStart ?? entry.sequence
                    if jumpOverSkipped(from: entry.sequence, skipper.skipped) || skipRun(with: &skipper) { continue }
                }
                skipper.count(entry)
                reportGap(of: index, before: entry.offset)
                if entry.flags.contains(.damaged) { reportLost(entry, in: number) }
            }
            advanceWalk(at: index)
            if let numbers, isShown(entry) { page.numbers[entry.sequence] = numbers.number(at: entry.sequence) }
            page.reached = entry.sequence
        }
        // In each partition, check whether messages are missing between the last one read and the next one. Report such
        // a gap now, so that the next page starts after the gap.
        for (index, walk) in walks.enumerated() {
            reportGap(of: index, before: walk.entry?.offset ?? walk.entries.head + 1)
        }
        return page
    }

    private mutating func endRun(before sequence: UInt64, in skipper: inout EntrySkipper) {
        if let start = runStart.take(), start < sequence { skipper.markSkipped(start..<sequence) }
    }

    /// Moves past the entries that an earlier attempt of the read has skipped. Returns whether it has moved.
    ///
    /// Finding each gap among them would mean visiting them again. So if a partition has any, one gap covers them all.
    private mutating func jumpOverSkipped(from sequence: UInt64, _ skipped: SkippedEntries) -> Bool {
        guard let run = skipped.next(from: sequence, backward: false, in: nil), run.contains(sequence) else {
            return false
        }
        var count = 0
        for index in walks.indices {
            guard let first = walks[index].entry, first.sequence < run.upperBound else { continue }
            reportGap(of: index, before: first.offset)
            if let last = walks[index].offsetAfterGaps(before: run.upperBound) { reportGap(of: index, before: last) }
            count += walks[index].skip(to: run.upperBound, &page.cursor)
        }
        return count > 0
    }

    /// Moves past the next expired or hidden entries of all partitions, without unpacking them. Returns whether it has
    /// moved.
    ///
    /// All partitions stop at the same local sequence number. Otherwise the cursor could pass a hidden copy of a
    /// message whose first copy is still to be read, and the reader would take the message for a duplicate.
    private mutating func skipRun(with skipper: inout EntrySkipper) -> Bool {
        let units = min(skipper.budget.remaining / walks.count, Self.lookahead)
        guard singleSteps == 0, units > 0 else {
            singleSteps = max(0, singleSteps - 1)
            return false
        }
        var end = through.addingWithSaturation(1)
        for walk in walks { end = min(end, walk.endOfRun(at: now, budget: SkipBudget(limit: units))) }
        var count = 0
        for index in walks.indices { count += walks[index].skip(to: end, &page.cursor) }
        if count < Self.runCost { singleSteps = Self.runCost }
        skipper.spend((count + PartitionIndex.skipsPerUnit - 1) / PartitionIndex.skipsPerUnit)
        if count > 0 { page.reached = end - 1 }
        return count > 0
    }

    /// Finds the partition whose next message has the lowest local sequence number, and returns its index in `walks`.
    private func nextWalk() -> Int? {
        var best: Int?
        var least = UInt64.max
        for index in walks.indices {
            guard let sequence = walks[index].entry?.sequence, sequence <= through else { continue }
            if sequence < least { (best, least) = (index, sequence) }
        }
        return best
    }

    private mutating func advanceWalk(at index: Int) { walks[index].advance(&page.cursor) }

    private mutating func reportGap(of index: Int, before offset: UInt64) {
        let from = walks[index].seen + 1
        guard from < offset else { return }
        let partition = topic.partitions[walks[index].partition]
        page.gaps += topic.gaps(of: walks[index].partition, from: from, to: offset - 1, otherwise: reason)
        page.cursor.advance(partition.partition, to: offset - 1)
        walks[index].seen = offset - 1
    }

    private mutating func reportLost(_ entry: Entry, in number: Int) {
        page.gaps.append(
            Gap(
                partition: topic.partitions[number].partition, from: entry.offset, to: entry.offset, reason: .lost))
    }

    /// Whether to deliver the message to the reader. Expired and damaged messages are skipped.
    ///
    /// Unless `showsCopies` is set, only one copy of a duplicated message is delivered:
    ///
    /// - A subscriber receives the copy that reached this node first. It receives none if it has already seen another
    ///   copy.
    /// - A queue group receives the copy with the earliest time. All nodes choose the same copy, so only one node
    ///   delivers the message.
    private func isShown(_ entry: Entry) -> Bool {
        if showsCopies, entry.flags.contains(.hasCopies) {
            return !entry.isExpired(at: now) && !entry.flags.contains(.damaged)
        }
        let hidden: Entry.Flags = isForGroup ? [.hiddenFromHistory, .damaged] : [.hiddenFromSubscribers, .damaged]
        guard !entry.isExpired(at: now), entry.flags.isDisjoint(with: hidden) else { return false }
        guard !isForGroup, entry.flags.contains(.hasCopies) else { return true }
        return !topic.otherCopies(of: entry).contains { copy in
            copy.offset <= page.cursor[topic.partitions[copy.partition].partition]
        }
    }
}
