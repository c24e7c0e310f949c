import Model

extension Log {
    /// Whether `read` must wait, because it needs records that have not been appended to the log yet.
    package func isAhead(_ read: TopicRead) -> Bool {
        switch read.mode {
        case .following(_, _, let through), .resolve(_, let through), .row(_, let through): appendedThrough < through
        case .numbered(let numbered): appendedThrough < numbered.through
        case .history: false
        }
    }

    /// Reads a topic's retained messages. Returns nil if the read must wait for records to be appended (see
    /// ``isAhead(_:)``) or for damaged messages to be repaired.
    package mutating func read(_ read: TopicRead, at now: WallTime) throws(StorageError) -> TopicPage? {
        var next = try prepareRetry(read, at: now)
        while let pause = next?.pause { next = try prepareRead(read, at: now, resuming: pause) }
        return try next?.perform(on: storage)
    }

    /// Like ``read(_:at:)``, but does not read from the disk. Instead, it returns a ticket that describes the disk
    /// reads, and the caller performs them. A long read takes several calls: see ``PageTicket/pause``.
    package mutating func prepareRead(
        _ read: TopicRead, at now: WallTime, resuming pause: PageTicket.Pause? = nil
    ) throws(StorageError) -> PageTicket? {
        let pause = pause ?? PageTicket.Pause(appendedThrough: appendedThrough, defersDiskReads: true)
        return try ticket(for: read, at: now, resuming: pause)
    }

    /// Starts a read whose ticket has failed. Its steps read from the disk themselves, so that no message can move
    /// meanwhile. If a message is not found, it is damaged.
    package mutating func prepareRetry(_ read: TopicRead, at now: WallTime) throws(StorageError) -> PageTicket? {
        let start = PageTicket.Pause(appendedThrough: appendedThrough, defersDiskReads: false)
        return try ticket(for: read, at: now, resuming: start)
    }

    private mutating func ticket(
        for read: TopicRead, at now: WallTime, resuming pause: PageTicket.Pause
    ) throws(StorageError) -> PageTicket? {
        let key = TopicGeneration(name: read.topic, generation: read.generation)
        guard !isAhead(read) else { return nil }
        var pause = pause
        // If the index has changed, the rest of the page may not fit what the read has collected.
        let resumed = pause.progress.flatMap { isOutdated($0, of: key) ? nil : $0 }
        var drops = SkipBudget(limit: dropLimit(since: pause.appendedThrough))
        // A read that has begun its page skips the retention, which would change the index under it.
        guard resumed != nil || enforceRetention(on: key, at: now, budget: &drops) else {
            return pausedTicket(pause, skipCount: drops.used)
        }
        // Work on a copy of the topic's index. If the read finds damaged messages, they are marked in the copy, and the
        // copy replaces the original.
        var topic = topics[key] ?? topics.empty
        // A repair can add messages among the entries that the read has skipped.
        if resumed == nil, pause.restoreCount != topic.restoreCount {
            (pause.progress, pause.skipped, pause.restoreCount) = (nil, SkippedEntries(), topic.restoreCount)
        }
        var progress = resumed ?? ReadProgress(now: now, reached: appendedThrough, limits: PageLimits(read))
        if resumed == nil, let search = pause.progress?.search, search.isCostly { progress.search = search }
        let reader = RecordReader(
            log: self, ring: topic.ring, defersDiskReads: pause.defersDiskReads, items: progress.items)
        var step = ReadStep(reader: reader, skipper: skipper(after: pause, isResumed: resumed != nil))
        let page = try advance(read, in: topic, progress: &progress, step: &step)
        if page == nil, resumed == nil {
            progress.end = topic.cursor(before: topic.partitions.map(\.count))
            progress.version = IndexVersion(of: topic, through: progress.reached)
        }
        let damaged = step.damaged
        if !damaged.isEmpty {
            for (partition, sequence) in damaged {
                guard let entry = topic.markDamaged(partition: partition, sequence: sequence) else { continue }
                subtractLiveBytes(entry)
                if entry.segment > 0 { markSuspect(entry.segment) }
            }
            topics[key] = topic
        }
        guard let page else {
            progress.items = step.reader.items
            (pause.progress, pause.skipped) = (progress, step.skipper.skipped)
            return pausedTicket(pause, skipCount: step.skipper.budget.used)
        }
        let ticket = PageTicket(page: page, items: step.reader.items, skipCount: step.skipper.budget.used)
        if read.waitsForRepairs, repairs.isPending, isLacking(ticket, of: read) { return nil }
        return ticket
    }

    private func skipper(after pause: PageTicket.Pause, isResumed: Bool) -> EntrySkipper {
        guard !isResumed, let earlier = pause.progress else {
            return EntrySkipper(budget: SkipBudget(limit: settings.skipLimit), skipped: pause.skipped, isRestart: false)
        }
        // To get further than the last attempt, the step must also afford the new entries and a repeated search.
        let repeated = earlier.search.map { $0.isCostly ? 0 : $0.passed } ?? 0
        let limit = dropLimit(since: pause.appendedThrough).addingWithSaturation(repeated)
        return EntrySkipper(budget: SkipBudget(limit: limit), skipped: pause.skipped, isRestart: true)
    }

    private func pausedTicket(_ pause: PageTicket.Pause, skipCount: Int) -> PageTicket {
        var pause = pause
        pause.appendedThrough = appendedThrough
        return PageTicket(page: TopicPage(), items: [], skipCount: skipCount, pause: pause)
    }

    private func isOutdated(_ progress: ReadProgress, of key: TopicGeneration) -> Bool {
        progress.version != IndexVersion(of: topics[key] ?? topics.empty, through: progress.reached)
    }

    /// Performs one step of a read. Returns the page without its messages, or nil if the read must pause.
    private func advance(
        _ read: TopicRead, in topic: MessageIndex, progress: inout ReadProgress, step: inout ReadStep
    ) throws(StorageError) -> TopicPage? {
        switch read.mode {
        case .following(let cursor, let after, _):
            var reader = SubscriberReader(
                topic: topic, cursor: cursor, after: after, now: progress.now, limits: progress.limits,
                isForGroup: read.isForGroup, only: read.partition, numbers: numbers(for: read, in: topic))
            var page = try reader.page(with: &step.reader, skipper: &step.skipper, damaged: &step.damaged)
            if !page.more { page.reached = max(appendedThrough, after) }
            return page
        case .history(let since, let until, let before):
            if let since, progress.page == nil {
                guard let start = resolve(since, in: topic, read, &progress, &step.skipper) else { return nil }
                progress.page = start
            }
            var reader = HistoryReader(
                topic: topic, start: progress.page?.cursor, until: until, before: before, through: progress.end,
                viewer: read.viewer, now: progress.now, limits: progress.limits)
            if let position = progress.history { reader.resume(at: position) }
            guard var page = try reader.page(with: &step.reader, skipper: &step.skipper, damaged: &step.damaged) else {
                (progress.history, progress.limits) = (reader.position, reader.limits)
                return nil
            }
            page.reached = progress.reached
            return page
        case .numbered(let numbered): return try advance(numbered, read, in: topic, progress: &progress, step: &step)
        case .resolve(let start, _):
            guard var page = resolve(start, in: topic, read, &progress, &step.skipper) else { return nil }
            page.forgotten = forgottenPartitions(in: start, generation: read.generation, of: topic)
            page.reached = progress.reached
            return page
        case .row(let key, _):
            let page = TopicPage(reached: appendedThrough)
            guard let row = topic.row(key) else { return page }
            // Never load a hidden row. The wait for the disk would tell the viewer that the key exists.
            if let viewer = read.viewer, topic.rows.isHidden(row.entry.sequence, from: viewer) { return page }
            if try !step.reader.add(row.entry) { step.damaged.append((row.partition, row.entry.sequence)) }
            return page
        }
    }

    private func advance(
        _ numbered: NumberedRead, _ read: TopicRead, in topic: MessageIndex, progress: inout ReadProgress,
        step: inout ReadStep
    ) throws(StorageError) -> TopicPage? {
        let numbers = numbers(for: read, in: topic)
        if progress.page == nil {
            guard let (first, count) = start(of: numbered, read, in: topic, progress: &progress, skipper: &step.skipper)
            else { return nil }
            guard count > 0 else { return first }
            (progress.page, progress.limits) = (first, PageLimits(read, exactly: count))
        }
        var page = progress.page ?? TopicPage()
        var reader = SubscriberReader(
            topic: topic, cursor: page.cursor, after: 0, now: progress.now, limits: progress.limits, numbers: numbers,
            through: progress.reached)
        let part = try reader.page(with: &step.reader, skipper: &step.skipper, damaged: &step.damaged)
        (page.cursor, page.more) = (part.cursor, part.more)
        page.reached = progress.reached
        page.gaps += part.gaps
        page.numbers.merge(part.numbers) { $1 }
        page.number = numbers?.number(at: page.reached)
        (progress.page, progress.limits) = (page, reader.limits)
        return reader.isOutOfBudget ? nil : page
    }

    private func resolve(
        _ start: ReadStart, in topic: MessageIndex, _ read: TopicRead, _ progress: inout ReadProgress,
        _ skipper: inout EntrySkipper
    ) -> TopicPage? {
        let isTable = registry.topic(read.topic)?.kind == .table
        let resolver = StartResolver(
            topic: topic, now: progress.now, generation: read.generation, isTable: isTable, reached: progress.reached)
        return resolver.resolve(start: start, search: &progress.search, skipper: &skipper)
    }

    /// Whether messages may be missing from the page because they are damaged and still waiting for repair.
    private func isLacking(_ ticket: PageTicket, of read: TopicRead) -> Bool {
        if case .row = read.mode { return ticket.items.isEmpty }
        return ticket.page.gaps.contains { $0.reason == .lost }
    }

    private func forgottenPartitions(in start: ReadStart, generation: UInt32, of topic: MessageIndex) -> [Partition] {
        guard case .cursor(let cursor) = start else { return [] }
        return cursor.reduced.sorted.filter { partition, offset in
            guard partition.generation == generation, topic.number(known: partition) == nil,
                let epoch = epochs.forgotten[partition.origin.node]
            else { return false }
            // Each start of a node begins a new epoch. The log has dropped that node's messages up to and including
            // `epoch`. A reader at `completeOffset` has read all of this partition's epoch. So the reader can have
            // missed messages only if the log has dropped a later epoch too.
            if offset == Cursor.completeOffset { return partition.origin.epoch < epoch }
            return partition.origin.epoch <= epoch && vector.positions(of: partition.origin).isEmpty
        }.map(\.partition)
    }
}

/// What one step of a read uses and collects.
private struct ReadStep {
    var reader: RecordReader
    var skipper: EntrySkipper
    var damaged: [(partition: Int, sequence: UInt64)] = []
}

/// The limits of a page of messages, and how full the page is so far.
struct PageLimits {
    private let messages: Int
    private let bytes: Int
    private var usedMessages = 0
    private var usedBytes = 0
    /// Whether the reader may return a page that is not full, in order to limit the number of disk reads.
    let mayEndEarly: Bool

    /// - Parameter count: the exact number of messages to put in the page, if that many exist and fit in its byte
    ///   limit. Pass nil to use the message limit of `read`.
    init(_ read: TopicRead, exactly count: Int? = nil) {
        var limit = count ?? read.messageLimit
        // A read that starts again can keep its start (`BackwardSearch.isCostly`), while more messages have arrived.
        if case .history(.last(let wanted)?, _, _) = read.mode { limit = min(limit, wanted) }
        messages = max(1, limit)
        mayEndEarly = count == nil
        bytes = read.byteLimit
    }

    /// Whether a message of this size fits. The first message always fits.
    func hasRoom(for size: UInt32) -> Bool {
        usedMessages == 0 || (usedMessages < messages && usedBytes + Int(size) <= bytes)
    }

    mutating func countMessage(_ size: UInt32) {
        usedMessages += 1
        usedBytes += Int(size)
    }
}

extension MessageIndex {
    /// The number of bytes that a message uses of a page which may contain rows that its reader must not see.
    ///
    /// A reader can find out where a page ends, and so measure the hidden rows on it. In a table with private rows, the
    /// cost is therefore rounded up to a power of two, and to at least 1 KiB.
    func pageCost(of entry: Entry) -> UInt32 {
        guard rows.isRestricted else { return entry.pageCost }
        let bits = UInt32.bitWidth - (max(entry.pageCost, 1_024) - 1).leadingZeroBitCount
        return UInt32(clamping: UInt64(1) << bits)
    }
}
