import DequeModule
import Model

/// Records ordered by local sequence number. The oldest can be removed from the front.
struct RecordBuffer: Sendable {
    /// The approximate memory used by one record, in bytes, not counting its payload.
    static let overhead = 256

    /// A record and its sequence number, which take less memory than a whole `Sequenced`. This is a struct because the
    /// Swift runtime uses slow, generic code to destroy tuples.
    private struct Element {
        let sequence: UInt64
        let record: Record
    }

    private var storage = Deque<Element>()
    private var peak = PeakCount()
    private(set) var bytes = 0
    /// The user who owns the topic, if this is the ring buffer of a memory topic. ``RingUsage`` charges the buffer's
    /// memory to this user.
    let owner: String

    init(owner: String = "") { self.owner = owner }

    var count: Int { storage.count }
    var oldest: UInt64? { storage.first?.sequence }
    /// Whether the oldest record is a change to the registry, and not a message.
    var startsWithRegistryChange: Bool { !storage.isEmpty && storage[0].record.slot == .system }

    subscript(index: Int) -> Sequenced {
        Sequenced(sequence: storage[index].sequence, record: storage[index].record)
    }

    static func cost(of record: Record) -> Int { overhead + record.payloadCount }

    mutating func append(_ record: Record, sequence: UInt64) {
        let record = record.withoutFormerRow
        bytes += Self.cost(of: record)
        storage.append(Element(sequence: sequence, record: record))
    }

    /// Removes the oldest records while the buffer is larger than `limit` bytes, but keeps at least one. Returns the
    /// sequence number of the last removed record; nil if there is none.
    mutating func trim(to limit: Int) -> UInt64? {
        var excess = 0
        while bytes > limit, excess < storage.count - 1 {
            bytes -= Self.cost(of: storage[excess].record)
            excess += 1
        }
        guard excess > 0 else { return nil }
        let last = storage[excess - 1].sequence
        peak.removeFirst(excess, from: &storage, keeping: 4)
        return last
    }

    /// Removes the oldest record. Returns its sequence number and the number of bytes freed.
    mutating func removeFirst() -> (sequence: UInt64, cost: Int) {
        let oldest = storage.removeFirst()
        peak.shrinkIfSparse(&storage, keeping: 4)
        let cost = Self.cost(of: oldest.record)
        bytes -= cost
        return (oldest.sequence, cost)
    }

    /// Replaces each record with the result of `duplicate`, which must be equal.
    mutating func replaceRecords(using duplicate: (Record) -> Record) {
        for index in storage.indices {
            let old = storage[index]
            storage[index] = Element(sequence: old.sequence, record: duplicate(old.record))
        }
    }

    /// The index of the first record whose local sequence number is at least `sequence`.
    func firstIndex(from sequence: UInt64) -> Int {
        var low = 0
        var high = count
        while low < high {
            let middle = (low + high) / 2
            if storage[middle].sequence >= sequence { high = middle } else { low = middle + 1 }
        }
        return low
    }

    func record(at sequence: UInt64) -> Sequenced? {
        let index = firstIndex(from: sequence)
        return index < count && storage[index].sequence == sequence ? self[index] : nil
    }
}
