import Model

/// The message indexes of all topics, in no particular order.
///
/// A node can have a great number of topics that never got a second message. The index of such a topic is stored as a
/// ``SingleMessage``, which takes a fraction of the memory. Callers always see a ``MessageIndex``.
package struct MessageIndexes: Sequence, Sendable {
    /// The initial, empty index of a disk topic. It is copy-on-write, so topics share its memory until they change it.
    package let empty: MessageIndex
    // Each topic is either in `singles` or in `full`, never in both.
    private var singles = CompactDictionary<TopicGeneration, SingleMessage>()
    private var full = CompactDictionary<TopicGeneration, MessageIndex>()
    /// The fields of the newest ``CompactRecord``, which the next one may share.
    private var lastCommonFields: CompactRecord.CommonFields?
    /// The topics that may have changed or moved since ``startTrackingChanges()``; nil if changes are not tracked.
    private var changed: Set<TopicGeneration>?

    package init(deduplication: MessageIndex.Deduplication) { empty = MessageIndex(deduplication: deduplication) }

    var keys: [TopicGeneration] { full.keys + singles.keys }
    /// The topics that are not stored as a ``SingleMessage``.
    var keysOfFullIndexes: [TopicGeneration] { full.keys }
    /// The number of topics that are not stored as a ``SingleMessage``.
    var fullCount: Int { full.count }

    /// Starts to record which topics change. A ``Search`` visits each unchanged topic exactly once.
    mutating func startTrackingChanges() { changed = [] }

    /// Returns the topics that may have changed since ``startTrackingChanges()``.
    mutating func stopTrackingChanges() -> Set<TopicGeneration> { changed.take() ?? [] }

    /// Call this before a topic's index changes, and when its definition changes.
    @inline(__always)
    mutating func noteChange(of key: TopicGeneration) { if changed != nil { trackChange(of: key) } }

    private mutating func trackChange(of key: TopicGeneration) {
        changed?.insert(key)
        // If the change removes the topic from a dictionary, the last topic moves into the gap.
        if !full.isEmpty { changed?.insert(full.key(at: full.count - 1)) }
        if !singles.isEmpty { changed?.insert(singles.key(at: singles.count - 1)) }
    }

    /// Appends the last offset of each partition of the next few disk topics. Returns false at the end.
    func appendHeads(
        continuing search: inout Search, in registry: Registry, to heads: inout PagedArray<Checkpoint.Head>
    ) -> Bool {
        if let positions = search.singles.next(among: singles.count) {
            for position in positions {
                let (key, single) = (singles.key(at: position), singles[valueAt: position])
                if case .onDisk(let stored) = single {
                    heads.append(
                        Checkpoint.Head(
                            topic: key.name, partition: Partition(origin: stored.origin, generation: key.generation),
                            offset: stored.entry.offset, droppedThrough: 0, time: stored.entry.time))
                } else if registry.topic(key.name)?.durability == .disk {
                    expanded(single, of: key).appendHeads(of: key, in: registry, to: &heads)
                }
            }
            return true
        }
        guard let positions = search.full.next(among: full.count) else { return false }
        for position in positions {
            full[valueAt: position].appendHeads(of: full.key(at: position), in: registry, to: &heads)
        }
        return true
    }

    /// The topics for which ``MessageIndex/needsMaintenance`` is true. It is never true for a ``SingleMessage``, so
    /// those topics are not checked.
    ///
    /// - Parameter positions: the full indexes to check (see ``position(of:)``).
    package func needingMaintenance(in positions: Range<Int>) -> [TopicGeneration] {
        positions.compactMap { full[valueAt: $0].needsMaintenance ? full.key(at: $0) : nil }
    }

    /// A position in a search of all topics. The collection may change between the steps of the search.
    struct Search: Sendable {
        fileprivate var singles = Countdown()
        fileprivate var full = Countdown()

        init() {}
    }

    /// Checks the next few topics, and returns those that may have a matching entry in one of the segments. Returns nil
    /// at the end. The search is fast, because it expands no compact index and unpacks no entries.
    func candidates(
        inSegments segments: Set<UInt32>, continuing search: inout Search, where matches: (Entry) -> Bool
    ) -> [TopicGeneration]? {
        guard let first = segments.min(), let last = segments.max() else { return nil }
        func isWanted(_ entry: Entry) -> Bool {
            (first...last).contains(entry.segment) && matches(entry) && segments.contains(entry.segment)
        }
        // The compact indexes come first, so that the search also finds one that is expanded meanwhile.
        if let positions = search.singles.next(among: singles.count) {
            return positions.compactMap { position in
                guard case .onDisk(let stored) = singles[valueAt: position], isWanted(stored.entry) else { return nil }
                return singles.key(at: position)
            }
        }
        return search.full.next(among: full.count)?.compactMap { position in
            let partitions = full[valueAt: position].partitions
            let isCandidate = partitions.contains { $0.mayHaveEntry(inSegments: first...last, where: isWanted) }
            return isCandidate ? full.key(at: position) : nil
        }
    }

    /// The topics that may have an entry in one of the segments. Checks all topics without a break.
    func candidates(inSegments segments: Set<UInt32>) -> [TopicGeneration] {
        var (search, keys) = (Search(), [TopicGeneration]())
        while let found = candidates(inSegments: segments, continuing: &search, where: { _ in true }) { keys += found }
        return keys
    }

    /// Those of the origins from which no topic retains a message. Does not expand a compact index.
    func originsWithoutMessages(among origins: Set<Origin>) -> Set<Origin> {
        var remaining = origins
        for position in 0..<full.count {
            if remaining.isEmpty { break }
            for index in full[valueAt: position].partitions where !index.isEmpty {
                remaining.remove(index.partition.origin)
            }
        }
        for position in 0..<singles.count {
            if remaining.isEmpty { break }
            remaining.remove(singles[valueAt: position].origin)
        }
        return remaining
    }

    /// The topics with messages that have a time to live and are not marked as expired yet.
    ///
    /// - Parameter positions: the full indexes to check (see ``position(of:)``).
    package func withExpiringMessages(in positions: Range<Int>) -> [TopicGeneration] {
        positions.compactMap { full[valueAt: $0].expiring > 0 ? full.key(at: $0) : nil }
    }

    /// The approximate memory used by each topic's index, in bytes. Omits topics stored as a ``SingleMessage``.
    /// Each element is computed when it is read.
    package var byteCounts: LazyMapSequence<Range<Int>, (topic: TopicName, bytes: Int)> {
        (0..<full.count).lazy.map { [full, empty] in
            (full.key(at: $0).name, full[valueAt: $0].byteCount(addedTo: empty))
        }
    }

    package func makeIterator() -> AnyIterator<(key: TopicGeneration, value: MessageIndex)> {
        var (fullOnes, singleOnes) = (full.makeIterator(), singles.makeIterator())
        return AnyIterator {
            fullOnes.next() ?? singleOnes.next().map { (key: $0.key, value: expanded($0.value, of: $0.key)) }
        }
    }

    package subscript(key: TopicGeneration) -> MessageIndex? {
        get { full[key] ?? singles[key].map { expanded($0, of: key) } }
        _modify {
            noteChange(of: key)
            if full.index(forKey: key) != nil {
                defer { shrink(key) }
                yield &full[key]
            } else {
                var index = singles[key].map { expanded($0, of: key) }
                defer {
                    let single = compacted(index)
                    singles[key] = single
                    if single == nil { full[key] = index }
                }
                yield &index
            }
        }
    }

    /// Returns where a topic's message index is stored in this collection. Pass the result to ``subscript(valueAt:)``
    /// for fast access. The result becomes invalid if you change the collection other than through that subscript.
    ///
    /// Call this only for a topic that is likely to grow. If the topic is stored as a compact ``SingleMessage``, this
    /// method expands it into a full index, which uses more memory.
    package mutating func position(of key: TopicGeneration) -> Int? {
        noteChange(of: key)
        if let position = full.index(forKey: key) { return position }
        guard let single = singles.removeValue(forKey: key) else { return nil }
        full[key] = expanded(single, of: key)
        return full.index(forKey: key)
    }

    /// Use this only just after ``position(of:)``, which records that the topic may change.
    subscript(valueAt position: Int) -> MessageIndex {
        @inline(__always) get { full[valueAt: position] }
        @inline(__always) _modify { yield &full[valueAt: position] }
    }

    package mutating func removeValue(forKey key: TopicGeneration) -> MessageIndex? {
        noteChange(of: key)
        return full.removeValue(forKey: key) ?? singles.removeValue(forKey: key).map { expanded($0, of: key) }
    }

    /// The time and payload size of a topic's message, if the topic is stored as a ``SingleMessage``. This is much
    /// faster than getting the topic's index.
    func singleMessage(of key: TopicGeneration) -> (time: HybridTime, size: Int)? { singles[key]?.timeAndSize }

    /// The topic whose ring buffer holds a message; nil if the message was dropped. Does not expand a compact index.
    func topic(holding arrival: RingUsage.Arrival) -> TopicGeneration? {
        full.key(withHash: arrival.topicHash) { $0.ring?.record(at: arrival.sequence) != nil }
            ?? singles.key(withHash: arrival.topicHash) { $0.sequenceInRing == arrival.sequence }
    }

    /// Like ``topic(holding:)``, but the message must be the oldest in the ring buffer.
    func topic(startingWith arrival: RingUsage.Arrival) -> TopicGeneration? {
        full.key(withHash: arrival.topicHash) { $0.ring?.oldest == arrival.sequence }
            ?? singles.key(withHash: arrival.topicHash) { $0.sequenceInRing == arrival.sequence }
    }

    /// Whether a topic has a ring buffer. Does not expand a compact index.
    func hasRing(_ key: TopicGeneration) -> Bool {
        if singles[key]?.sequenceInRing != nil { return true }
        return full[key]?.ring != nil
    }

    /// A position in a visit of all topics. It counts down, because a removal moves the last topic into the gap.
    struct Walk: Sendable {
        fileprivate var full = Int.max
        fileprivate var singles = Int.max

        init() {}
    }

    /// Returns the next topic; nil at the end. The collection may change between calls. A walk can then repeat a topic,
    /// or miss one that is new or has got its second message.
    func nextKey(in walk: inout Walk) -> TopicGeneration? {
        if walk.full > 0, !full.isEmpty {
            walk.full = Swift.min(walk.full, full.count) - 1
            return full.key(at: walk.full)
        }
        guard walk.singles > 0, !singles.isEmpty else { return nil }
        walk.singles = Swift.min(walk.singles, singles.count) - 1
        return singles.key(at: walk.singles)
    }

    /// Stores every index in its smallest form.
    package mutating func shrinkAll() {
        for key in full.keys { shrink(key) }
    }

    /// Stores a topic's index in its smallest form.
    mutating func shrink(_ key: TopicGeneration) {
        guard let single = compacted(full[key]) else { return }
        noteChange(of: key)
        full[key] = nil
        singles[key] = single
    }

    /// Converts `index` to the compact form. Returns nil if that would lose information.
    private mutating func compacted(_ index: MessageIndex?) -> SingleMessage? {
        guard let index else { return nil }
        if let entry = CompactEntry(index, empty: empty) { return .onDisk(entry) }
        guard let (sequenced, owner) = index.onlyMessageInRing else { return nil }
        guard let compact = CompactRecord(sequenced, owner: owner, sharing: lastCommonFields) else {
            return .wholeInMemory(sequenced.record, sequence: sequenced.sequence, owner: owner)
        }
        lastCommonFields = compact.common
        return .inMemory(compact)
    }

    private func expanded(_ single: SingleMessage, of key: TopicGeneration) -> MessageIndex {
        switch single {
        case .onDisk(let stored):
            let partition = Partition(origin: stored.origin, generation: key.generation)
            return MessageIndex(only: stored.entry, in: partition, empty: empty)
        case .inMemory(let compact):
            let (sequenced, owner) = (compact.expanded(in: key), compact.common.owner)
            return MessageIndex(onlyInRing: sequenced, sequenced.record.message!, owner: owner, empty: empty)
        case .wholeInMemory(let record, let sequence, let owner):
            let sequenced = Sequenced(sequence: sequence, record: record)
            return MessageIndex(onlyInRing: sequenced, record.message!, owner: owner, empty: empty)
        }
    }
}

extension MessageIndex {
    /// Appends the last offset of each partition, if this is the index of a disk topic.
    func appendHeads(of key: TopicGeneration, in registry: Registry, to heads: inout PagedArray<Checkpoint.Head>) {
        // A ring buffer does not prove that a topic is a memory topic. A disk topic can have one too, if another node
        // created a memory topic with the same name.
        guard ring == nil || registry.topic(key.name)?.durability == .disk else { return }
        for partition in partitions {
            heads.append(
                Checkpoint.Head(
                    topic: key.name, partition: partition.partition, offset: partition.head,
                    droppedThrough: partition.droppedThrough, time: partition.lastTime))
        }
    }
}

/// A compact message index for a topic that has only ever had one message. The message has no id, no time to live and
/// no flags.
private enum SingleMessage: Sendable {
    case onDisk(CompactEntry)
    case inMemory(CompactRecord)
    /// A message of a memory topic that does not fit into a ``CompactRecord``, such as one with headers. `owner` is the
    /// ``RecordBuffer/owner`` of the topic's ring buffer.
    case wholeInMemory(Record, sequence: UInt64, owner: String)

    /// The message's local sequence number; nil if the message is on disk.
    var sequenceInRing: UInt64? {
        switch self {
        case .onDisk: nil
        case .inMemory(let compact): compact.sequence
        case .wholeInMemory(_, let sequence, _): sequence
        }
    }

    var origin: Origin {
        switch self {
        case .onDisk(let stored): stored.origin
        case .inMemory(let compact): compact.common.origin
        case .wholeInMemory(let record, _, _): record.origin
        }
    }

    var timeAndSize: (time: HybridTime, size: Int) {
        switch self {
        case .onDisk(let stored): (stored.entry.time, Int(stored.entry.payloadSize))
        case .inMemory(let compact): (compact.time, compact.payload.count)
        case .wholeInMemory(let record, _, _): (record.time, record.message!.size)
        }
    }
}

/// The ``Entry`` and the origin of a disk topic's first message.
private struct CompactEntry: Sendable {
    let origin: Origin
    private let sequence: UInt64
    private let time: HybridTime
    private let segment: UInt32
    private let position: UInt32
    private let payloadSize: UInt32
    /// The size of the frame without the payload.
    private let overhead: UInt16

    /// Creates the compact form of an index with one message. Returns nil if that form would lose information.
    init?(_ index: MessageIndex, empty: MessageIndex) {
        guard let (entry, partition) = index.onlyMessage(addedTo: empty),
            entry.offset == 1, entry.expiry == .max, entry.flags.isEmpty,
            let overhead = UInt16(exactly: Int64(entry.size) - Int64(entry.payloadSize))
        else { return nil }
        origin = partition.origin
        sequence = entry.sequence
        time = entry.time
        segment = entry.segment
        position = entry.position
        payloadSize = entry.payloadSize
        self.overhead = overhead
    }

    var entry: Entry {
        Entry(
            sequence: sequence, time: time, offset: 1, expiry: .max, segment: segment, position: position,
            size: payloadSize + UInt32(overhead), payloadSize: payloadSize, flags: [])
    }
}
