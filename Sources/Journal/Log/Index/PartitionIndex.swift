import Model

/// The retained messages of one partition. A partition holds the messages that one node process wrote to one topic. The
/// messages are in ascending order by offset, by local sequence number and by time.
struct PartitionIndex: Sendable {
    let partition: Partition
    /// How many of the entries are table rows. It has 32 bits, to fit into the padding after `partition`.
    private var rowCount: UInt32 = 0
    /// The last known offset, even if its message is no longer retained.
    private(set) var head: UInt64
    private(set) var lastTime: HybridTime
    private(set) var lastSequence: UInt64
    /// This node has no messages at or below this offset: it has either dropped them or never received them.
    private(set) var droppedThrough: UInt64
    /// The local sequence number of the last message that retention dropped.
    private(set) var droppedSequence: UInt64 = 0
    /// Offsets that were lost because of damage, ascending.
    private(set) var lost: [ClosedRange<UInt64>] = []
    private var storage = PackedList<Entry>()

    init(partition: Partition, head: UInt64 = 0, droppedThrough: UInt64 = 0, lastTime: HybridTime = .zero) {
        self.partition = partition
        self.head = head
        self.droppedThrough = droppedThrough
        self.lastTime = lastTime
        lastSequence = 0
    }

    var count: Int { storage.count }
    var isEmpty: Bool { count == 0 }
    /// Whether any entry is not a table row. Retention applies only to such partitions.
    ///
    /// A stream has rows if another node created a table with the same name. That table may still win the merge, so its
    /// rows must stay. But if their writer has moved on to stream messages, the table has lost, and the rows may go.
    var hasStreamMessages: Bool { count > Int(rowCount) }
    /// The approximate memory used by the entries, in bytes.
    var byteCount: Int { storage.byteCount }

    /// The partition's entry, if there is exactly one and the whole index can be rebuilt from it. Otherwise nil. For
    /// example, the index cannot be rebuilt if earlier entries were dropped.
    var onlyEntry: Entry? {
        guard count == 1, droppedThrough == 0, droppedSequence == 0, lost.isEmpty else { return nil }
        let entry = storage[0]
        return head == entry.offset && lastTime == entry.time && lastSequence == entry.sequence ? entry : nil
    }

    subscript(index: Int) -> Entry {
        get { storage[index] }
        set { storage[index] = newValue }
    }

    /// Appends an entry. Returns false if its offset is not higher than that of the last entry.
    mutating func append(_ entry: Entry, holeAfter: UInt64?) -> Bool {
        let previous = storage.last
        let last = previous?.offset ?? droppedThrough
        guard entry.offset > last else { return false }
        if let holeAfter, lastSequence <= holeAfter, entry.offset > last + 1 {
            lost.append(last + 1...entry.offset - 1)
        }
        // Searches need ascending times, so raise this entry's time to the previous entry's time if necessary. That can
        // happen for a duplicate message, which is backdated to about the time of the original.
        var ordered = entry
        ordered.time = max(entry.time, previous?.time ?? .zero)
        storage.append(ordered)
        if entry.isRow { rowCount += 1 }
        head = max(head, entry.offset)
        lastTime = max(lastTime, entry.time)
        lastSequence = entry.sequence
        return true
    }

    /// Inserts repaired entries, sorted by offset. Returns those that were inserted.
    mutating func restore(_ entries: [Entry]) -> [Entry] {
        var merged = PackedList<Entry>()
        var taken: [Entry] = []
        var next = 0
        for entry in entries where entry.offset > droppedThrough {
            while next < count, self[next].offset < entry.offset {
                merged.append(self[next])
                next += 1
            }
            if next < count, self[next].offset == entry.offset { continue }
            if let last = merged.last, last.sequence >= entry.sequence || last.offset >= entry.offset { continue }
            if next < count, self[next].sequence <= entry.sequence { continue }
            merged.append(entry)
            taken.append(entry)
            removeLost(entry.offset)
            head = max(head, entry.offset)
            lastTime = max(lastTime, entry.time)
            lastSequence = max(lastSequence, entry.sequence)
        }
        while next < count {
            merged.append(self[next])
            next += 1
        }
        storage = merged
        for entry in taken where entry.isRow { rowCount += 1 }
        return taken
    }

    /// Counts the rows after the entries were decoded. Returns their number and their total payload size.
    mutating func recountRows() -> (count: Int, bytes: UInt64) {
        let flag = UInt64(Entry.Flags.row.rawValue)
        let candidates = storage.indices { $0.bounds(ofColumn: Entry.Column.flags).upperBound >= flag }
        var bytes: UInt64 = 0
        rowCount = 0
        for index in candidates {
            let entry = storage[index]
            guard entry.isRow else { continue }
            rowCount += 1
            bytes += UInt64(entry.payloadSize)
        }
        return (Int(rowCount), bytes)
    }

    /// Removes an offset from `lost`, and splits its range if necessary.
    private mutating func removeLost(_ offset: UInt64) {
        guard let index = lost.firstIndex(where: { $0.contains(offset) }) else { return }
        let range = lost.remove(at: index)
        var rest: [ClosedRange<UInt64>] = []
        if range.lowerBound < offset { rest.append(range.lowerBound...offset - 1) }
        if range.upperBound > offset { rest.append(offset + 1...range.upperBound) }
        lost.insert(contentsOf: rest, at: index)
    }

    /// Raises ``head``, the last known offset, to `offset`. This works even if the index holds no message with that
    /// offset.
    ///
    /// - Parameter sequence: the local sequence number of the record that marks the messages as lost. A reader that is
    ///   before this number has yet to learn of the loss.
    mutating func advanceHead(to offset: UInt64, time: HybridTime, sequence: UInt64) {
        head = max(head, offset)
        lastSequence = max(lastSequence, sequence)
        lastTime = max(lastTime, time)
    }

    /// Marks the offsets between the last retained message and `head` as lost.
    mutating func markTailLost() {
        let last = isEmpty ? droppedThrough : self[count - 1].offset
        if head > last { lost.append(last + 1...head) }
    }

    mutating func removeFirst() -> Entry {
        let entry = storage.removeFirst()
        if entry.isRow { rowCount -= 1 }
        droppedThrough = max(droppedThrough, entry.offset)
        droppedSequence = entry.sequence
        if let range = lost.first, range.upperBound <= droppedThrough { lost.removeFirst() }
        return entry
    }

    /// Removes and returns the entries at the given indices, which must ascend.
    mutating func remove(at indices: [Int]) -> [Entry] {
        let removed = indices.map { storage[$0] }
        // `leading` is how many consecutive entries are removed from the front: 2 for the indices [0, 1, 5]. Remove
        // those with `removeFirst()`, which also advances `droppedThrough`.
        // Never advance `droppedThrough` past a lost offset. It may hold the newest version of a row, and `restore`
        // would refuse that row when a peer sends it again.
        let firstLost = lost.first?.lowerBound ?? .max
        let leading = indices.indices.first { indices[$0] != $0 || removed[$0].offset > firstLost } ?? indices.count
        for _ in 0..<leading { _ = removeFirst() }
        storage.remove(at: indices.dropFirst(leading).map { $0 - leading })
        for entry in removed.dropFirst(leading) where entry.isRow { rowCount -= 1 }
        return removed
    }

    /// Returns the array indices, in ascending order, of all entries that are stored in the given segment.
    func indices(inSegment segment: UInt32) -> [Int] {
        storage.indices { $0.bounds(ofColumn: Entry.Column.segment).contains(UInt64(segment)) }
            .filter { storage[$0].segment == segment }
    }

    /// A quick check for a matching entry in these segments. It has false positives, but no false negatives.
    func mayHaveEntry(inSegments segments: ClosedRange<UInt32>, where matches: (Entry) -> Bool) -> Bool {
        let numbers = UInt64(segments.lowerBound)...UInt64(segments.upperBound)
        return storage.mayContain(
            inBlocksWhere: { $0.bounds(ofColumn: Entry.Column.segment).overlaps(numbers) }, matches: matches)
    }

    /// Returns the ascending indices of the first `limit` matching entries in the given segments, from `start` on.
    func indices(inSegments segments: Set<UInt32>, from start: Int, limit: Int, where matches: (Entry) -> Bool) -> [Int]
    {
        let candidates = storage.indices(from: start) { block in
            let bounds = block.bounds(ofColumn: Entry.Column.segment)
            // If the block spans many segments, checking its entries is faster than checking each segment.
            return bounds.upperBound - bounds.lowerBound > 128
                || bounds.contains { segments.contains(UInt32(clamping: $0)) }
        }
        var found: [Int] = []
        for index in candidates {
            let entry = storage[index]
            if segments.contains(entry.segment), matches(entry) { found.append(index) }
            if found.count == limit { break }
        }
        return found
    }

    /// Flags the entries that have expired by `now`. Calls `onExpiry` with each newly flagged entry as it was before.
    ///
    /// - Parameter start: the index of the first entry to check.
    /// - Returns: the index at which to continue if the budget has run out; otherwise nil.
    mutating func expire(
        at now: WallTime, from start: Int, budget: inout ExpiryBudget, onExpiry: (Entry) -> Void
    ) -> Int? {
        let time = Entry.column(ofExpiry: now.milliseconds)
        let candidates = storage.indices(from: start) { $0.bounds(ofColumn: Entry.Column.expiry).lowerBound <= time }
        for index in candidates {
            var entry = storage[index]
            if entry.isExpired(at: now), !entry.flags.contains(.expired) {
                onExpiry(entry)
                entry.flags.insert(.expired)
                storage[index] = entry
                budget.marks -= 1
            } else {
                budget.checks -= 1
            }
            if budget.isExhausted { return index + 1 }
        }
        return nil
    }

    /// Whether history shows every entry whose flags are in this range.
    private static func hidesNothing(flags: ClosedRange<UInt64>) -> Bool {
        let row = UInt64(Entry.Flags.row.rawValue)
        return flags.upperBound <= UInt64(Entry.Flags.hasCopies.rawValue) || flags == row...row
    }

    /// Counts the entries in `range` that history shows: those that are not expired, hidden or damaged.
    func countShown(in range: Range<Int>, at now: WallTime) -> Int {
        let time = Entry.column(ofExpiry: now.milliseconds)
        return storage.countMatches(
            in: range,
            allMatch: { block in
                // Count the whole block if no entry is hidden or has expired.
                Self.hidesNothing(flags: block.bounds(ofColumn: Entry.Column.flags))
                    && block.bounds(ofColumn: Entry.Column.expiry).lowerBound > time
            },
            matches: { entry in
                !entry.isExpired(at: now) && entry.flags.isDisjoint(with: [.hiddenFromHistory, .damaged])
            })
    }

    /// How many entries ``skipUnshown(in:backward:hiding:at:budget:)`` passes for one unit of its budget.
    static let skipsPerUnit = 32

    /// Skips expired and hidden entries, without unpacking them. Stops at a damaged entry, which the reader must
    /// report. Also stops at an entry that is not compressed yet.
    ///
    /// - Parameters:
    ///   - backward: whether to begin at the end of `range`, instead of at its start.
    ///   - hidden: the flag that hides an entry from this reader.
    /// - Returns: the skipped entries.
    func skipUnshown(
        in range: Range<Int>, backward: Bool, hiding hidden: Entry.Flags = .hiddenFromHistory, at now: WallTime,
        budget: inout SkipBudget
    ) -> Range<Int> {
        let (time, columns) = (Entry.column(ofExpiry: now.milliseconds), (Entry.Column.expiry, Entry.Column.flags))
        func isSkipped(expiry: UInt64, flags: UInt64) -> Bool {
            let flags = Entry.Flags(rawValue: UInt8(truncatingIfNeeded: flags))
            return !flags.contains(.damaged) && (expiry <= time || flags.contains(hidden))
        }
        func isExpired(_ block: PackedBlock) -> Bool { Self.isExpiredAndUndamaged(block, at: now) }
        let reach = min(budget.remaining, count) * Self.skipsPerUnit
        let run =
            backward
            ? storage.suffix(of: range.suffix(reach), columns: columns, allMatch: isExpired, matches: isSkipped)
            : storage.prefix(of: range.prefix(reach), columns: columns, allMatch: isExpired, matches: isSkipped)
        budget.spend((run.count + Self.skipsPerUnit - 1) / Self.skipsPerUnit)
        return run
    }

    private static func isExpiredAndUndamaged(_ block: PackedBlock, at now: WallTime) -> Bool {
        let (flags, damaged) = (block.bounds(ofColumn: Entry.Column.flags), UInt64(Entry.Flags.damaged.rawValue))
        // If both bounds agree in this bit and all higher bits, so does every value between them.
        let isUndamaged = flags.lowerBound & damaged == 0 && flags.lowerBound ^ flags.upperBound < damaged
        return isUndamaged
            && block.bounds(ofColumn: Entry.Column.expiry).upperBound <= Entry.column(ofExpiry: now.milliseconds)
    }

    /// Binary search: the index of the first entry for which `isAfter` returns true, or `count` if there is none.
    /// `isAfter` must also return true for all later entries.
    func firstIndex(where isAfter: (Entry) -> Bool) -> Int {
        var low = 0
        var high = count
        while low < high {
            let middle = (low + high) / 2
            if isAfter(self[middle]) { high = middle } else { low = middle + 1 }
        }
        return low
    }

    /// The index of the entry with this local sequence number.
    func index(of sequence: UInt64) -> Int? {
        guard let first = storage.first, first.sequence <= sequence else { return nil }
        let index = firstIndex { $0.sequence >= sequence }
        return index < count && self[index].sequence == sequence ? index : nil
    }

    /// Describes the missing offsets `from...to` as a list of gaps. A gap is marked `.lost` if damage to the log caused
    /// it. Every other gap is marked with the `reason` argument.
    func gaps(from: UInt64, to: UInt64, otherwise reason: Gap.Reason) -> [Gap] {
        var gaps: [Gap] = []
        var next = from
        for range in lost where range.upperBound >= next && range.lowerBound <= to && next <= to {
            if range.lowerBound > next {
                gaps.append(Gap(partition: partition, from: next, to: range.lowerBound - 1, reason: reason))
                next = range.lowerBound
            }
            let end = min(range.upperBound, to)
            gaps.append(Gap(partition: partition, from: next, to: end, reason: .lost))
            next = end + 1
        }
        if next <= to { gaps.append(Gap(partition: partition, from: next, to: to, reason: reason)) }
        return gaps
    }
}

extension PartitionIndex {
    /// Encodes the partition. ``init(from:)`` reads it.
    func encode(into writer: inout ByteWriter) {
        writer.origin(partition.origin)
        writer.varint(UInt64(partition.generation))
        for number in [head, lastTime.rawValue, lastSequence, droppedThrough, droppedSequence] { writer.varint(number) }
        writer.varint(UInt64(lost.count))
        for range in lost {
            writer.varint(range.lowerBound)
            writer.varint(range.upperBound)
        }
        storage.encode(into: &writer)
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        let origin = try reader.origin()
        partition = Partition(origin: origin, generation: try reader.generation())
        head = try reader.ordinal()
        lastTime = HybridTime(rawValue: try reader.varint())
        lastSequence = try reader.ordinal()
        droppedThrough = try reader.ordinal()
        droppedSequence = try reader.ordinal()
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            let (lower, upper) = (try reader.ordinal(), try reader.ordinal())
            guard lower <= upper else { throw .invalid("range of lost offsets") }
            lost.append(lower...upper)
        }
        storage = try PackedList(from: &reader, valid: Entry.validColumns)
    }
}
