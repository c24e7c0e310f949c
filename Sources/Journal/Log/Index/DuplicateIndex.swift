import Model
import OrderedCollections

/// Finds messages that are stored more than once in a topic, for example because a publisher retried on another node.
///
/// Two messages are copies if they have the same ``RepeatKey`` and the time between them is within the duplicate
/// window. This is transitive: with a 5-minute window, messages at 12:00, 12:04 and 12:08 are three copies of one
/// message.
///
/// The final result does not depend on the order of arrival, so all nodes agree. A late arrival can merge two groups of
/// copies, but never splits one. In the example, the 12:00 and 12:08 messages count as distinct until the 12:04 message
/// arrives.
///
/// Each change visits all copies of a message, so the index tracks only a limited number of them. Further copies count
/// as distinct messages. Only then can nodes disagree.
struct DuplicateIndex: Sendable {
    /// A copy is not added if its message would then have more copies than this. Retries normally cause at most one
    /// copy for each node.
    private static let maximumCopies = 64

    /// One copy of a message.
    struct Copy: Sendable {
        var partition: Int
        let sequence: UInt64
        let offset: UInt64
        let time: HybridTime
        let origin: Origin
        /// Whether this copy of the message was dropped or is damaged. The index still remembers it, because a reader
        /// may already have received it. That reader must not get the message a second time.
        var isGone = false

        fileprivate var stamp: Stamp { Stamp(time: time, origin: origin) }
    }

    /// The changed flags of one copy of a message.
    struct FlagUpdate {
        let copy: Copy
        let flags: Entry.Flags
    }

    // For each hashed ``RepeatKey``, the messages with that key, sorted by (time, origin). The hash uses a secret, so
    // that clients cannot produce collisions on purpose.
    private var groups: [UInt64: [Copy]] = [:]
    /// The keys that have only one message, which is the usual case. They need less memory here than they would in
    /// `groups`.
    private var singles = SingleCopies()
    /// An index of the messages that are stored more than once. It maps the local sequence number of each copy to the
    /// message's key in `groups`.
    private var several: [UInt64: UInt64] = [:]
    /// The number of copies in `groups`.
    private var groupedCount = 0

    /// The number of keys in memory, including obsolete keys that ``prune(where:)`` has not freed yet. If a key is used
    /// again after the duplicate window has passed, it is counted a second time.
    var allocatedCount: Int { max(groups.count, groupedCount - several.count) + singles.allocatedCount }

    /// The approximate memory used by the index, in bytes.
    var byteCount: Int {
        // A full dictionary needs about 22 bytes per entry: it has 4 buckets of 16 bytes for every 3 entries. On
        // average, a growing one needs 33. The capacity matters only after removals, so that the result does not jump
        // when a dictionary doubles. An array has an overhead of about 48 bytes.
        let tables = max(33 * (groups.count + several.count), 11 * (groups.capacity + several.capacity))
        return singles.byteCount + tables + groups.count * 48 + groupedCount * MemoryLayout<Copy>.stride * 3 / 2
    }

    /// Adds one stored copy of a message to the index. If the message has other copies within `window`, returns a
    /// ``FlagUpdate`` for each copy, including the new one. Otherwise, returns an empty array.
    ///
    /// - Parameter isRetained: returns whether a copy is still in the log. The index cannot know this itself, because
    ///   the log reports a dropped message only if that message has duplicates.
    mutating func add(
        _ key: UInt64, _ copy: Copy, window: Duration, isRetained: (Copy) -> Bool
    ) -> [FlagUpdate] {
        groupedCount -= groups[key]?.count ?? 0
        guard var copies = groups.removeValue(forKey: key) ?? singles.remove(key).map({ [$0] }) else {
            singles.insert(copy, for: key)
            return []
        }
        let index = copies.lastIndex { $0.stamp < copy.stamp }.map { $0 + 1 } ?? 0
        copies.insert(copy, at: index)
        defer {
            groupedCount += copies.count
            groups[key] = copies
        }
        let cluster = Self.cluster(around: index, in: copies, window)
        guard cluster.count <= Self.maximumCopies else {
            copies.remove(at: index)
            return []
        }
        guard cluster.count > 1 else { return [] }
        for index in cluster where several.updateValue(key, forKey: copies[index].sequence) == nil {
            copies[index].isGone = !isRetained(copies[index])
        }
        return Self.updates(on: copies[cluster])
    }

    /// Returns all copies of a message, given the local sequence number of one copy. The result is empty if the message
    /// has no duplicates.
    func copies(of sequence: UInt64, window: Duration) -> ArraySlice<Copy> {
        guard let key = several[sequence], let copies = groups[key],
            let index = copies.firstIndex(where: { $0.sequence == sequence })
        else { return [] }
        return copies[Self.cluster(around: index, in: copies, window)]
    }

    /// Notes that one stored copy of a message was dropped or is damaged. Returns new flags for the remaining copies.
    /// The flags say which copies are hidden from readers as duplicates.
    mutating func markGone(_ sequence: UInt64, window: Duration) -> [FlagUpdate] {
        guard let key = several[sequence], let index = groups[key]?.firstIndex(where: { $0.sequence == sequence })
        else { return [] }
        groups[key]?[index].isGone = true
        let copies = groups[key, default: []]
        let cluster = Self.cluster(around: index, in: copies, window)
        guard copies[cluster].allSatisfy(\.isGone) else { return Self.updates(on: copies[cluster]) }
        for copy in copies[cluster] { several[copy.sequence] = nil }
        groups[key]?.removeSubrange(cluster)
        groupedCount -= cluster.count
        if groups[key]?.isEmpty == true { groups[key] = nil }
        releaseSpareCapacity()
        return []
    }

    /// Notes that a damaged copy of a message has been repaired. Returns flags that say which copies are now hidden
    /// from readers. Does nothing if the message has only one copy.
    mutating func markRestored(_ sequence: UInt64, window: Duration) -> [FlagUpdate] {
        guard let key = several[sequence], let index = groups[key]?.firstIndex(where: { $0.sequence == sequence })
        else { return [] }
        groups[key]?[index].isGone = false
        let copies = groups[key, default: []]
        return Self.updates(on: copies[Self.cluster(around: index, in: copies, window)])
    }

    /// Removes a message from the index if the log has dropped it. Messages that have duplicates stay in the index.
    mutating func prune(where isRetained: (Copy) -> Bool) {
        singles = singles.compactMap { isRetained($0) ? $0 : nil }
        for (key, copies) in groups {
            let kept = copies.filter { several[$0.sequence] != nil || isRetained($0) }
            if kept.count < copies.count { groups[key] = kept.isEmpty ? nil : kept }
            groupedCount -= copies.count - kept.count
        }
        releaseSpareCapacity()
    }

    /// Renumbers the partitions. `numbers` maps old numbers to new numbers. If a partition is missing from `numbers`,
    /// the index forgets that partition's messages.
    mutating func renumber(_ numbers: [Int: Int]) {
        singles = singles.compactMap { copy in
            guard let number = numbers[copy.partition] else { return nil }
            var copy = copy
            copy.partition = number
            return copy
        }
        for (key, copies) in groups {
            var kept: [Copy] = []
            for var copy in copies {
                guard let number = numbers[copy.partition] else {
                    several[copy.sequence] = nil
                    continue
                }
                copy.partition = number
                kept.append(copy)
            }
            groups[key] = kept.isEmpty ? nil : kept
            groupedCount -= copies.count - kept.count
        }
    }

    /// Rebuilds the dictionaries if they are mostly empty, because a dictionary never shrinks by itself.
    private mutating func releaseSpareCapacity() {
        if groups.capacity > 8 * groups.count + 64 {
            groups = Dictionary(uniqueKeysWithValues: groups.map { ($0.key, $0.value) })
        }
        if several.capacity > 8 * several.count + 64 {
            several = Dictionary(uniqueKeysWithValues: several.map { ($0.key, $0.value) })
        }
    }

    /// Finds all copies of the same message as `copies[index]`, and returns the range of their indices.
    private static func cluster(around index: Int, in copies: [Copy], _ window: Duration) -> Range<Int> {
        var (low, high) = (index, index + 1)
        while low > 0, copies[low - 1].time.isWithin(window, of: copies[low].time) { low -= 1 }
        while high < copies.count, copies[high].time.isWithin(window, of: copies[high - 1].time) { high += 1 }
        return low..<high
    }

    /// Returns the flags that hide the duplicates of one message. `cluster` holds all copies of the message.
    ///
    /// History shows only the copy with the earliest time. Subscribers receive only the copy that arrived first on this
    /// node.
    private static func updates(on cluster: ArraySlice<Copy>) -> [FlagUpdate] {
        let left = cluster.filter { !$0.isGone }
        let first = left.map(\.sequence).min()
        return left.enumerated().map { index, copy in
            var flags: Entry.Flags = .hasCopies
            if index > 0 { flags.insert(.hiddenFromHistory) }
            if copy.sequence != first { flags.insert(.hiddenFromSubscribers) }
            return FlagUpdate(copy: copy, flags: flags)
        }
    }
}

extension DuplicateIndex {
    /// Encodes all copies. ``init(from:origins:)`` reads them.
    func encode(into writer: inout ByteWriter) {
        singles.encode(into: &writer)
        writer.varint(UInt64(groups.count))
        for (key, copies) in groups {
            writer.u64(key)
            writer.varint(UInt64(copies.count))
            for copy in copies {
                writer.varint(UInt64(copy.partition))
                writer.varint(copy.sequence)
                writer.varint(copy.offset)
                writer.u64(copy.time.rawValue)
                writer.u8((copy.isGone ? 1 : 0) | (several[copy.sequence] == nil ? 0 : 2))
            }
        }
    }

    /// - Parameter origins: for each partition number, the node process that wrote the partition's messages.
    init(from reader: inout ByteReader, origins: [Origin]) throws(FormatError) {
        singles = try SingleCopies(from: &reader, partitions: origins.count)
        let count = try reader.count(upTo: reader.remaining)
        for _ in 0..<count {
            let key = try reader.u64()
            var copies: [Copy] = []
            for _ in 0..<(try reader.count(upTo: reader.remaining)) {
                let partition = try reader.index(in: origins.indices)
                let (sequence, offset) = (try reader.ordinal(), try reader.ordinal())
                let time = HybridTime(rawValue: try reader.u64())
                let flags = try reader.u8()
                copies.append(
                    Copy(
                        partition: partition, sequence: sequence, offset: offset, time: time,
                        origin: origins[partition],
                        isGone: flags & 1 != 0))
                if flags & 2 != 0 { several[sequence] = key }
            }
            groups[key] = copies
            groupedCount += copies.count
        }
    }
}

/// Compressed storage for the keys of messages that have no duplicates.
private struct SingleCopies: Sendable {
    private var keys = HashList()
    /// `copies[i]` describes the message with the key `keys.all[i]`. When a message is removed, its element stays in
    /// the list and is marked as gone.
    private var copies = PackedList<Row>()
    /// The distinct writers (origins) of the copies. To save memory, each copy stores an index into this set instead of
    /// a whole `Origin`.
    private var origins = OrderedSet<Origin>()

    private struct Row: Packable {
        let columns: Columns
    }

    var allocatedCount: Int { keys.all.count }
    var byteCount: Int { keys.all.isEmpty ? 0 : keys.byteCount + copies.byteCount }

    var all: some Sequence<(key: UInt64, copy: DuplicateIndex.Copy)> {
        keys.all.indices.lazy.map { (key: keys.all[$0], copy: copy(at: $0)) }.filter { !$0.copy.isGone }
    }

    mutating func insert(_ copy: DuplicateIndex.Copy, for key: UInt64) {
        let (isNew, index) = keys.append(key)
        let row = row(for: copy)
        if isNew { copies.append(row) } else { copies[index] = row }
    }

    mutating func remove(_ key: UInt64) -> DuplicateIndex.Copy? {
        guard let index = keys.index(of: key) else { return nil }
        let copy = copy(at: index)
        guard !copy.isGone else { return nil }
        var gone = copy
        gone.isGone = true
        copies[index] = row(for: gone)
        return copy
    }

    func compactMap(_ transform: (DuplicateIndex.Copy) -> DuplicateIndex.Copy?) -> SingleCopies {
        var result = SingleCopies()
        for (key, copy) in all {
            if let kept = transform(copy) { result.insert(kept, for: key) }
        }
        return result
    }

    private mutating func row(for copy: DuplicateIndex.Copy) -> Row {
        let (time, origin) = (copy.time.rawValue, origins.append(copy.origin).index)
        return Row(columns: [
            UInt64(copy.partition), copy.sequence, copy.offset, time >> 16, time & 0xFFFF, UInt64(origin),
            copy.isGone ? 1 : 0, 0, 0, 0,
        ])
    }

    private func copy(at index: Int) -> DuplicateIndex.Copy {
        let row = copies[index].columns
        return DuplicateIndex.Copy(
            partition: Int(row[0]), sequence: row[1], offset: row[2], time: HybridTime(rawValue: row[3] << 16 | row[4]),
            origin: origins[Int(row[5])], isGone: row[6] != 0)
    }
}

extension SingleCopies {
    func encode(into writer: inout ByteWriter) {
        writer.varint(UInt64(origins.count))
        for origin in origins { writer.origin(origin) }
        keys.encode(into: &writer)
        copies.encode(into: &writer)
    }

    init(from reader: inout ByteReader, partitions: Int) throws(FormatError) {
        for _ in 0..<(try reader.count(upTo: reader.remaining)) { origins.append(try reader.origin()) }
        keys = try HashList(from: &reader)
        copies = try PackedList(from: &reader, valid: [(0, 0..<UInt64(partitions)), (5, 0..<UInt64(origins.count))])
        guard copies.count == keys.all.count else { throw .invalid("number of message ids") }
    }
}
