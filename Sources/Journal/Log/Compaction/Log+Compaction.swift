import Model

// Compaction frees the disk space of dead records: those that the log no longer retains.
//
// It has two parts. First, the log finds the dead records without disk access, and lists the necessary writes and syncs
// in a `CompactionTicket`. Then another thread performs those writes and syncs while the log stays in use.

extension Log {
    /// Frees disk space. First applies all retention limits. Then deletes the segments in which no record is retained,
    /// and rewrites at most one segment that is mostly unused. All of this runs on the calling thread.
    ///
    /// Call it every few seconds, and every second while the disk is full.
    package mutating func compact(at now: WallTime) throws(StorageError) -> CompactionSummary {
        var (done, ticket) = try beginCompaction(at: now)
        if let ticket { try completeCompaction(ticket.perform(on: storage), into: &done) }
        return done
    }

    /// Starts a compaction and applies the retention limits. If files must be written, returns that work as a ticket.
    /// Perform the ticket on any thread, then pass its outcome to ``completeCompaction(_:)``.
    ///
    /// If the disk is full, this call does the whole compaction itself and returns no ticket.
    ///
    /// - Parameter sweep: the compaction first finishes this sweep without a break. To avoid that pause, complete the
    ///   sweep beforehand with ``advance(_:at:)``.
    package mutating func beginCompaction(
        at now: WallTime, finishing sweep: RetentionSweep = RetentionSweep()
    ) throws(StorageError) -> (done: CompactionSummary, ticket: CompactionTicket?) {
        if let failure { throw failure }
        var done = applyLimits(at: now, finishing: sweep)
        guard !compaction.isRunning else { return (done, nil) }
        guard reserve.isShortOfSpace else {
            compaction.copyLimit = .max
            let ticket = nextCompaction()
            if ticket != nil { compaction.start() }
            return (done, ticket)
        }
        var roomError: StorageError?
        do { try makeRoom(into: &done) } catch { roomError = error }
        try reserve.refill(in: storage)
        if let roomError { throw roomError }
        return (done, nil)
    }

    /// Performs the next step of removing index entries before a compaction is completed. Returns false if no step was
    /// left.
    package mutating func advance(_ outcome: inout CompactionOutcome) -> Bool {
        defer { outcome.lastStep = appendedThrough }
        return advance(&outcome.cleanup, limit: dropLimit(since: outcome.lastStep ?? appendedThrough))
    }

    private mutating func advance(_ cleanup: inout IndexCleanup, limit: Int) -> Bool {
        // A pending cut has counted its messages. If the cleanup removed some of them, the cut would drop too many.
        guard !hasPendingRemovals else {
            continueRemovals()
            return true
        }
        cleanup.exclude { !segments.contains($0) || isInRepair($0) }
        var budget = SkipBudget(limit: limit)
        return cleanup.advance(in: &topics, budget: &budget)
    }

    /// Completes a compaction: deletes the segments that hold no retained messages. If the compaction wrote a new file
    /// for a segment, that file replaces the old one.
    ///
    /// This first removes the index entries of these segments without a break. To avoid that pause, call
    /// ``advance(_:)`` until it returns false.
    package mutating func completeCompaction(_ outcome: CompactionOutcome) throws(StorageError) -> CompactionSummary {
        var done = CompactionSummary()
        try completeCompaction(outcome, into: &done)
        return done
    }

    private mutating func completeCompaction(
        _ outcome: CompactionOutcome, into done: inout CompactionSummary
    ) throws(StorageError) {
        compaction.markIdle()
        finishRemovals()
        let ticket = outcome.ticket
        if outcome.hasCheckpoint, let (sync, name, _) = ticket.checkpoint {
            markDurable(sync)
            try adoptCheckpoint(name, of: sync.through)
        }
        if outcome.lacksRoom || outcome.error == .full {
            reserve.markDiskFull()
            if let segment = ticket.rewriting?.segment { compaction.copyLimit = segment.rewrittenSize / 2 }
        }
        if let error = outcome.error {
            if outcome.hasSyncFailed { failed(error) }
            throw error
        }
        compaction.lengths = outcome.lengths
        var cleanup = outcome.cleanup
        try drop(finishing: &cleanup, into: &done)
        if let number = outcome.suspect { markSuspect(number) }
        guard let draft = outcome.draft else { return }
        // The draft is outdated if damage was found in the segment meanwhile.
        guard cleanup.rewritten != nil else { return try storage.remove(SegmentRewriting.draftName(of: draft.segment)) }
        try install(draft)
        done.rewritten += 1
    }

    /// Whether a crash could bring back messages that retention has dropped. The next compaction prevents this with a
    /// checkpoint. Always false on a full disk, whose reserve is needed to delete data.
    package var owesCheckpoint: Bool {
        compaction.checkpointed < compaction.required && compaction.required <= appendedThrough
            && !reserve.isShortOfSpace
    }

    /// Starts a compaction that writes an owed checkpoint; nil if none is owed, a compaction is running or removals are
    /// pending. Use the ticket like one from ``beginCompaction(at:)``.
    ///
    /// This applies no retention limits. On a node that catches up, they may have long been replaced.
    package mutating func beginCheckpoint() -> CompactionTicket? {
        guard owesCheckpoint, failure == nil, !compaction.isRunning, !hasPendingRemovals, let ticket = nextCompaction()
        else { return nil }
        compaction.start()
        return ticket
    }

    /// Performs the next step of preparing a checkpoint. Whatever writes the checkpoint performs the remaining steps
    /// without a break.
    ///
    /// - Returns: false if no step was left. There are no steps if no checkpoint is needed, a compaction is running or
    ///   the disk is full.
    package mutating func advanceInventory() -> Bool {
        if compaction.inventory == nil {
            guard !compaction.isRunning, !reserve.isShortOfSpace else { return false }
            // The disk is not full, so the copy of any segment may fit.
            compaction.copyLimit = .max
            let sparse = segmentToRewrite(among: closedSegments.filter { !isInRepair($0) })
            guard needsCheckpoint(dead: deadSegments, sparse: sparse) else { return false }
            compaction.inventory = TopicInventory(of: &topics, segment: sparse)
        }
        return compaction.inventory?.advance(in: topics, registry: registry) ?? false
    }

    private func needsCheckpoint(dead: [UInt32], sparse: UInt32?) -> Bool {
        // Before a segment can be deleted, a checkpoint must cover all its records. Write that checkpoint as soon as
        // the segment is closed, because the disk may be full by the time we want to delete the segment.
        let isUncovered = closedSegments.contains {
            !isInRepair($0) && segments[$0].lastSequence > compaction.checkpointed
        }
        return !dead.isEmpty || sparse != nil || isUncovered || owesCheckpoint
    }

    /// Collects what must be written for a compaction. Returns nil if there is nothing to do.
    private mutating func nextCompaction() -> CompactionTicket? {
        // A full disk needs the segment that fits best now.
        if reserve.isShortOfSpace { cancelInventory() }
        var rewritable = closedSegments.filter { !isInRepair($0) }
        // An inventory finds the messages of only one segment. Rewriting another would lose its messages.
        if let inventory = compaction.inventory { rewritable.removeAll { $0 != inventory.segment } }
        let (dead, sparse) = (deadSegments, segmentToRewrite(among: rewritable))
        var kept = SegmentLengths()
        for number in Set(closedSegments).subtracting(dead) {
            kept.lengths[segments[number].firstSequence] = segments[number].size
        }
        guard needsCheckpoint(dead: dead, sparse: sparse) else {
            cancelInventory()
            guard kept != compaction.lengths else { return nil }
            return CompactionTicket(
                checkpoint: nil, lengths: kept, knownLengths: compaction.lengths, dead: [], rewriting: nil)
        }
        let (heads, keys) = finishInventory(rewriting: sparse)
        let rewriting = sparse.map { number in
            SegmentRewriting(of: segments[number], live: liveSequences(in: number, of: keys), durable: durable)
        }
        return CompactionTicket(
            checkpoint: syncedCheckpoint(heads: heads), lengths: kept, knownLengths: compaction.lengths, dead: dead,
            rewriting: rewriting)
    }

    /// Chooses the segment whose rewrite frees the most space; nil if no rewrite is worthwhile.
    ///
    /// A compaction rewrites only one segment. So with any other order, a client could keep it busy with a tiny segment
    /// whose messages expire one by one, and fill the disk meanwhile. On a full disk, the copy must also fit. If none
    /// is likely to fit, this chooses the smallest.
    private func segmentToRewrite(among numbers: [UInt32]) -> UInt32? {
        let sparse = numbers.filter { isSparse(segments[$0]) }
        let fitting = sparse.filter { segments[$0].rewrittenSize <= compaction.copyLimit }
        return fitting.max { segments[$0].obsoleteBytes < segments[$1].obsoleteBytes }
            ?? sparse.min { segments[$0].rewrittenSize < segments[$1].rewrittenSize }
    }

    private func syncedCheckpoint(heads: PartitionHeads) -> (SyncTicket, String, Checkpoint) {
        // Do not use `nextSync()` here. It clears `isDirectoryDirty`, so the next regular sync would skip the
        // directory. If that sync ran before the checkpoint's sync, it would report new files as durable too early.
        let sync = syncTicket()
        return (sync, Checkpoint.name(of: sync.through), checkpoint(durable: max(durable, sync.location), heads: heads))
    }

    /// The local sequence numbers of these topics' retained messages in a segment, ascending.
    private func liveSequences(in number: UInt32, of keys: [TopicGeneration]) -> [UInt64] {
        let segment = segments[number]
        var live: [UInt64] = []
        for key in keys {
            guard let topic = topics[key] else { continue }
            for partition in topic.partitions {
                var index = partition.firstIndex { $0.sequence >= segment.firstSequence }
                while index < partition.count, partition[index].sequence <= segment.lastSequence {
                    let entry = partition[index]
                    if entry.segment == number, entry.flags.isDisjoint(with: [.expired, .damaged]) {
                        live.append(entry.sequence)
                    }
                    index += 1
                }
            }
        }
        return live.sorted()
    }

    /// Replaces a segment with its rewritten version.
    private mutating func install(_ draft: SegmentDraft) throws(StorageError) {
        let number = draft.segment.number
        try storage.rename(SegmentRewriting.draftName(of: draft.segment), to: draft.segment.name)
        syncProgress.markDirectoryDirty()
        segments[number] = draft.segment
        for location in draft.locations {
            let isLive =
                topics[location.topic]?.move(
                    location.partition, sequence: location.sequence, to: location.position, size: location.size)
            // If this message has expired or was removed during the rewrite, its bytes no longer count as live.
            if isLive != true { segments[number].liveBytes -= location.size }
        }
    }

    /// Finishes a cleanup without a break, and deletes its dead segments.
    private mutating func drop(
        finishing cleanup: inout IndexCleanup, into done: inout CompactionSummary
    ) throws(StorageError) {
        while advance(&cleanup, limit: .max) {}
        done.searchedTopics += cleanup.searchedTopics
        for number in cleanup.dead.sorted() {
            repairs.damaged[number] = nil
            repairs.suspects.remove(number)
            do { try storage.remove(segments[number].name) } catch StorageError.missing {}
            segments.remove(number)
            done.dropped += 1
        }
    }

    /// Whether the segment has damage that may still be repaired. If so, the segment must not be deleted or rewritten.
    private func isInRepair(_ number: UInt32) -> Bool {
        guard repairs.isEnabled else { return false }
        return repairs.suspects.contains(number)
            || repairs.damaged[number]?.missingRuns.contains { $0.state != .answered } ?? false
    }

    /// Whether rewriting the segment would free enough space to be worthwhile. Freeing a quarter of the segment is
    /// enough when the disk is low on space, and a tenth when it is full.
    private func isSparse(_ segment: Segment) -> Bool {
        let share = min(settings.rewriteShare, reserve.isShortOfSpace ? 0.1 : isLowOnSpace ? 0.25 : 1)
        return segment.liveBytes > 0 && Double(segment.rewrittenSize) <= Double(segment.size) * (1 - share)
    }

    /// The segments that can be deleted because they hold no retained messages. Normally these are closed segments. On
    /// a full disk, the active segment can be deleted too, because it may never grow large enough to be closed.
    private var deadSegments: [UInt32] {
        var candidates = closedSegments
        if reserve.isShortOfSpace, let active = segments.active, durable >= segments.end,
            active.size > SegmentFormat.headerSize
        {
            candidates.append(active.number)
        }
        return candidates.filter { segments[$0].liveBytes <= 0 && !isInRepair($0) }
    }
}

extension Segment {
    /// The size of the file after a rewrite, in bytes. It includes all headers. Otherwise a tiny segment would stay
    /// sparse after its rewrite.
    fileprivate var rewrittenSize: Int {
        let recordBytes = liveBytes + systemBytes
        let batchCount = recordBytes / Self.markInterval + 1
        return SegmentFormat.headerSize + batchCount * SegmentFormat.batchHeaderSize + recordBytes
    }

    /// How many bytes a rewrite frees.
    fileprivate var obsoleteBytes: Int { size - rewrittenSize }
}

// Compaction on a full disk.
extension Log {
    /// Deletes and rewrites segments to free space. This involves writing to disk. If the disk is full, the method uses
    /// the ``DiskReserve``.
    private mutating func makeRoom(into done: inout CompactionSummary) throws(StorageError) {
        try syncNow()
        try dropCovered(into: &done)
        if let active = segments.active, isSparse(active), active.size >= Segment.markInterval {
            try withReserve { log throws(StorageError) in try log.endSegment() }
        }
        guard let ticket = nextCompaction() else { return }
        var outcome = ticket.perform(on: storage)
        if outcome.error == .full || outcome.lacksRoom, try reserve.release(in: storage) {
            outcome = ticket.perform(on: storage)
        }
        try completeCompaction(outcome, into: &done)
    }

    /// Deletes each segment that has no retained messages and no records newer than the last checkpoint. This needs no
    /// new checkpoint, so it works on a full disk.
    private mutating func dropCovered(into done: inout CompactionSummary) throws(StorageError) {
        let covered = deadSegments.filter { segments[$0].lastSequence <= compaction.checkpointed }
        guard !covered.isEmpty else { return }
        if covered.contains(where: { compaction.lengths.lengths[segments[$0].firstSequence] != nil }) {
            // First delete the file that lists the segments and their lengths. If that file still listed the deleted
            // segments, the next startup would report them as lost.
            do { try storage.remove(SegmentLengths.name) } catch StorageError.missing {}
            try storage.syncDirectory()
            compaction.lengths = SegmentLengths()
        }
        var cleanup = IndexCleanup(dead: covered, rewritten: nil)
        try drop(finishing: &cleanup, into: &done)
    }
}
