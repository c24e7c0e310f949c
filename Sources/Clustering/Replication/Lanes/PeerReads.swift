import DequeModule
import Model

/// The requests from a peer that this node answers by reading its log or ring buffers.
///
/// There are three kinds, and at most one read of each kind runs at a time:
///
/// - A *pull* asks for records written by another node, or by this node before a restart.
/// - A *fetch* asks for messages of a memory topic.
/// - A *repair* asks for records that the peer has lost.
package struct PeerReads {
    private var pulls = Deque<Pull>()
    private var fetch: Fetch?
    private var repair: Repair?
    /// Whether the log is still reading records for an outdated repair request. The peer has sent a newer request, so
    /// the result will be ignored.
    private var hasStaleRepairRead = false

    /// A peer's request for records that were written by another node, or by this node before it restarted.
    private struct Pull {
        let origin: Origin
        var after: [UInt64]
        var next: UInt64 = 0
        var isReading = false
    }

    /// A request for messages of a memory topic.
    private struct Fetch {
        let memoryPartition: MemoryPartition
        let after: UInt64
        var isReading = false
    }

    /// A request for records that the peer has lost.
    private struct Repair {
        let run: AbsentRange
        var next: UInt64 = 0
        var isReading = false
    }

    package init() {}

    // MARK: Requests

    /// Adds a peer's request for the records that the process `origin` wrote.
    ///
    /// The request is ignored if the peer already has an open request for the same `origin`, or if `limit` requests are
    /// waiting. The peer repeats an ignored request later.
    package mutating func pull(_ origin: Origin, after positions: [UInt64], limit: Int) {
        guard pulls.count < limit, !pulls.contains(where: { $0.origin == origin }) else { return }
        pulls.append(Pull(origin: origin, after: positions))
    }

    /// Stores the peer's request for a memory topic's messages after `offset`. Only the latest request is kept.
    package mutating func fetch(_ memoryPartition: MemoryPartition, after offset: UInt64) {
        fetch = Fetch(memoryPartition: memoryPartition, after: offset)
    }

    /// Stores the peer's request to resend records that the peer has lost. Replaces any earlier request of this kind.
    package mutating func repair(_ run: AbsentRange) {
        if repair?.isReading == true { hasStaleRepairRead = true }
        repair = Repair(run: run)
    }

    // MARK: Reads

    /// Returns the next ring buffer read needed to serve the peer's request for messages. Returns nil if there is no
    /// request, or if a read for it is already running.
    package mutating func nextFetch(byteLimit: Int) -> RingRead? {
        guard let fetch, !fetch.isReading else { return nil }
        self.fetch!.isReading = true
        return RingRead(memoryPartition: fetch.memoryPartition, after: fetch.after, byteLimit: byteLimit)
    }

    /// Returns the next log read needed to serve the peer's requests for records; nil if a read is running or nothing
    /// was requested.
    package mutating func nextPull(byteLimit: Int) -> JournalRead? {
        guard let pull = pulls.first, !pull.isReading else { return nil }
        pulls[0].isReading = true
        return JournalRead(origin: pull.origin, from: pull.next, after: pull.after, byteLimit: byteLimit)
    }

    /// The next read of the log for a repair; nil if a read is running or nothing was requested.
    package mutating func nextRepair(byteLimit: Int) -> JournalRead? {
        guard let repair, !repair.isReading, !hasStaleRepairRead else { return nil }
        self.repair!.isReading = true
        return JournalRead(repair.run, from: repair.next, byteLimit: byteLimit)
    }

    // MARK: Results

    /// Converts messages that were read from a ring buffer to items for the peer. Returns nil if the peer is no longer
    /// waiting for these messages.
    package mutating func makeItems(_ chunk: RingChunk) -> [LaneItem]? {
        guard let fetch, fetch.isReading, fetch.memoryPartition == chunk.memoryPartition else { return nil }
        self.fetch = nil
        let items: [LaneItem] = chunk.items.map { item in
            switch item {
            case .record(let record): .record(record)
            case .lost(let offsets): .lost(chunk.memoryPartition, offsets)
            }
        }
        return items + [.fetched(chunk.memoryPartition)]
    }

    /// Converts a chunk of the log to items that answer the peer's current request for records.
    ///
    /// - Parameter origin: the process that wrote the records in `chunk`.
    /// - Returns: nil if the peer has no request, or its current request is for another origin.
    package mutating func makeItems(_ chunk: JournalChunk, of origin: Origin) -> [LaneItem]? {
        guard pulls.first?.origin == origin else { return nil }
        let items = chunk.items(beyond: &pulls[0].after)
        pulls[0].next = chunk.next
        pulls[0].isReading = false
        // The answer is complete when the read reaches the end of the log or a damaged record. The peer can get the
        // damaged records from another node.
        guard chunk.isAtEnd || chunk.isHeldUp else { return items }
        pulls.removeFirst()
        return items + [.pulled(origin)]
    }

    /// The peer has asked for records that it lost. This method picks those records from a chunk of the log, and
    /// returns the items to send. Returns nil if this node is not reading the log for such a request.
    package mutating func makeRepairItems(_ chunk: JournalChunk) -> [LaneItem]? {
        if hasStaleRepairRead {
            // This chunk was read for an old request, and the peer has since sent a new request. Ignore the chunk.
            // Continuing from the chunk's end would skip records that the new request needs.
            hasStaleRepairRead = false
            return []
        }
        guard let repair, repair.isReading else { return nil }
        var items: [LaneItem] = []
        for case .record(let record) in chunk.items where repair.run.holds(record) { items.append(.record(record)) }
        self.repair!.next = chunk.next
        self.repair!.isReading = false
        // Keep reading until the end of the log. If this read stopped at newly found damage, the next read starts after
        // the damaged part.
        guard chunk.isAtEnd else { return items }
        self.repair = nil
        return items + [.repaired(repair.run)]
    }

    /// Notes that this node failed to read the records that the peer asked for. The read will be retried.
    package mutating func pullFailed(_ origin: Origin) {
        if pulls.first?.origin == origin { pulls[0].isReading = false }
    }

    /// Notes that a read for a repair has failed. The read will be retried.
    package mutating func repairFailed() {
        repair?.isReading = false
        hasStaleRepairRead = false
    }
}
