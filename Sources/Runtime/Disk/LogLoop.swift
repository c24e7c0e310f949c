import Journal
import Model

/// The event loop of the log thread.
struct LogLoop: ~Copyable {
    var log: Log
    let settings: LogThread.Settings
    let clocks: @Sendable () -> Now
    let observer: any LogObserver
    /// Records that have a sequence number but are not written to the log yet.
    private var pending: [Sequenced] = []
    private var reads: ReadQueue
    private var indexBudget: IndexBudget?
    private var diskWatch: DiskWatch?
    private var surveys: [(read: SurveyRead, reply: @Sendable (SurveyPage?) -> Void)] = []
    /// Whether `answerSurveys` ran out of time, perhaps before it had tried all queued lookups.
    private var hasPostponedSurveys = false
    private var statistics = StatisticsQueue()
    /// The running pass of a defragmentation, and at most one that waits.
    private var defragmentations: [DefragmentationPass] = []
    /// Whether the log is dropping the history of memory topics, to free memory.
    private var isShrinkingHistory = false
    var scrubAt: MonotonicTime
    var passStartedAt: MonotonicTime
    private var notifiedDurable: UInt64
    /// The local sequence number of the newest written record whose publisher waits for a disk sync.
    private var awaitedThrough: UInt64 = 0
    private var isStalled = false
    private var stallCause = StorageError.full
    /// When the current sync started; nil if none is running.
    private var syncStartedAt: MonotonicTime?
    private var isSlow = false
    var hasFailed = false
    private var isClosing = false
    private var isCompacting = false
    /// The result of the running compaction, while the log removes the index entries of its segments.
    private var compactionOutcome: CompactionOutcome?
    private var retryAt = MonotonicTime.zero
    /// The deadline for syncing what has been written.
    private var syncAt = MonotonicTime.distantFuture
    private var compactAt: MonotonicTime
    /// The unfinished sweep for the next compaction, and when it last made way for other work.
    private var pausedSweep: (sweep: RetentionSweep, since: MonotonicTime)?
    /// The earliest time for the next checkpoint between two regular compactions. Checkpoints are costly, and any
    /// topic's owner can make the log owe one.
    private var earlyCheckpointAt = MonotonicTime.zero
    private var isPreparingCheckpoint = false
    /// The log's last local sequence number when the latest sweep began.
    private var compactedThrough: UInt64
    /// When to write the next batch of background records, which are records that no publisher is waiting for. The
    /// value is `.distantFuture` once such records have stopped arriving.
    private var nextWriteAt = MonotonicTime.distantFuture

    /// The maximum time that the log thread sleeps. This bounds the delay of commands that are queued without waking
    /// the thread. See ``LogThread/enqueue(_:bytes:)``.
    static let idleInterval = Duration.milliseconds(250)
    /// Approximate limit of one append, in bytes.
    private static let batchLimit = 1 << 20
    /// The approximate size of a record without its payload, in bytes.
    private static let recordOverhead = 128
    /// How long one iteration of the loop may spend answering reads. ``SurveyRead`` requests, which ask where messages
    /// are on disk, have a separate time limit of the same length.
    private static let readTimeLimit = Duration.milliseconds(2)
    /// How long a ``RetentionSweep`` runs between reads and writes.
    private static let sweepTurn = (shortest: Duration.milliseconds(2), longest: Duration.milliseconds(100))

    init(
        log: Log, reads: ReadQueue, settings: LogThread.Settings, clocks: @escaping @Sendable () -> Now,
        observer: any LogObserver
    ) {
        self.log = log
        self.reads = reads
        self.settings = settings
        self.clocks = clocks
        self.observer = observer
        indexBudget = settings.indexBytes.map { IndexBudget(limit: $0) }
        diskWatch = settings.headroomPercent.map { DiskWatch(headroomPercent: $0) }
        notifiedDurable = log.durableThrough
        compactedThrough = log.appendedThrough
        let now = clocks().monotonic
        compactAt = now + settings.compactionInterval
        passStartedAt = now
        scrubAt = settings.scrubRate > 0 ? now + settings.scrubDelay : .distantFuture
    }

    static func cost(of batch: [Sequenced]) -> Int { batch.indices.reduce(0) { $0 + cost(of: batch[$1].record) } }

    private static func cost(of record: Record) -> Int { recordOverhead + record.payloadCount }

    mutating func run(
        _ mailbox: DiskMailbox<LogCommand>, _ syncs: DiskMailbox<SyncTicket?>,
        _ compactions: DiskMailbox<CompactionTicket?>, written: (Int) -> Void, parkedChanged: (Bool) -> Void
    ) {
        var hadParked = false
        if log.isShortOfSpace { stall(.full) }
        while !isClosing {
            log.setShortOfMemory(observer.isShortOfMemory)
            isShrinkingHistory = observer.isFarAboveMemoryLimit && log.shrinkHistory()
            ProcessHeap.setThreadCache(isOff: observer.isShortOfMemory)
            checkIndex(mayHaveShrunk: false)
            let now = clocks().monotonic
            checkDiskSpace(at: now)
            let next = nextWakeup(after: now)
            for command in mailbox.drain(until: next, wakingAbove: wakeThreshold(until: next, from: now)) {
                execute(command, written)
            }
            write(written)
            // Publishers are waiting for syncs, so syncs come before reads. Start the next sync, and report the ones
            // that have finished.
            startSyncIfDue(syncs)
            notifyDurable()
            checkSyncDuration()
            reads.failCancelled(at: now)
            answerReads { mailbox.hasUrgentElement }
            if reads.hasParked != hadParked {
                hadParked.toggle()
                parkedChanged(hadParked)
            }
            answerSurveys()
            answerStatistics()
            log.continueRemovals()
            completeCompactionIfReady()
            continueDefragmentation()
            if clocks().monotonic >= scrubAt, let ticket = nextScrubTicket() { reads.start(.scrub(ticket)) }
            if log.hasSuspects { examine() }
            // A deferred sync may have become due during the reads. Start it now, because `nextWakeup` sets no timer
            // for an overdue sync.
            startSyncIfDue(syncs)
            if !hasFailed, !log.hasPendingRemovals, let sweep = sweepBeforeCompaction() {
                if let ticket = compact(finishing: sweep) {
                    isCompacting = true
                    compactions.put(ticket)
                }
                checkIndex(mayHaveShrunk: true)
                writeRepairs()
            }
            if let ticket = beginEarlyCheckpoint() {
                earlyCheckpointAt = clocks().monotonic + settings.compactionInterval
                isCompacting = true
                compactions.put(ticket)
            }
            if !log.isShortOfSpace { reportRecovery() } else if !isStalled { stall(.full) }
        }
        completeCompactionIfReady()
        while isCompacting || reads.hasInFlight {
            for command in mailbox.drain(until: .distantFuture) { execute(command, written) }
        }
        write(written)
        syncs.put(nil)
        compactions.put(nil)
        shutDown()
    }

    private mutating func continueDefragmentation() {
        guard !isShrinkingHistory, var pass = defragmentations.first else { return }
        let hasMore: Bool = RecordCopier.withCopying { log.defragment(&pass, using: $0) }
        if hasMore { defragmentations[0] = pass } else { defragmentations.removeFirst() }
    }

    private mutating func checkIndex(mayHaveShrunk: Bool) {
        let isShort = observer.isAnyNodeShortOfMemory
        indexBudget?.setShortOfMemory(isShort)
        let before = indexBudget?.reserve
        let shortage = indexBudget?.update(from: log, mayHaveShrunk: mayHaveShrunk)
        let reserve = indexBudget?.reserve
        // Blocked owners depend on the reserve. So it arrives before a shortage begins, and stays until the end.
        if reserve != nil, reserve != before { observer.notify(.indexReserve(reserve)) }
        if let shortage { observer.notify(.indexShortage(shortage)) }
        if reserve == nil, before != nil { observer.notify(.indexReserve(nil)) }
    }

    private mutating func checkDiskSpace(at now: MonotonicTime) {
        guard let notice = diskWatch?.check(log, at: now) else { return }
        log.isLowOnSpace = diskWatch?.isLow == true
        observer.notify(notice)
    }

    private mutating func startSyncIfDue(_ syncs: DiskMailbox<SyncTicket?>) {
        guard let ticket = nextSync(at: clocks().monotonic) else { return }
        syncStartedAt = clocks().monotonic
        syncs.put(ticket)
    }

    /// Returns the time at which the thread must wake up even if no command arrives.
    private mutating func nextWakeup(after now: MonotonicTime) -> MonotonicTime {
        guard !reads.hasReady, !hasPostponedSurveys, defragmentations.isEmpty, indexBudget?.isMeasuring != true else {
            return now
        }
        if pausedSweep != nil || compactionOutcome != nil || log.hasPendingRemovals { return now }
        if isPreparingCheckpoint || isShrinkingHistory || !statistics.isEmpty { return now }
        var next = min(compactAt, now + Self.idleInterval, scrubAt)
        if nextWriteAt > now { next = min(next, nextWriteAt) } else { nextWriteAt = .distantFuture }
        if isStalled, !pending.isEmpty { next = min(next, retryAt) }
        if let syncStartedAt, !isSlow, !hasFailed { next = min(next, syncStartedAt + settings.slowSyncLimit) }
        // An overdue sync needs no timer. It is waiting for the running sync to end, and that event wakes the thread.
        return syncAt > now ? min(next, syncAt) : next
    }

    /// Decides which commands wake the log thread from its next sleep. A command wakes the thread only if it is more
    /// urgent than the returned value.
    ///
    /// The value is higher if the thread will wake up within `writeDelay` anyway. In that case:
    ///
    /// - A new record wakes the thread only if the publisher is waiting for the record to be synced.
    /// - A completed sync wakes the thread only if a publisher is waiting for that sync, or if another sync is due.
    private func wakeThreshold(until next: MonotonicTime, from now: MonotonicTime) -> DiskMailbox<LogCommand>.Urgency {
        guard next <= now + settings.writeDelay else { return .sometime }
        return syncAt <= now || awaitedThrough > notifiedDurable ? .soon : .sooner
    }

    private mutating func nextSync(at now: MonotonicTime) -> SyncTicket? {
        guard now >= syncAt || isClosing else { return nil }
        let ticket = log.nextSync()
        if ticket != nil || log.durableThrough == log.appendedThrough { syncAt = .distantFuture }
        return ticket
    }

    /// Schedules the sync of written records: immediately if somebody waits for the sync, otherwise within `syncDelay`.
    private mutating func scheduleSync(of batch: [Sequenced]) {
        guard batch.contains(where: { !$0.record.isOfMemory }) else { return }
        if let last = batch.last(where: { !$0.isSyncDeferred && !$0.record.isOfMemory }) {
            awaitedThrough = last.sequence
            syncAt = .zero
            return
        }
        let now = clocks().monotonic
        // A record must be synced within `syncDelay` of its arrival. The records in `batch` may already have spent up
        // to `writeDelay` in the queue, so subtract that time.
        let waited = nextWriteAt <= now ? settings.writeDelay : .zero
        nextWriteAt = now + settings.writeDelay
        syncAt = min(syncAt, now + max(.zero, settings.syncDelay - waited))
    }

    /// Sends the notice `slow` if a sync takes too long, and the notice `recovered` when that sync completes.
    private mutating func checkSyncDuration() {
        guard !hasFailed else { return }
        if let syncStartedAt {
            guard !isSlow, clocks().monotonic - syncStartedAt >= settings.slowSyncLimit else { return }
            isSlow = true
            if !isStalled { observer.notify(.slow(settings.slowSyncLimit)) }
        } else if isSlow {
            isSlow = false
            if !isStalled { observer.notify(.recovered) }
        }
    }

    private mutating func execute(_ command: LogCommand, _ written: (Int) -> Void) {
        switch command {
        case .append(let batch):
            if pending.isEmpty { pending = batch } else { pending += batch }
            if isStalled, batch.contains(where: \.record.makesRoom) { retryAt = .zero }
        case .skip(let run): log.skip(run)
        case .read(let read, let reply, let cancellation): reads.add(.topic(read, reply, cancellation))
        case .survey(let read, let reply): surveys.append((read, reply))
        // Write the pending records first, so that the reply covers everything enqueued before the request.
        case .statistics(let topics, let reply):
            write(written)
            statistics.advance(StatisticsRead(topics), in: &log, at: clocks().wall, reply: reply)
        case .scan(let scan, let reply): reads.add(.journal(scan, reply))
        case .ring(let read, let reply):
            write(written)
            reply(log.ring(read))
        case .beginBackup(let reply):
            write(written)
            do { reply(.success(try log.beginBackup())) } catch { reply(.failure(error)) }
        case .endBackup(let reply):
            do { try log.endBackup() } catch { observer.notify(.maintenanceFailed(error)) }
            reply()
        case .defragment: if defragmentations.count < 2 { defragmentations.append(DefragmentationPass()) }
        case .enableRepairs:
            // Report again that writes are stalled. The first report may have been missed, because the observer is not
            // ready for notices while the log is being opened.
            if isStalled { observer.notify(.stalled(stallCause)) }
            enableRepairs()
        case .repair(let records): log.repair(records)
        case .resolve(let run, let outcome):
            log.resolve(run, outcome)
            writeRepairs()
        case .synced(let ticket, nil):
            syncStartedAt = nil
            log.synced(ticket)
        case .synced(_, let error?):
            syncStartedAt = nil
            log.failed(error)
            fail(error)
        case .compacted(let outcome):
            compactionOutcome = outcome
            completeCompactionIfReady()
        case .diskRead(let outcome, let readClass):
            reads.diskReadEnded(readClass)
            complete(outcome)
        case .close: isClosing = true
        }
    }

    /// Writes the pending records in order, in batches of bounded size.
    private mutating func write(_ written: (Int) -> Void) {
        guard !isStalled || isClosing || clocks().monotonic >= retryAt else { return }
        if !pending.isEmpty { log.appendTime = clocks().wall }
        var start = 0
        defer { pending = Array(pending[start...]) }
        while start < pending.count {
            var (end, cost) = (start, 0)
            while end < pending.count, cost < Self.batchLimit {
                cost += Self.cost(of: pending[end].record)
                end += 1
            }
            // If the slice covers all of `pending`, `Array` reuses the storage and copies nothing.
            let batch = Array(pending[start..<end])
            do {
                if !hasFailed { try append(batch, pendingFrom: start) }
            } catch {
                if let failure = log.failure { fail(failure) } else { stall(error) }
                return
            }
            scheduleSync(of: batch)
            start = end
            written(cost)
            diskWatch?.countWrite(of: batch.reduce(0) { $1.record.isOfMemory ? $0 : $0 + Self.cost(of: $1.record) })
        }
    }

    /// Appends a batch. If the disk is full, the log may use its emergency reserve of disk space. It does so only if
    /// one of the pending records from `start` on will free space, for example by deleting a topic.
    private mutating func append(_ batch: [Sequenced], pendingFrom start: Int) throws(StorageError) {
        guard isStalled, justifiesReserve(pending[start...]) else { return try log.append(batch) }
        try log.appendWithReserve(batch)
        compactAt = .zero
    }

    /// Whether the records free enough space to be written with the disk's reserve.
    ///
    /// A deletion without a position comes from a peer, which sends one for every topic that anybody deletes. Such
    /// deletions count only if they free more space than the waiting messages of other topics take.
    private mutating func justifiesReserve(_ items: ArraySlice<Sequenced>) -> Bool {
        let now = clocks().wall
        var deleted = Set<TopicName>()
        var freedBytes: UInt64 = 0
        for item in items where item.record.makesRoom {
            guard item.record.position == 0, case .topic(.destroyed(let name, let generation)) = item.record.body else {
                return true
            }
            guard let topic = log.registry.topic(name), topic.generation <= generation, topic.durability == .disk,
                deleted.insert(name).inserted
            else { continue }
            let statistics = log.statistics(of: name, generation: topic.generation, at: now)
            freedBytes += statistics.bytes + statistics.messages * UInt64(Self.recordOverhead)
        }
        guard freedBytes > 0 else { return false }
        var waitingBytes = 0
        for item in items where !item.record.isOfMemory {
            guard let message = item.record.message, !deleted.contains(message.topic) else { continue }
            waitingBytes += Self.cost(of: item.record)
        }
        return freedBytes > UInt64(waitingBytes)
    }

    /// Clears `isStalled` and tells the observer that the log can write again. Does nothing until all pending records
    /// are written and the disk has free space.
    private mutating func reportRecovery() {
        guard isStalled, pending.isEmpty, !log.isShortOfSpace else { return }
        isStalled = false
        observer.notify(isSlow ? .slow(settings.slowSyncLimit) : .recovered)
    }

    private mutating func stall(_ error: StorageError) {
        retryAt = clocks().monotonic + settings.retryInterval
        // The disk is full, so compact soon. Compaction frees the space of any expired messages.
        if error == .full { compactAt = min(compactAt, retryAt) }
        guard !isStalled else { return }
        isStalled = true
        stallCause = error
        observer.notify(.stalled(error))
    }

    mutating func fail(_ error: StorageError) {
        guard !hasFailed else { return }
        hasFailed = true
        // The log has failed, so schedule no more compactions.
        compactAt = .distantFuture
        pausedSweep = nil
        observer.notify(.failed(error))
    }

    /// Answers the queued surveys in order, for at most ``readTimeLimit``. A *survey* asks where a topic's messages are
    /// on disk.
    private mutating func answerSurveys() {
        hasPostponedSurveys = false
        guard !surveys.isEmpty else { return }
        let now = clocks().wall
        let deadline = clocks().monotonic + Self.readTimeLimit
        var waiting: [(read: SurveyRead, reply: @Sendable (SurveyPage?) -> Void)] = []
        for (read, reply) in surveys {
            if hasPostponedSurveys {
                waiting.append((read, reply))
            } else if let page = log.survey(limitedToWritten(read), at: now) {
                reply(page)
                hasPostponedSurveys = clocks().monotonic >= deadline
            } else if log.failure != nil {
                reply(nil)
            } else {
                waiting.append((read, reply))
            }
        }
        surveys = waiting
    }

    /// Continues the queued requests for statistics, for about ``readTimeLimit``.
    private mutating func answerStatistics() {
        guard !statistics.isEmpty else { return }
        let start = clocks()
        repeat {
            statistics.advanceNext(in: &log, at: start.wall)
        } while !statistics.isEmpty && clocks().monotonic < start.monotonic + Self.readTimeLimit
    }

    /// Starts one queued read after another. Stops when an urgent command arrives, or after ``readTimeLimit``. If a
    /// read needs no disk access, it is answered at once.
    private mutating func answerReads(unless hasUrgentCommand: () -> Bool) {
        reads.retry(appended: log.appendedThrough, repaired: log.repairVersion, isStalled: isStalled || hasFailed)
        guard reads.hasReady else { return }
        let deadline = clocks().monotonic + Self.readTimeLimit
        while let read = reads.next() {
            let start = clocks().monotonic
            switch read {
            case .journal(let scan, let reply, let buffer): answer(scan, from: buffer, reply)
            case .topic(let topic, let reply, let cancellation, let pause):
                answer(topic, resuming: pause, cancellation: cancellation, reply)
            }
            let end = clocks().monotonic
            reads.charge(end - start, to: read.readClass)
            if hasUrgentCommand() || end >= deadline { return }
        }
    }

    private mutating func answer(
        _ scan: JournalRead, from buffer: ScanBuffer?, _ reply: @escaping ReadQueue.Reply<JournalChunk>
    ) {
        do {
            switch try log.scan(scan, from: buffer) {
            case .chunk(let chunk): reply(.success(chunk))
            case .needsDisk(let ticket): reads.start(.scan(ticket, scan, reply))
            case .awaitsRemoval: reads.add(.journal(scan, reply, buffer))
            }
        } catch {
            reply(.failure(error))
        }
    }

    /// Reads a page of a topic and passes it to `reply`, now or later.
    ///
    /// - Parameter isRetry: true if an earlier attempt did not find a message at its position on disk.
    private mutating func answer(
        _ read: TopicRead, isRetry: Bool = false, resuming pause: PageTicket.Pause? = nil,
        cancellation: ReadCancellation? = nil, _ reply: @escaping ReadQueue.Reply<TopicPage>
    ) {
        let possible = limitedToWritten(read)
        do {
            var page: TopicPage?
            let now = clocks().wall
            if let ticket =
                try isRetry ? log.prepareRetry(possible, at: now) : log.prepareRead(possible, at: now, resuming: pause)
            {
                if let next = ticket.pause { return reads.addPaused(.topic(read, reply, cancellation, next)) }
                if ticket.needsDisk { return reads.start(.page(ticket, read, reply)) }
                page = try ticket.perform(on: log.storage)
            }
            if let page { return reply(.success(page)) }
            reads.park(.topic(read, reply, cancellation), until: log.isAhead(possible) ? .appended : .repaired)
        } catch {
            reply(.failure(error))
        }
    }

    private mutating func complete(_ outcome: DiskRead.Outcome) {
        switch outcome {
        case .page(.success(let page?), _, let reply): reply(.success(page))
        case .page(.success(nil), let read, let reply): answer(read, isRetry: true, reply)
        case .page(.failure(let error), _, let reply): reply(.failure(error))
        case .scan(.success(let buffer), let scan, let reply):
            // New records may have arrived during the disk read. Put the scan back in the queue, so that these records
            // are written first and the scan can include them.
            reads.resume(.journal(scan, reply, buffer))
        case .scan(.failure(let error), _, let reply): reply(.failure(error))
        case .scrub(let result): completeScrub(result)
        }
    }

    /// While the disk rejects writes, limits a read to the records that are already written.
    ///
    /// Without this, the read would wait for records that cannot be written now.
    private func limitedToWritten(_ read: TopicRead) -> TopicRead {
        guard isStalled || hasFailed else { return read }
        let written = log.appendedThrough
        switch read.mode {
        case .following(let cursor, let after, let through) where after < written && written < through:
            return read.with(.following(cursor: cursor, after: after, through: written))
        case .numbered(var numbered):
            numbered.through = min(numbered.through, written)
            return read.with(.numbered(numbered))
        case .resolve(let start, let through) where written < through:
            return read.with(.resolve(start, through: written))
        case .row(let key, let through) where written < through: return read.with(.row(key, through: written))
        case .following, .resolve, .row, .history: return read
        }
    }

    private func limitedToWritten(_ read: SurveyRead) -> SurveyRead {
        var read = read
        if isStalled || hasFailed { read.through = min(read.through, log.appendedThrough) }
        return read
    }

    private mutating func notifyDurable() {
        guard log.durableThrough > notifiedDurable, !hasFailed else { return }
        notifiedDurable = log.durableThrough
        observer.notify(.durable(through: notifiedDurable))
    }

    /// Whether enough time has passed since the previous compaction, or enough data has arrived.
    private var isCompactionDue: Bool {
        clocks().monotonic >= compactAt || log.appendedThrough - compactedThrough >= settings.recordsPerCompaction
            || (diskWatch?.needsCompaction == true && !isCompacting)
    }

    private mutating func scheduleCompaction() {
        compactAt = clocks().monotonic + (log.isShortOfSpace ? settings.retryInterval : settings.compactionInterval)
    }

    /// Starts a sweep if a compaction is due, or continues the paused one. Returns the sweep when the compaction must
    /// begin.
    private mutating func sweepBeforeCompaction() -> RetentionSweep? {
        if let (sweep, since) = pausedSweep.take() {
            // If the next compaction is already due, writers are outrunning the sweep. Finish it without a break.
            if isCompactionDue {
                if !isCompacting { diskWatch?.compactionStarted() }
                return sweep
            }
            // Run for as long as the pause lasted, to get half of a busy thread's time.
            let pause: Duration = clocks().monotonic - since
            return advance(sweep, for: min(max(pause, Self.sweepTurn.shortest), Self.sweepTurn.longest))
        }
        guard isCompactionDue else { return nil }
        scheduleCompaction()
        compactedThrough = log.appendedThrough
        if !isCompacting { diskWatch?.compactionStarted() }
        return advance(RetentionSweep(), for: Self.sweepTurn.shortest)
    }

    /// Returns the sweep if it completes in the given time. Otherwise pauses it.
    private mutating func advance(_ sweep: RetentionSweep, for duration: Duration) -> RetentionSweep? {
        let start = clocks()
        var sweep = sweep
        while log.advance(&sweep, at: start.wall) {
            let now = clocks().monotonic
            guard now - start.monotonic >= duration else { continue }
            pausedSweep = (sweep, now)
            return nil
        }
        return sweep
    }

    /// Begins a compaction and schedules the next. Returns the work for the compaction thread, if there is any.
    private mutating func compact(finishing sweep: RetentionSweep) -> CompactionTicket? {
        scheduleCompaction()
        var ticket: CompactionTicket?
        let wall = clocks().wall
        runCompactionStep { log throws(StorageError) in
            let (done, next) = try log.beginCompaction(at: wall, finishing: sweep)
            ticket = next
            return done
        }
        return ticket
    }

    /// Prepares a checkpoint that the log owes. Returns nil if none is due, or if a later call must continue.
    private mutating func beginEarlyCheckpoint() -> CompactionTicket? {
        isPreparingCheckpoint = false
        guard log.owesCheckpoint, pausedSweep == nil, clocks().monotonic >= earlyCheckpointAt else { return nil }
        let deadline = clocks().monotonic + Self.sweepTurn.shortest
        while log.advanceInventory() {
            guard clocks().monotonic >= deadline else { continue }
            isPreparingCheckpoint = true
            return nil
        }
        return log.beginCheckpoint()
    }

    /// Applies the result of the compaction thread. If that takes long, a later call continues.
    private mutating func completeCompactionIfReady() {
        guard var outcome = compactionOutcome.take() else { return }
        let deadline = clocks().monotonic + Self.sweepTurn.shortest
        while !isClosing, log.advance(&outcome) {
            guard clocks().monotonic < deadline else { return compactionOutcome = outcome }
        }
        isCompacting = false
        runCompactionStep { log throws(StorageError) in try log.completeCompaction(outcome) }
        writeRepairs()
    }

    /// Runs a compaction step and reports its result.
    private mutating func runCompactionStep(_ body: (inout Log) throws(StorageError) -> CompactionSummary) {
        do {
            let done = try body(&log)
            // A compaction rewrites only one segment. At the usual pace, a busy client could outrun it.
            if log.isLowOnSpace, done.rewritten > 0 {
                compactAt = min(compactAt, clocks().monotonic + settings.retryInterval)
            }
            if done != CompactionSummary() { observer.notify(.compacted(done)) }
        } catch {
            if let failure = log.failure {
                fail(failure)
            } else if error != .full || !isStalled {
                observer.notify(.maintenanceFailed(error))
            }
        }
        notifyDurable()
    }

    private mutating func shutDown() {
        while !statistics.isEmpty { answerStatistics() }
        if !hasFailed {
            do {
                try log.close()
            } catch {
                observer.notify(.maintenanceFailed(error))
            }
        }
        notifyDurable()
        reads.failAll(.failed("the log is closed"))
        for (_, reply) in surveys { reply(nil) }
        surveys = []
    }
}

extension LogThread.Settings {
    /// A compaction starts early after this many records.
    ///
    /// The old version of an overwritten row takes about 100 bytes of memory until the next compaction. This number
    /// keeps the old versions below a quarter of ``indexBytes``, however fast clients write. They can reach
    /// half of it if writers outrun a sweep.
    fileprivate var recordsPerCompaction: UInt64 { indexBytes.map { UInt64(max($0 / 4 / 100, 10_000)) } ?? .max }
}
