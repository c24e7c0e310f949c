import Model

/// The retained messages of one topic, by partition. A topic that is deleted and created again gets a new index.
package struct MessageIndex: Sendable {
    private(set) var partitions = SmallArray<PartitionIndex>()
    /// The number of retained messages.
    package private(set) var count = 0
    /// The total payload size of the retained messages, in bytes.
    package private(set) var bytes: UInt64 = 0
    private var extras: Boxed<Extras>

    /// The fields that most topics never change. To save memory, all topics share one instance at first (from
    /// ``MessageIndexes/empty``). A topic gets its own copy when it first changes a field.
    private struct Extras {
        let deduplication: Deduplication
        /// Maps a partition to its index in `partitions`. Omits the first `searchedCount` partitions, which are found
        /// by linear search.
        var numbers: [Partition: Int] = [:]
        var duplicates = DuplicateIndex()
        var rows = RowIndex()
        /// The number and the total payload size of the retained row versions.
        var rowCount = 0
        var rowBytes: UInt64 = 0
        /// The approximate size on disk of the old row versions.
        var supersededBytes = 0
        var expiring = 0
        var editCount = 0
        var restoreCount = 0
        var ring: RecordBuffer?
    }

    /// The first few partitions are found by a linear search, and the rest through a dictionary. This is how many the
    /// linear search covers.
    private static let searchedCount = 4

    var deduplication: Deduplication { extras.value.deduplication }
    var duplicates: DuplicateIndex { extras.value.duplicates }
    /// The newest version of each row, if the topic is a table.
    var rows: RowIndex { extras.value.rows }
    /// The number of messages that count towards retention. Rows do not count, or the rows of a table that has lost a
    /// merge would displace the stream's messages for ever.
    var streamCount: Int { count - extras.value.rowCount }
    /// The total payload size of the messages that count towards retention.
    var streamBytes: UInt64 { bytes - min(bytes, extras.value.rowBytes) }
    /// The number of messages that have a time to live and are not marked as expired yet.
    package var expiring: Int { extras.value.expiring }
    /// Grows when an entry is restored, expires or is superseded, or changes its state as a copy or a damaged message.
    var editCount: Int { extras.value.editCount }
    /// Grows when a repair inserts an entry.
    var restoreCount: Int { extras.value.restoreCount }
    /// The records of a memory topic; nil for a topic on disk.
    var ring: RecordBuffer? { extras.value.ring }

    /// The approximate memory used by the index, in bytes. Omits table rows and the records of a memory topic, which
    /// have their own limits.
    ///
    /// The result grows evenly, even when an array doubles. Otherwise a user could fill many topics to just below that
    /// point, and then get all owners blocked with a few messages that cost almost no share (``IndexShares``).
    ///
    /// - Parameter empty: an empty index. The memory that this index shares with it does not count.
    func byteCount(addedTo empty: MessageIndex) -> Int {
        let entries = partitions.reduce(Self.baseBytes) { $0 + $1.byteCount }
        if extras.sharesStorage(with: empty.extras) { return entries }
        return entries + MemoryLayout<Extras>.stride + duplicates.byteCount + (rows.isEmpty ? 0 : Self.tableBytes)
    }

    /// The memory for an index with one partition, including its key and bucket in ``MessageIndexes``.
    ///
    /// The fixed cost of further partitions is left out. Restarts add them and retention does not free them, so an
    /// owner who was refused because of them could do nothing about it.
    private static let baseBytes = 80 + MemoryLayout<PartitionIndex>.stride
    /// The memory for a table's dictionaries in the log and the sequencer, without the rows.
    private static let tableBytes = 384

    /// How copies of a message are recognized.
    package struct Deduplication: Sendable {
        /// The duplicate window. Two messages with the same ``RepeatKey`` are copies if they are at most this far apart
        /// in time. If B is a copy of A, and C is a copy of B, then C is also a copy of A (see ``DuplicateIndex``).
        let window: Duration
        /// The secret for the hashes of message keys.
        var secret: SipHash.Key

        package init(window: Duration, secret: SipHash.Key = .ofProcess) {
            (self.window, self.secret) = (window, secret)
        }
    }

    private var window: Duration { deduplication.window }

    init(deduplication: Deduplication, ring: RecordBuffer? = nil) {
        extras = Boxed(Extras(deduplication: deduplication, ring: ring))
    }

    /// Creates an index that holds a single message. The message must have no id and no time to live.
    ///
    /// - Parameter empty: an empty index to use as the template.
    init(only entry: Entry, in partition: Partition, empty: MessageIndex) {
        self = empty
        var index = PartitionIndex(partition: partition)
        _ = index.append(entry, holeAfter: nil)
        partitions.append(index)
        count = 1
        bytes = UInt64(entry.payloadSize)
    }

    /// Returns the index's only message; nil unless the index holds exactly one message and no other data.
    /// ``init(only:in:empty:)`` can rebuild the index from the result.
    ///
    /// - Parameter empty: an empty index. It is compared with this index to find out whether there is other data.
    func onlyMessage(addedTo empty: MessageIndex) -> (entry: Entry, partition: Partition)? {
        guard count == 1, partitions.count == 1, extras.sharesStorage(with: empty.extras) else { return nil }
        return partitions[0].onlyEntry.map { ($0, partitions[0].partition) }
    }

    /// Creates the index of a memory topic that holds a single message.
    ///
    /// - Parameter empty: an empty index to use as the template.
    init(onlyInRing sequenced: Sequenced, _ message: Message, owner: String, empty: MessageIndex) {
        self = empty
        var dropped = DeadBytes()
        _ = appendToRing(sequenced, message, owner: owner, messages: .max, bytes: .max, dropped: &dropped)
    }

    /// The only message of a memory topic; nil unless the index holds exactly one message and no other data.
    /// ``init(onlyInRing:_:owner:empty:)`` can rebuild the index from the result.
    var onlyMessageInRing: (sequenced: Sequenced, owner: String)? {
        guard count == 1, partitions.count == 1, let ring, ring.count == 1, let entry = partitions[0].onlyEntry,
            entry.sequence == ring.oldest, entry.expiry == .max, entry.flags.isEmpty, duplicates.allocatedCount == 0,
            rows.isEmpty
        else { return nil }
        return (ring[0], ring.owner)
    }

    /// Appends a message to the ring buffer, then drops the oldest messages until the buffer is within its limits.
    /// Returns whether the message is new, and the change in the buffer's size in bytes.
    ///
    /// - Parameter dropped: receives the sizes of dropped messages that are stored on disk. A memory topic
    ///   normally has no such messages. It can have them if two nodes created the topic at the same time, one of them
    ///   as a disk topic.
    mutating func appendToRing(
        _ sequenced: Sequenced, _ message: Message, owner: String, messages: Int, bytes: Int, dropped: inout DeadBytes
    ) -> (isNew: Bool, change: Int) {
        if ring == nil { extras.value.ring = RecordBuffer(owner: owner) }
        guard
            append(
                message, of: sequenced.record, sequence: sequenced.sequence, segment: 0, position: 0,
                size: message.size, holeAfter: nil)
        else { return (false, 0) }
        extras.value.ring!.append(sequenced.record, sequence: sequenced.sequence)
        var change = RecordBuffer.cost(of: sequenced.record)
        while isRingOver(messages: messages, bytes: bytes) {
            change -= dropFromRing(into: &dropped)
        }
        return (true, change)
    }

    /// Replaces each record in the ring buffer with the result of `duplicate`. Returns the number of records.
    mutating func replaceRecordsInRing(using duplicate: (Record) -> Record) -> Int {
        extras.value.ring?.replaceRecords(using: duplicate)
        return ring?.count ?? 0
    }

    private func isRingOver(messages: Int, bytes: Int) -> Bool {
        guard let ring, ring.count > 1 else { return false }
        return ring.count > messages || ring.bytes > bytes
    }

    /// Whether any of the topic's messages is on disk. This can be slow, because it may have to check every message.
    var hasMessagesOnDisk: Bool {
        partitions.contains { partition in (0..<partition.count).contains { partition[$0].segment > 0 } }
    }

    /// Drops the message that arrived first. Returns the number of bytes freed in the ring buffer; 0 if the message was
    /// on disk.
    mutating func dropFirstArrived(into dropped: inout DeadBytes) -> Int {
        guard let number = firstArrived() else { return 0 }
        let entry = partitions.update(at: number) { $0.removeFirst() }
        forget(entry)
        dropped.add(entry)
        var cost = 0
        while let oldest = ring?.oldest, oldest <= entry.sequence { cost += extras.value.ring!.removeFirst().cost }
        return cost
    }

    /// Drops the oldest message in the ring buffer, and returns the number of bytes freed there.
    ///
    /// A merged topic can have messages on disk too. They stay, because the disk topic may win the merge. The exception
    /// is an earlier message in the same partition: its writer has moved on to a memory topic, so its topic has lost.
    mutating func dropFromRing(into dropped: inout DeadBytes) -> Int {
        guard ring?.oldest != nil else { return 0 }
        let (sequence, cost) = extras.value.ring!.removeFirst()
        // The retention of a disk topic may have removed the message from the index already.
        guard let number = partitionNumber(holding: sequence) else { return cost }
        while true {
            let entry = partitions.update(at: number) { $0.removeFirst() }
            forget(entry)
            dropped.add(entry)
            if entry.sequence == sequence { return cost }
        }
    }

    /// The partition that holds the message with this local sequence number. Fastest for the oldest message.
    private func partitionNumber(holding sequence: UInt64) -> Int? {
        if let number = firstArrived(), partitions[number][0].sequence == sequence { return number }
        return partitions.indices.first { partitions[$0].index(of: sequence) != nil }
    }

    /// Adds a message to the index after it was appended to the log. Returns false if it is already in the index.
    ///
    /// Inlining this method would make its caller allocate memory for each message (Swift 6.3).
    @inline(never)
    package mutating func append(
        _ message: Message, of record: Record, sequence: UInt64, segment: UInt32, position: Int, size: Int,
        holeAfter: UInt64?
    ) -> Bool {
        let number = number(of: record.partition(of: message))
        let entry = Entry(
            message, of: record, sequence: sequence, segment: segment, position: position, size: size)
        guard partitions.update(at: number, { $0.append(entry, holeAfter: holeAfter) }) else { return false }
        count(entry, message, of: record, in: number)
        return true
    }

    /// Adds several messages from the same partition. The messages must have no id and no time to live, and must not be
    /// table rows. Skips messages that are already in the index.
    ///
    /// - Parameter base: a position in the segment. The positions in `frames` are relative to it.
    /// - Returns: how many bytes the added messages occupy on disk.
    mutating func append(
        restOfBurst burst: ArraySlice<Sequenced>, of partition: Partition, frames: ArraySlice<BatchWriter.Frame>,
        segment: UInt32, at base: Int
    ) -> Int {
        let number = number(of: partition)
        var added = 0
        for (index, frame) in zip(burst.indices, frames) {
            // Repeat `burst[index].record` instead of copying it into a local variable. A copy would update reference
            // counts, and these atomic operations are slow on memory that other threads also use.
            let entry = Entry(
                burst[index].record.message!, of: burst[index].record, sequence: frame.sequence, segment: segment,
                position: base + frame.position, size: frame.size)
            guard partitions.update(at: number, { $0.append(entry, holeAfter: nil) }) else { continue }
            count += 1
            bytes += UInt64(entry.payloadSize)
            added += frame.size
        }
        return added
    }

    /// Adds repaired messages to the index. They must belong to one partition and be sorted by offset. Returns the
    /// sizes of the messages that were added.
    mutating func restore(_ found: [(entry: Entry, message: Message, record: Record)]) -> [Int] {
        guard let first = found.first else { return [] }
        let number = number(of: first.record.partition(of: first.message))
        let taken = Dictionary(
            uniqueKeysWithValues: partitions[number].restore(found.map(\.entry)).map { ($0.offset, Int($0.size)) })
        for (entry, message, record) in found where taken[entry.offset] != nil {
            count(entry, message, of: record, in: number)
            extras.value.editCount += 1
            extras.value.restoreCount += 1
        }
        return found.compactMap { taken[$0.entry.offset] }
    }

    private mutating func count(_ entry: Entry, _ message: Message, of record: Record, in number: Int) {
        count += 1
        bytes += UInt64(entry.payloadSize)
        if message.expiry != nil { extras.value.expiring += 1 }
        if entry.isRow { addRows(1, bytes: UInt64(entry.payloadSize)) }
        if let key = message.key, let head = RowHead(record) {
            // Do not check a table row for duplicates. If a row has several versions, their revision numbers decide
            // which one is visible.
            let superseded = extras.value.rows.merge(
                head, key: key, at: RowIndex.Location(partition: number, sequence: entry.sequence))
            if let superseded { markSuperseded(superseded) }
            return
        }
        guard let key = RepeatKey.hash(of: message, under: deduplication.secret) else { return }
        let copy = DuplicateIndex.Copy(
            partition: number, sequence: entry.sequence, offset: message.offset, time: record.time,
            origin: record.origin)
        let updates = extras.value.duplicates.add(key, copy, window: window) {
            [partitions] in partitions[$0.partition].index(of: $0.sequence) != nil
        }
        apply(updates)
    }

    private mutating func markSuperseded(_ row: RowIndex.Location) {
        guard let index = partitions[row.partition].index(of: row.sequence) else { return }
        partitions[row.partition][index].flags.formUnion(.superseded)
        extras.value.supersededBytes += Int(partitions[row.partition][index].size)
        extras.value.editCount += 1
    }

    private mutating func addRows(_ count: Int, bytes: UInt64) {
        extras.value.rowCount += count
        extras.value.rowBytes += bytes
    }

    mutating func restore(_ partition: PartitionIndex) {
        if partitions.count >= Self.searchedCount { extras.value.numbers[partition.partition] = partitions.count }
        partitions.append(partition)
    }

    mutating func advanceHead(of partition: Partition, to offset: UInt64, time: HybridTime, sequence: UInt64) {
        partitions[number(of: partition)].advanceHead(to: offset, time: time, sequence: sequence)
    }

    mutating func markTailsLost() {
        for number in partitions.indices { partitions[number].markTailLost() }
    }

    func number(known partition: Partition) -> Int? {
        if partitions.first?.partition == partition { return 0 }
        for number in stride(from: 1, to: min(partitions.count, Self.searchedCount), by: 1)
        where partitions[number].partition == partition {
            return number
        }
        return extras.value.numbers[partition]
    }

    private mutating func number(of partition: Partition) -> Int {
        if let number = self.number(known: partition) { return number }
        restore(PartitionIndex(partition: partition))
        return partitions.count - 1
    }

    private mutating func apply(_ updates: [DuplicateIndex.FlagUpdate]) {
        for update in updates {
            let copy = update.copy
            guard let index = partitions[copy.partition].index(of: copy.sequence) else { continue }
            partitions[copy.partition][index].flags.subtract([.hasCopies, .hiddenFromHistory, .hiddenFromSubscribers])
            partitions[copy.partition][index].flags.formUnion(update.flags)
            extras.value.editCount += 1
        }
    }

    /// The other copies of a message.
    func otherCopies(of entry: Entry) -> [DuplicateIndex.Copy] {
        duplicates.copies(of: entry.sequence, window: window).filter { $0.sequence != entry.sequence }
    }

    /// Marks a message as damaged. Returns its entry, or nil if it was already marked.
    mutating func markDamaged(partition: Int, sequence: UInt64) -> Entry? {
        guard let index = partitions[partition].index(of: sequence) else { return nil }
        let entry = partitions[partition][index]
        guard !entry.flags.contains(.damaged) else { return nil }
        partitions[partition][index].flags.insert(.damaged)
        extras.value.editCount += 1
        if entry.flags.contains(.hasCopies) { apply(extras.value.duplicates.markGone(sequence, window: window)) }
        return entry
    }

    /// Updates the `damaged` flag of every message in the segment. A message is damaged if it overlaps one of the byte
    /// `ranges`. Returns only the entries that changed: those that are now damaged, and those that are whole again.
    mutating func markDamaged(
        inSegment segment: UInt32, _ ranges: [Range<Int>]
    ) -> (damaged: [Entry], whole: [Entry]) {
        var (damaged, whole): ([Entry], [Entry]) = ([], [])
        for number in partitions.indices {
            for index in partitions[number].indices(inSegment: segment) {
                let entry = partitions[number][index]
                let location = Int(entry.position)..<Int(entry.position) + Int(entry.size)
                let isDamaged = ranges.contains { $0.overlaps(location) }
                guard isDamaged != entry.flags.contains(.damaged) else { continue }
                extras.value.editCount += 1
                if isDamaged {
                    partitions[number][index].flags.insert(.damaged)
                    if entry.flags.contains(.hasCopies) {
                        apply(extras.value.duplicates.markGone(entry.sequence, window: window))
                    }
                    damaged.append(entry)
                } else {
                    partitions[number][index].flags.remove(.damaged)
                    if entry.flags.contains(.hasCopies) { restoreCopy(number, index) }
                    whole.append(entry)
                }
            }
        }
        return (damaged, whole)
    }

    /// Updates the location of a message after its segment was rewritten, and clears its damage mark. Returns false if
    /// the message is not retained, or is marked as expired.
    @discardableResult
    mutating func move(_ partition: Partition, sequence: UInt64, to position: Int, size: Int) -> Bool {
        guard let number = self.number(known: partition), let index = partitions[number].index(of: sequence) else {
            return false
        }
        var entry = partitions[number][index]
        let flags = entry.flags
        (entry.position, entry.size, entry.flags) = (UInt32(position), UInt32(size), flags.subtracting(.damaged))
        partitions[number][index] = entry
        if flags.contains(.damaged) { extras.value.editCount += 1 }
        if flags.isSuperset(of: [.damaged, .hasCopies]) { restoreCopy(number, index) }
        return !flags.contains(.expired)
    }

    /// Puts a repaired message back into the index of duplicates. If the message has no duplicates any more, clears the
    /// flags that mark it as a duplicate or hide it.
    private mutating func restoreCopy(_ number: Int, _ index: Int) {
        let updates = extras.value.duplicates.markRestored(partitions[number][index].sequence, window: window)
        if updates.isEmpty {
            partitions[number][index].flags.subtract([.hasCopies, .hiddenFromHistory, .hiddenFromSubscribers])
        }
        apply(updates)
    }

    /// The entry with this offset, even if it is damaged.
    package func entry(of partition: Partition, offset: UInt64) -> Entry? {
        guard let number = self.number(known: partition) else { return nil }
        let index = partitions[number].firstIndex { $0.offset >= offset }
        guard index < partitions[number].count, partitions[number][index].offset == offset else { return nil }
        return partitions[number][index]
    }

    /// The entry with this local sequence number.
    func entry(of partition: Partition, sequence: UInt64) -> Entry? {
        guard let number = self.number(known: partition), let index = partitions[number].index(of: sequence) else {
            return nil
        }
        return partitions[number][index]
    }

    /// Drops messages, oldest first, while `isExcessive` returns true. Messages with the same time are ordered by
    /// origin. Skips partitions that hold only rows.
    package mutating func dropOldest(while isExcessive: (MessageIndex, Entry) -> Bool, onDrop: (Entry) -> Void) {
        while let number = oldestPartition(), isExcessive(self, partitions[number][0]) {
            let entry = partitions[number].removeFirst()
            forget(entry)
            onDrop(entry)
        }
    }

    /// Returns the number of the partition that holds the oldest message; nil if there are no messages. "Oldest" means
    /// the first to arrive at this node. Skips partitions that hold only rows.
    private func firstArrived() -> Int? {
        if partitions.count == 1 { return streamCount > 0 ? 0 : nil }
        var first: Int?
        for number in partitions.indices where partitions[number].hasStreamMessages {
            if let known = first, partitions[known][0].sequence <= partitions[number][0].sequence { continue }
            first = number
        }
        return first
    }

    private mutating func forget(_ entry: Entry) {
        count -= 1
        bytes -= min(bytes, UInt64(entry.payloadSize))
        if entry.isRow {
            extras.value.rowCount -= 1
            extras.value.rowBytes -= UInt64(entry.payloadSize)
        }
        if entry.expiry != .max, !entry.flags.contains(.expired) { extras.value.expiring -= 1 }
        if entry.flags.contains(.hasCopies) { apply(extras.value.duplicates.markGone(entry.sequence, window: window)) }
    }

    private func oldestPartition() -> Int? {
        if partitions.count == 1 { return streamCount > 0 ? 0 : nil }
        var oldest: Int?
        for (number, partition) in partitions.enumerated() where partition.hasStreamMessages {
            guard let current = oldest else {
                oldest = number
                continue
            }
            let (left, right) = (partition[0].time, partitions[current][0].time)
            if left < right || (left == right && partition.partition.origin < partitions[current].partition.origin) {
                oldest = number
            }
        }
        return oldest
    }

    /// The number of a partition, and an index into its entries. The default is the start of the index.
    package struct EntryPosition: Sendable {
        fileprivate let partition: Int
        fileprivate let entry: Int

        package init(partition: Int = 0, entry: Int = 0) { (self.partition, self.entry) = (partition, entry) }
    }

    /// Marks newly expired messages. For each of them, `onExpiry` gets the index entry as it was before being marked.
    ///
    /// - Returns: the position at which to continue if the budget has run out; otherwise nil.
    package mutating func expire(
        at now: WallTime, from start: EntryPosition, budget: inout ExpiryBudget, onExpiry: (Entry) -> Void
    ) -> EntryPosition? {
        guard expiring > 0 else { return nil }
        var expiredCount = 0
        defer {
            extras.value.expiring -= expiredCount
            extras.value.editCount += expiredCount
        }
        for number in partitions.indices where number >= start.partition {
            let first = number == start.partition ? start.entry : 0
            let next = partitions[number].expire(at: now, from: first, budget: &budget) { entry in
                expiredCount += 1
                onExpiry(entry)
            }
            if let next { return EntryPosition(partition: number, entry: next) }
        }
        return nil
    }

    /// Removes one batch of a partition's entries: those in the given segments for which `isDead` returns true.
    ///
    /// - Parameters:
    ///   - sequence: only entries after this local sequence number are checked.
    ///   - budget: pays 1 for each of the segments' entries that is checked.
    /// - Returns: the `sequence` for the next batch; nil if the partition is done.
    package mutating func remove(
        inSegments segments: Set<UInt32>, of partition: Partition, after sequence: UInt64, budget: inout SkipBudget,
        where isDead: (Entry) -> Bool
    ) -> UInt64? {
        guard let number = number(known: partition) else { return nil }
        // A batch is unpacked, so it must be small. But each batch rebuilds the partition's list of blocks, so a large
        // partition uses larger batches.
        let limit = min(max(4_096, partitions[number].count / 64), max(1, budget.remaining))
        let start = partitions[number].firstIndex { $0.sequence > sequence }
        let dead = partitions[number].indices(inSegments: segments, from: start, limit: limit) { entry in
            budget.spend()
            return isDead(entry)
        }
        let removed = partitions[number].remove(at: dead)
        for entry in removed { forget(entry) }
        return removed.count == limit ? removed.last?.sequence : nil
    }

    /// A table drops its old row versions once they take this many bytes on disk, however few they are.
    private static let supersededByteLimit = 1 << 20

    /// Removes and returns the old versions of table rows. Keeps an old version until its replacement is durable.
    ///
    /// Removing entries from a large index is costly. So this does nothing until the old versions are more than 1/16 of
    /// the table's messages, or take 1 MiB.
    ///
    /// - Parameter keepsLastEntries: whether to keep the last entry of each partition, even if it is an old version.
    mutating func dropSuperseded(durable through: UInt64, keepsLastEntries: Bool) -> [Entry] {
        guard hasManyOldVersions else { return [] }
        let kept: Set<UInt64> = keepsLastEntries ? Set(partitions.map(\.lastSequence)) : []
        var sequences: [Int: Set<UInt64>] = [:]
        for location in extras.value.rows.removeSuperseded(durable: through, keeping: kept) {
            sequences[location.partition, default: []].insert(location.sequence)
        }
        var dropped: [Entry] = []
        for (number, dead) in sequences {
            let indices = dead.compactMap { partitions[number].index(of: $0) }
            dropped += partitions[number].remove(at: indices.sorted())
        }
        for entry in dropped { forget(entry) }
        let remainingBytes = dropped.reduce(extras.value.supersededBytes) { $0 - Int($1.size) }
        extras.value.supersededBytes = rows.supersededCount == 0 ? 0 : max(0, remainingBytes)
        return dropped
    }

    /// The newest version of a row; nil if the row does not exist.
    func row(_ key: String) -> (partition: Int, entry: Entry)? {
        guard let location = rows.location(of: key),
            let index = partitions[location.partition].index(of: location.sequence)
        else {
            return nil
        }
        return (location.partition, partitions[location.partition][index])
    }

    /// Returns the ranges of missing offsets between `from` and `to`. Each range says why its offsets are missing.
    ///
    /// For a table, returns only the ranges that were lost to damage. A table drops old versions of its rows, and
    /// readers need not know about those gaps.
    func gaps(of number: Int, from: UInt64, to: UInt64, otherwise reason: Gap.Reason) -> [Gap] {
        let gaps = partitions[number].gaps(from: from, to: to, otherwise: reason)
        return rows.isEmpty ? gaps : gaps.filter { $0.reason == .lost }
    }

    /// Whether compaction must drop old versions of rows, or remove the ids of dropped messages.
    package var needsMaintenance: Bool { hasManyOldVersions || hasMostlyDroppedIDs }

    private var hasManyOldVersions: Bool {
        extras.value.rows.supersededCount * 16 > count || extras.value.supersededBytes >= Self.supersededByteLimit
    }

    private var hasMostlyDroppedIDs: Bool { duplicates.allocatedCount > 2 * count + 1_024 }

    /// Forgets the ids of dropped messages. Does nothing until most of the stored ids belong to dropped messages.
    mutating func pruneDuplicates() {
        guard hasMostlyDroppedIDs else { return }
        extras.value.duplicates.prune { [partitions] copy in partitions[copy.partition].index(of: copy.sequence) != nil
        }
    }

    /// Removes empty partitions for which `isForgotten` returns true.
    mutating func forgetPartitions(where isForgotten: (PartitionIndex) -> Bool) {
        let before = partitions.map(\.partition)
        let kept = partitions.filter { !($0.isEmpty && isForgotten($0)) }
        guard kept.count < partitions.count else { return }
        partitions = SmallArray()
        extras.value.numbers = [:]
        for partition in kept { restore(partition) }
        // The partitions have new numbers now. Update the indexes that refer to partitions by number.
        var renumbering: [Int: Int] = [:]
        for (old, partition) in before.enumerated() { renumbering[old] = number(known: partition) }
        extras.value.duplicates.renumber(renumbering)
        extras.value.rows.renumber(renumbering)
    }
}

extension MessageIndex {
    /// Encodes the index. ``init(from:empty:)`` reads it.
    package func encode(into writer: inout ByteWriter) {
        writer.varint(UInt64(partitions.count))
        for partition in partitions { partition.encode(into: &writer) }
        // `expiring` can be negative if the last index file gave too low a number. Loading does not recount it.
        for number in [UInt64(count), bytes, UInt64(clamping: expiring)] { writer.varint(number) }
        duplicates.encode(into: &writer)
        rows.encode(into: &writer)
    }

    package init(from reader: inout ByteReader, empty: MessageIndex) throws(FormatError) {
        self = empty
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            var partition = try PartitionIndex(from: &reader)
            let found = partition.recountRows()
            if found.count > 0 { addRows(found.count, bytes: found.bytes) }
            restore(partition)
        }
        count = try reader.count(upTo: .max)
        bytes = try reader.ordinal()
        let expiring = try reader.count(upTo: count)
        guard count == partitions.reduce(0, { $0 + $1.count }) else { throw .invalid("number of messages") }
        let duplicates = try DuplicateIndex(from: &reader, origins: partitions.map(\.partition.origin))
        var replaced: [RowIndex.Location] = []
        let rows = try RowIndex(from: &reader, partitions: partitions.count, replaced: &replaced)
        for row in replaced { markSuperseded(row) }
        if expiring > 0 { extras.value.expiring = expiring }
        if duplicates.allocatedCount > 0 { extras.value.duplicates = duplicates }
        if !rows.isEmpty { extras.value.rows = rows }
        // The file does not say how large the old versions are, so let the next compaction drop them.
        if rows.supersededCount > 0 { extras.value.supersededBytes = Self.supersededByteLimit }
    }
}
