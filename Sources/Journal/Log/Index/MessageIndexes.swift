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

    package init(deduplication: MessageIndex.Deduplication) { empty = MessageIndex(deduplication: deduplication) }

    var keys: [TopicGeneration] { full.keys + singles.keys }
    var values: some Sequence<MessageIndex> { lazy.map(\.value) }

    /// The topics for which ``MessageIndex/needsMaintenance`` is true. It is never true for a ``SingleMessage``, so
    /// those topics are not checked.
    package var needingMaintenance: [TopicGeneration] { full.compactMap { $0.value.needsMaintenance ? $0.key : nil } }

    /// The topics with messages that have a time to live and are not marked as expired yet.
    package var withExpiringMessages: [TopicGeneration] { full.compactMap { $0.value.expiring > 0 ? $0.key : nil } }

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
        if let position = full.index(forKey: key) { return position }
        guard let single = singles.removeValue(forKey: key) else { return nil }
        full[key] = expanded(single, of: key)
        return full.index(forKey: key)
    }

    subscript(valueAt position: Int) -> MessageIndex {
        @inline(__always) get { full[valueAt: position] }
        @inline(__always) _modify { yield &full[valueAt: position] }
    }

    package mutating func removeValue(forKey key: TopicGeneration) -> MessageIndex? {
        full.removeValue(forKey: key) ?? singles.removeValue(forKey: key).map { expanded($0, of: key) }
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
