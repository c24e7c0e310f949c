import DequeModule
import Model

/// Tracks which records this node has synced to disk, and which are still pending.
package struct SyncedRecords {
    /// If more records than this have waited for a slow sync, the queue frees its memory afterwards.
    private static let keptCapacity = 4_096

    /// How far each journal has been synced to disk. A journal holds the records that one process wrote for one group
    /// of topics.
    package private(set) var vector: VersionVector
    /// The last synced local sequence number.
    package private(set) var through: UInt64
    private var unsynced = Deque<Entry>()
    private var peak = PeakCount()
    /// The approximate size of the unsynced records, in bytes.
    package private(set) var unsyncedBytes = 0
    /// Ranges of records that no longer exist, and so will never arrive. `vector` advances past such a range once the
    /// local log is synced up to the range's `sequence`.
    private var absent: [(sequence: UInt64, run: AbsentRange)] = []
    /// When the disk last made progress. Used to detect a stalled disk. Also reset when records arrive at an idle disk,
    /// so that idle time does not count as a stall.
    private var lastSync = MonotonicTime.zero

    /// A record that waits to be synced.
    private struct Entry {
        let sequence: UInt64
        let origin: Origin
        let slot: Slot
        let position: UInt64
        let bytes: Int

        init(_ item: Sequenced) {
            sequence = item.sequence
            origin = item.record.origin
            slot = item.record.slot
            position = item.record.position
            bytes = RecordTail.cost(of: item.record)
        }

        /// Whether this record comes after `other` in the same journal. If so, marking this record as synced also marks
        /// `other` as synced.
        func follows(_ other: Entry) -> Bool {
            position > other.position && slot == other.slot && origin == other.origin
        }
    }

    /// Initializes the state from the contents of the log at startup.
    package init(_ vector: VersionVector, through sequence: UInt64) {
        self.vector = vector
        through = sequence
    }

    /// Adds records that have received their local sequence numbers and now wait to be synced.
    package mutating func append(_ batch: [Sequenced], at now: MonotonicTime) {
        if unsynced.isEmpty { lastSync = now }
        for index in batch.indices {
            let entry = Entry(batch[index])
            unsynced.append(entry)
            unsyncedBytes += entry.bytes
        }
    }

    /// Advances `vector` past a range of records that no longer exist. If the log is not yet synced up to the local
    /// sequence number `sequence`, the advance waits for that sync.
    ///
    /// - Returns: true if `vector` advanced at once.
    package mutating func skip(_ run: AbsentRange, after sequence: UInt64) -> Bool {
        guard sequence <= through else {
            absent.append((sequence, run))
            return false
        }
        vector.advance(run.origin, run.slot, to: run.to)
        return true
    }

    /// Call this when the log has synced all records up to a local sequence number.
    package mutating func synced(through sequence: UInt64, at now: MonotonicTime) {
        if sequence > through { lastSync = now }
        through = max(through, sequence)
        let count = unsynced.firstIndex { $0.sequence > sequence } ?? unsynced.count
        for index in 0..<count {
            let entry = unsynced[index]
            unsyncedBytes -= entry.bytes
            if index + 1 < count, unsynced[index + 1].follows(entry) { continue }
            vector.advance(entry.origin, entry.slot, to: entry.position)
        }
        peak.removeFirst(count, from: &unsynced, keeping: Self.keptCapacity)
        let passed = absent.prefix { $0.sequence <= sequence }
        for entry in passed { vector.advance(entry.run.origin, entry.run.slot, to: entry.run.to) }
        absent.removeFirst(passed.count)
    }

    /// Whether records are pending and the disk has synced nothing for at least `time`.
    package func isStalled(for time: Duration, at now: MonotonicTime) -> Bool {
        !unsynced.isEmpty && now - lastSync >= time
    }
}
