import DequeModule
import Model

/// Tracks the messages that this node has missed from one peer's in-memory topics. They are fetched from the peer's
/// ring buffers, one partition at a time.
struct OriginGaps {
    /// The partitions in the order in which they are fetched. The first one is currently being fetched.
    private(set) var queue = Deque<MemoryPartition>()
    /// The partitions that were taken out of `queue` because this node does not know their topics. Otherwise, each new
    /// gap would check them all again. An entry counts only while its gap is ``Gap/isPostponed``.
    private var postponed: [MemoryPartition] = []
    private(set) var gaps: [MemoryPartition: Gap] = [:]
    /// The size of the buffered out-of-order records, in bytes.
    private(set) var earlyBytes = 0
    /// When this node asked the peer for the missing messages of the first partition in `queue`; nil if it has not
    /// asked yet.
    var requestedAt: MonotonicTime?

    /// The range of messages missing from a partition. It starts after the last offset that this node has received, and
    /// ends at `highWatermark`.
    struct Gap {
        /// The last offset that is known to exist.
        var highWatermark: UInt64
        /// The records that arrived while earlier ones were still missing, sorted by offset.
        var early: [Record] = []
        /// When this node stops waiting for the missing messages; nil until it first requests them.
        var deadline: MonotonicTime?
        /// Whether the partition is in `postponed` instead of `queue`.
        var isPostponed = false
    }

    var isEmpty: Bool { gaps.isEmpty }

    /// Notes that this node lacks messages of a partition, up to `highWatermark`. At most `limit` partitions are
    /// tracked. Returns false if there is no room for this one.
    mutating func note(_ memoryPartition: MemoryPartition, through highWatermark: UInt64, limit: Int) -> Bool {
        if let known = gaps[memoryPartition]?.highWatermark {
            gaps[memoryPartition]?.highWatermark = max(known, highWatermark)
            requeue(memoryPartition)
            return true
        }
        guard gaps.count < limit else { return false }
        gaps[memoryPartition] = Gap(highWatermark: highWatermark)
        queue.append(memoryPartition)
        return true
    }

    /// Buffers an out-of-order record if there is room. If there is no room, the record is fetched again later.
    mutating func keep(_ record: Record, at offset: UInt64, of memoryPartition: MemoryPartition, limit: Int) {
        let cost = RecordTail.cost(of: record)
        guard gaps[memoryPartition] != nil, earlyBytes + cost <= limit else { return }
        if let last = gaps[memoryPartition]?.early.last?.message?.offset, last >= offset { return }
        earlyBytes += cost
        gaps[memoryPartition]?.early.append(record)
    }

    /// Removes and returns the buffered out-of-order records of a partition.
    mutating func drainEarlyRecords(of memoryPartition: MemoryPartition) -> [Record] {
        guard let records = gaps[memoryPartition]?.early, !records.isEmpty else { return [] }
        gaps[memoryPartition]?.early = []
        earlyBytes -= records.reduce(0) { $0 + RecordTail.cost(of: $1) }
        return records
    }

    /// Chooses the next partition whose missing messages should be fetched, and notes that the fetch has started.
    /// Returns the partition and the last offset that this node has in it. Returns nil if another fetch is running, or
    /// if there is nothing to fetch.
    mutating func startFetch(timeout: Duration, in turn: inout ReplicationTurn) -> (
        memoryPartition: MemoryPartition, after: UInt64
    )? {
        guard requestedAt == nil else { return nil }
        while let memoryPartition = queue.first {
            if gaps[memoryPartition]?.deadline == nil { gaps[memoryPartition]?.deadline = turn.now + timeout }
            // This node does not know the topic yet, because the record of the topic's creation has not arrived.
            guard let held = turn.ledger.highWatermark(of: memoryPartition) else {
                gaps[memoryPartition]?.isPostponed = true
                postponed.append(queue.removeFirst())
                continue
            }
            requestedAt = turn.now
            return (memoryPartition, held)
        }
        return nil
    }

    /// Queues the postponed partitions again, because their topics may have arrived.
    mutating func requeuePostponed() {
        for memoryPartition in postponed { requeue(memoryPartition) }
        postponed = []
    }

    private mutating func requeue(_ memoryPartition: MemoryPartition) {
        guard gaps[memoryPartition]?.isPostponed == true else { return }
        gaps[memoryPartition]?.isPostponed = false
        queue.append(memoryPartition)
    }

    /// Extends the deadline of a gap, because a record has arrived.
    mutating func progressed(_ memoryPartition: MemoryPartition, deadline: MonotonicTime) {
        gaps[memoryPartition]?.deadline = deadline
    }

    /// Removes gaps. This takes one pass over the queue, unless only the first gap is removed.
    mutating func remove(_ memoryPartitions: Set<MemoryPartition>) {
        guard !memoryPartitions.isEmpty else { return }
        for memoryPartition in memoryPartitions {
            _ = drainEarlyRecords(of: memoryPartition)
            gaps[memoryPartition] = nil
        }
        if let first = queue.first, memoryPartitions.contains(first) {
            requestedAt = nil
            queue.removeFirst()
            if memoryPartitions.count == 1 { return }
        }
        queue.removeAll(where: memoryPartitions.contains)
    }

    /// Moves the first partition to the end of the queue, so that the second partition is fetched next.
    mutating func rotate() {
        requestedAt = nil
        if queue.count > 1 { queue.append(queue.removeFirst()) }
    }
}
