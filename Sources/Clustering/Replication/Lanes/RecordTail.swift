import DequeModule
import Model

/// The newest records that this node has written, kept in memory for peers that are almost up to date. When they exceed
/// a size limit, the oldest ones are removed.
package struct RecordTail {
    /// The fields of a `Sequenced` that peers need. The others describe the record's effects on this node, and take a
    /// lot of memory.
    package struct Entry {
        package let sequence: UInt64
        package fileprivate(set) var record: Record
        package let isSyncDeferred: Bool
        /// The size of all earlier records, modulo 2³². A tail is much smaller, so differences are exact.
        fileprivate let bytesBefore: UInt32
    }

    private var records = Deque<Entry>()
    private var bytes = 0
    /// The `bytesBefore` of the next entry.
    private var appendedBytes: UInt32 = 0
    /// The size limit in bytes. A change takes effect with the next record.
    var limit: Int
    /// How many old records have been removed so far. This is also the index of the oldest record that is still in
    /// memory.
    package private(set) var base = 0
    /// From this local sequence number on, all records written by this node are still in memory.
    package private(set) var coveredFrom: UInt64
    /// The local sequence number of the newest record.
    package private(set) var lastSequence: UInt64
    /// For each hash bucket of topics, the position up to which a peer that connects must get the records from the log.
    /// They are no longer in memory, or retention may have removed them.
    package private(set) var positionsBefore: [UInt64]

    package init(limit: Int, coveredFrom: UInt64, positions: [UInt64]) {
        self.limit = limit
        self.coveredFrom = coveredFrom
        lastSequence = coveredFrom - 1
        positionsBefore = positions.isEmpty ? [UInt64](repeating: 0, count: Slot.count) : positions
    }

    /// The index that the next record will have.
    package var end: Int { base + records.count }

    package subscript(index: Int) -> Entry { records[index - base] }

    /// The size of the records from `index` on; nil if some of them are no longer in memory.
    func byteCount(from index: Int) -> Int? {
        guard index >= base else { return nil }
        return index < end ? Int(appendedBytes &- self[index].bytesBefore) : 0
    }

    package mutating func append(_ record: Sequenced) {
        records.append(
            Entry(
                sequence: record.sequence, record: record.record, isSyncDeferred: record.isSyncDeferred,
                bytesBefore: appendedBytes))
        lastSequence = record.sequence
        let cost = Self.cost(of: record.record)
        bytes += cost
        appendedBytes &+= UInt32(truncatingIfNeeded: cost)
        while bytes > limit, records.count > 1 { dropFirst() }
    }

    /// Replaces each record with the result of `duplicate`, which must be equal.
    mutating func replaceRecords(using duplicate: (Record) -> Record) {
        for index in records.indices { records[index].record = duplicate(records[index].record) }
    }

    /// Makes peers that connect later get a slot's records up to `position` from the log.
    mutating func requireLog(for slot: Slot, through position: UInt64) {
        positionsBefore[Int(slot.index)] = max(positionsBefore[Int(slot.index)], position)
    }

    /// The index of the first record whose local sequence number is at least `sequence`. Returns nil if some records
    /// from `sequence` onward are no longer in memory.
    package func index(from sequence: UInt64) -> Int? {
        guard sequence >= coveredFrom else { return nil }
        var low = 0
        var high = records.count
        while low < high {
            let middle = (low + high) / 2
            if records[middle].sequence < sequence { low = middle + 1 } else { high = middle }
        }
        return base + low
    }

    private mutating func dropFirst() {
        let record = records.removeFirst()
        bytes -= Self.cost(of: record.record)
        coveredFrom = record.sequence + 1
        requireLog(for: record.record.slot, through: record.record.position)
        base += 1
    }

    /// The approximate size of a record in memory, in bytes.
    package static func cost(of record: Record) -> Int { 200 + record.payloadCount }
}
