import Model

/// Tracks the messages that this node has missed from one peer's in-memory topics. They are fetched from the peer's
/// ring buffers, one partition at a time.
struct OriginGaps {
    /// The partitions in the order in which they are fetched. The first one is currently being fetched.
    ///
    /// A partition is *postponed* (taken out of the queue) if this node does not know its topic. Otherwise, each new
    /// gap would check all such partitions again.
    private var queue = NumberedList<MemoryPartition>()
    /// The partitions of all gaps, in the order in which they are checked.
    private var checks = NumberedList<MemoryPartition>()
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
        /// The partition's number in `checks`.
        let checkNumber: UInt64
        /// The partition's number in `queue`; nil while it is postponed.
        var queueNumber: UInt64?
    }

    var isEmpty: Bool { gaps.isEmpty }

    /// Whether a round of checks has started and is not finished.
    var isChecking: Bool { checks.isInRound }

    /// Returns the next partitions to check. Starts a new round if the last one is finished.
    mutating func nextToCheck(_ limit: Int) -> [MemoryPartition] { checks.nextInRound(limit) }

    /// Notes that this node lacks messages of a partition, up to `highWatermark`. At most `limit` partitions are
    /// tracked. Returns false if there is no room for this one.
    mutating func note(_ memoryPartition: MemoryPartition, through highWatermark: UInt64, limit: Int) -> Bool {
        if let known = gaps[memoryPartition]?.highWatermark {
            gaps[memoryPartition]?.highWatermark = max(known, highWatermark)
            enqueue(memoryPartition)
            return true
        }
        guard gaps.count < limit else { return false }
        gaps[memoryPartition] = Gap(highWatermark: highWatermark, checkNumber: checks.append(memoryPartition))
        enqueue(memoryPartition)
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
    /// Returns the partition and the last offset that this node has in it. Returns nil if another fetch is running, if
    /// there is nothing to fetch, or if the first `limit` partitions had to be postponed.
    mutating func startFetch(timeout: Duration, limit: Int, in turn: inout ReplicationTurn) -> (
        memoryPartition: MemoryPartition, after: UInt64
    )? {
        guard requestedAt == nil else { return nil }
        for _ in 0..<limit {
            guard let memoryPartition = queue.first?.element else { break }
            if gaps[memoryPartition]?.deadline == nil { gaps[memoryPartition]?.deadline = turn.now + timeout }
            // This node does not know the topic yet, because the record of the topic's creation has not arrived.
            guard let held = turn.ledger.highWatermark(of: memoryPartition) else {
                dequeue(memoryPartition)
                continue
            }
            requestedAt = turn.now
            return (memoryPartition, held)
        }
        return nil
    }

    /// Adds the partition of a gap to the end of the queue, unless it is already queued.
    mutating func enqueue(_ memoryPartition: MemoryPartition) {
        guard gaps[memoryPartition]?.queueNumber == nil else { return }
        gaps[memoryPartition]?.queueNumber = queue.append(memoryPartition)
    }

    private mutating func dequeue(_ memoryPartition: MemoryPartition) {
        guard let number = gaps[memoryPartition]?.queueNumber else { return }
        if number == queue.first?.number { requestedAt = nil }
        queue.remove(number)
        gaps[memoryPartition]?.queueNumber = nil
    }

    /// Extends the deadline of a gap, because a record has arrived.
    mutating func progressed(_ memoryPartition: MemoryPartition, deadline: MonotonicTime) {
        gaps[memoryPartition]?.deadline = deadline
    }

    /// Removes a gap. If it is being fetched, the next fetch can start.
    mutating func remove(_ memoryPartition: MemoryPartition) {
        _ = drainEarlyRecords(of: memoryPartition)
        dequeue(memoryPartition)
        if let gap = gaps.removeValue(forKey: memoryPartition) { checks.remove(gap.checkNumber) }
    }

    /// Moves the first partition to the end of the queue, so that the second partition is fetched next.
    mutating func rotate() {
        requestedAt = nil
        guard let first = queue.first?.element else { return }
        dequeue(first)
        enqueue(first)
    }
}
