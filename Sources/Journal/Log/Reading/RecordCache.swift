import Model

/// Keeps the newest disk records in memory, so that reads near the end of the log need no disk access.
package struct RecordCache: Sendable {
    /// While the cache has more records than this, it drops the registry changes that precede its oldest message.
    ///
    /// Clients never read registry changes from the log, and peers do so only when they are far behind. The changes
    /// between messages must stay, because a scan relies on a cache without gaps.
    package static let leadingChangeLimit = 1_024

    private var records = RecordBuffer()
    /// A local sequence number. Every record in the log after this number is also in the cache.
    package private(set) var floor: UInt64
    /// Whether the node is short of memory. If so, the cache uses only an eighth of its limit.
    package var isShortOfMemory = false

    /// Creates an empty cache for the records after the local sequence number `sequence`.
    package init(after sequence: UInt64 = 0) {
        floor = sequence
    }

    package var count: Int { records.count }

    package subscript(index: Int) -> Sequenced { records[index] }

    /// Adds the newest records, except those of memory topics. Drops the oldest ones while the cache is larger than
    /// `limit` bytes, but keeps at least one. See also ``leadingChangeLimit``.
    package mutating func append(_ batch: [Sequenced], limit: Int) {
        for index in batch.indices where !batch[index].record.isOfMemory {
            records.append(batch[index].record, sequence: batch[index].sequence)
        }
        if let dropped = records.trim(to: isShortOfMemory ? limit / 8 : limit) { floor = dropped }
        while records.count > Self.leadingChangeLimit, records.startsWithRegistryChange {
            floor = records.removeFirst().sequence
        }
    }

    /// Replaces each record with the result of `duplicate`, which must be equal.
    mutating func replaceRecords(using duplicate: (Record) -> Record) { records.replaceRecords(using: duplicate) }

    /// The index of the first record whose local sequence number is at least `sequence`.
    package func firstIndex(from sequence: UInt64) -> Int { records.firstIndex(from: sequence) }

    /// The record with this local sequence number; nil if it is only on disk.
    package func record(at sequence: UInt64) -> Sequenced? {
        sequence > floor ? records.record(at: sequence) : nil
    }
}
