import Model

/// Finds missing messages of memory topics, and fetches them from the ring buffers of the nodes that published them.
///
/// Memory topics are not written to the log, so gaps are detected by message offsets. There is a gap if an offset is
/// skipped, for example if 7 follows 5. There is also a gap if a peer announces a high watermark above the last offset
/// that this node has.
package struct MemoryGaps {
    private let settings: ReplicationSettings
    private var origins: [NodeID: OriginGaps] = [:]

    package init(_ settings: ReplicationSettings) { self.settings = settings }

    /// The nodes from which this node is missing messages, sorted.
    package var nodes: [NodeID] { origins.keys.sorted() }

    /// The nodes whose gaps are only partly checked, sorted. Call ``advance(_:run:in:)`` for them again soon.
    var partlyCheckedNodes: [NodeID] { origins.compactMap { $0.value.isChecking ? $0.key : nil }.sorted() }

    /// The size of the buffered out-of-order records from a node, in bytes.
    package func earlyBytes(of node: NodeID) -> Int { origins[node]?.earlyBytes ?? 0 }

    /// Notes that this node lacks some of a partition's messages up to `offset`, so that it can fetch them later. If
    /// there are too many gaps already, reports the messages as lost instead.
    ///
    /// - Parameters:
    ///   - record: the record that arrived too early and so revealed the gap, if any. It is buffered.
    ///   - run: the current process of the publishing node. The method does nothing unless this process wrote the
    ///     partition.
    /// - Returns: whether there is a gap to fetch.
    package mutating func note(
        _ memoryPartition: MemoryPartition, through offset: UInt64, _ record: Record? = nil, of run: Origin?,
        in turn: inout ReplicationTurn
    ) -> Bool {
        guard offset > 0, let run, memoryPartition.partition.origin == run else { return false }
        if let held = turn.ledger.highWatermark(of: memoryPartition), offset <= held { return false }
        guard !isDeleted(memoryPartition, turn.ledger) else { return false }
        guard
            origins[run.node, default: OriginGaps()].note(
                memoryPartition, through: offset, limit: settings.maximumMemoryGaps)
        else {
            turn.ledger.raise([HighWatermark(memoryPartition, offset)])
            return false
        }
        if let record { origins[run.node]?.keep(record, at: offset, of: memoryPartition, limit: settings.earlyBytes) }
        return true
    }

    /// Called when a new record of a partition has arrived. If this node is waiting for missing records of that
    /// partition, extends the deadline for them.
    package mutating func progressed(_ memoryPartition: MemoryPartition, at now: MonotonicTime) {
        origins[memoryPartition.partition.origin.node]?.progressed(
            memoryPartition, deadline: now + settings.fetchTimeout)
    }

    /// Reports messages as lost, because the ring buffer of the publishing node no longer has them.
    package func lost(
        _ memoryPartition: MemoryPartition, _ offsets: ClosedRange<UInt64>, of node: NodeID,
        in turn: inout ReplicationTurn
    ) {
        guard origins[node]?.gaps[memoryPartition] != nil, let held = turn.ledger.highWatermark(of: memoryPartition),
            offsets.lowerBound - 1 <= held
        else { return }
        turn.ledger.raise([HighWatermark(memoryPartition, offsets.upperBound)])
    }

    /// Call this method when `node` has finished sending the missing messages of a partition. Newer messages may have
    /// been buffered while the older ones were missing. If the gap is now closed, this method passes the buffered
    /// messages to the ledger.
    ///
    /// - Returns: false if no messages of this partition were known to be missing. After true, the caller can start to
    ///   fetch the next partition.
    package mutating func fetched(_ memoryPartition: MemoryPartition, from node: NodeID, in turn: inout ReplicationTurn)
        -> Bool
    {
        guard let gap = origins[node]?.gaps[memoryPartition],
            let early = origins[node]?.drainEarlyRecords(of: memoryPartition)
        else { return false }
        let held = turn.ledger.highWatermark(of: memoryPartition) ?? 0
        let following = early.drop { $0.message.map { $0.offset <= held } ?? true }
        if let first = following.first?.message?.offset, first - held == 1 {
            _ = turn.ledger.admit(Array(following))
        } else {
            for record in following {
                origins[node]?.keep(
                    record, at: record.message?.offset ?? 0, of: memoryPartition, limit: settings.earlyBytes)
            }
        }
        if let held = turn.ledger.highWatermark(of: memoryPartition), held >= gap.highWatermark {
            origins[node]?.remove(memoryPartition)
        } else {
            origins[node]?.rotate()
        }
        return true
    }

    /// Starts to fetch missing messages from `node`, unless a fetch is already running.
    ///
    /// - Returns: the partition to ask for, and the offset after which messages are missing. Nil if no fetch was
    ///   started.
    package mutating func nextFetch(from node: NodeID, in turn: inout ReplicationTurn) -> (
        memoryPartition: MemoryPartition, after: UInt64
    )? {
        origins[node]?.startFetch(timeout: settings.fetchTimeout, limit: settings.checksPerStep, in: &turn)
    }

    /// Stops waiting for the current fetch from `node`, so that a new fetch can start. Call this when the answer can no
    /// longer arrive, for example because `node` has restarted.
    package mutating func restartFetch(from node: NodeID) { origins[node]?.requestedAt = nil }

    /// Checks the next ``ReplicationSettings/checksPerStep`` gaps in the messages from the peer `node`:
    ///
    /// - Removes the gaps that are filled, and those of deleted topics.
    /// - Abandons the gaps that have timed out, or that the peer can no longer fill.
    /// - Queues the postponed gaps whose topics have arrived.
    /// - Moves on to the next gap if the current fetch takes too long. Only one gap is fetched at a time.
    ///
    /// - Parameter run: the peer's current process; nil if the peer is unreachable.
    /// - Returns: how many gaps were abandoned.
    package mutating func advance(_ node: NodeID, run: Origin?, in turn: inout ReplicationTurn) -> Int {
        var givenUp = 0
        for memoryPartition in origins[node]?.nextToCheck(settings.checksPerStep) ?? [] {
            guard let gap = origins[node]?.gaps[memoryPartition] else { continue }
            let held = turn.ledger.highWatermark(of: memoryPartition)
            if held ?? 0 >= gap.highWatermark || isDeleted(memoryPartition, turn.ledger) {
                origins[node]?.remove(memoryPartition)
            } else if memoryPartition.partition.origin != run || turn.now >= gap.deadline ?? .distantFuture {
                giveUp(gap, at: memoryPartition, in: &turn)
                origins[node]?.remove(memoryPartition)
                givenUp += 1
            } else if held != nil {
                origins[node]?.enqueue(memoryPartition)
            }
        }
        if let requestedAt = origins[node]?.requestedAt, turn.now - requestedAt >= settings.stallInterval {
            origins[node]?.rotate()
        }
        if origins[node]?.isEmpty == true { origins[node] = nil }
        return givenUp
    }

    private func isDeleted(_ memoryPartition: MemoryPartition, _ ledger: any ReplicaLedger) -> Bool {
        ledger.topicEntry(memoryPartition.topic).map { memoryPartition.partition.generation <= $0.ended } ?? false
    }

    /// Stops waiting for the missing messages, and reports them as lost. Passes the records that came after the gap to
    /// the ledger.
    private func giveUp(_ gap: OriginGaps.Gap, at memoryPartition: MemoryPartition, in turn: inout ReplicationTurn) {
        for record in gap.early {
            guard let message = record.message else { continue }
            turn.ledger.raise([HighWatermark(memoryPartition, message.offset - 1)])
            _ = turn.ledger.admit([record])
        }
        turn.ledger.raise([HighWatermark(memoryPartition, gap.highWatermark)])
    }
}
