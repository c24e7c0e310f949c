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
        try ticket(for: read, at: now, defersDiskReads: false)?.perform(on: storage)
    }

    /// Like ``read(_:at:)``, but does not read from the disk. Instead, it returns a ticket that describes the disk
    /// reads, and the caller performs them.
    package mutating func prepareRead(_ read: TopicRead, at now: WallTime) throws(StorageError) -> PageTicket? {
        try ticket(for: read, at: now, defersDiskReads: true)
    }

    private mutating func ticket(
        for read: TopicRead, at now: WallTime, defersDiskReads: Bool
    ) throws(StorageError) -> PageTicket? {
        let key = TopicGeneration(name: read.topic, generation: read.generation)
        guard !isAhead(read) else { return nil }
        enforceRetention(on: key, at: now)
        // Work on a copy of the topic's index. If the read finds damaged messages, they are marked in the copy, and the
        // copy replaces the original.
        var topic = topics[key] ?? topics.empty
        var page: TopicPage
        var damaged: [(partition: Int, sequence: UInt64)] = []
        var reader = RecordReader(log: self, ring: topic.ring, defersDiskReads: defersDiskReads)
        switch read.mode {
        case .following(let cursor, let after, _):
            page = try SubscriberReader(
                topic: topic, cursor: cursor, after: after, now: now,
                limits: PageLimits(read, skipLimit: settings.skipLimit),
                isForGroup: read.isForGroup, only: read.partition, numbers: numbers(for: read, in: topic)
            )
            .page(with: &reader, damaged: &damaged)
            if !page.more { page.reached = max(appendedThrough, after) }
        case .history(let since, let until, let before):
            let start = since.map { resolve(start: $0, in: topic, read, at: now).cursor }
            page = try HistoryReader(
                topic: topic, start: start, until: until, before: before, viewer: read.viewer, now: now,
                limits: PageLimits(read)
            )
            .page(with: &reader, damaged: &damaged)
            page.reached = appendedThrough
        case .numbered(let numbered):
            let (first, count) = start(of: numbered, read, in: topic, at: now)
            page = first
            guard count > 0 else { break }
            page = try SubscriberReader(
                topic: topic, cursor: first.cursor, after: 0, now: now, limits: PageLimits(read, exactly: count),
                numbers: numbers(for: read, in: topic)
            )
            .page(with: &reader, damaged: &damaged)
            (page.number, page.reached) = (first.number, first.reached)
        case .resolve(let start, _):
            page = resolve(start: start, in: topic, read, at: now)
            page.forgotten = forgottenPartitions(in: start, generation: read.generation, of: topic)
            page.reached = appendedThrough
        case .row(let key, _):
            page = TopicPage(reached: appendedThrough)
            guard let row = topic.row(key) else { break }
            // Never load a hidden row. The wait for the disk would tell the viewer that the key exists.
            if let viewer = read.viewer, topic.rows.isHidden(row.entry.sequence, from: viewer) { break }
            if try !reader.add(row.entry) { damaged.append((row.partition, row.entry.sequence)) }
        }
        if !damaged.isEmpty {
            for (partition, sequence) in damaged {
                guard let entry = topic.markDamaged(partition: partition, sequence: sequence) else { continue }
                subtractLiveBytes(entry)
                if entry.segment > 0 { markSuspect(entry.segment) }
            }
            topics[key] = topic
        }
        let ticket = PageTicket(page: page, items: reader.items, skipCount: reader.skipCount)
        if read.waitsForRepairs, repairs.isPending, isLacking(ticket, of: read) { return nil }
        return ticket
    }

    private func resolve(start: ReadStart, in topic: MessageIndex, _ read: TopicRead, at now: WallTime)
        -> TopicPage
    {
        let isTable = registry.topic(read.topic)?.kind == .table
        return StartResolver(topic: topic, now: now, generation: read.generation, isTable: isTable).resolve(
            start: start)
    }

    /// Whether messages may be missing from the page because they are damaged and still waiting for repair.
    private func isLacking(_ ticket: PageTicket, of read: TopicRead) -> Bool {
        if case .row = read.mode { return ticket.items.isEmpty }
        return ticket.page.gaps.contains { $0.reason == .lost }
    }

    /// The number and size of a topic's retained messages.
    package mutating func statistics(of name: TopicName, generation: UInt32, at now: WallTime) -> TopicStatistics {
        let key = TopicGeneration(name: name, generation: generation)
        enforceRetention(on: key, at: now)
        guard let topic = topics[key] else { return TopicStatistics(messages: 0, bytes: 0) }
        return TopicStatistics(messages: UInt64(topic.count), bytes: topic.bytes, isRestricted: topic.rows.isRestricted)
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

/// The limits of a page of messages, and how full the page is so far.
struct PageLimits {
    private let messages: Int
    private let bytes: Int
    private let skipLimit: Int
    private var usedMessages = 0
    private var usedBytes = 0
    /// Whether the reader may return a page that is not full, in order to limit the number of disk reads.
    let mayEndEarly: Bool

    /// - Parameters:
    ///   - count: the exact number of messages to put in the page, if that many exist and fit in its byte limit. Pass
    ///     nil to use the message limit of `read`.
    ///   - skipLimit: see ``LogSettings/skipLimit``. Set it only if the caller continues after an empty page.
    init(_ read: TopicRead, exactly count: Int? = nil, skipLimit: Int = .max) {
        self.skipLimit = max(1, skipLimit)
        messages = max(1, count ?? read.messageLimit)
        mayEndEarly = count == nil
        bytes = read.byteLimit
    }

    /// Whether a message of this size fits. The first message always fits.
    func hasRoom(for size: UInt32) -> Bool {
        usedMessages == 0 || (usedMessages < messages && usedBytes + Int(size) <= bytes)
    }

    /// Whether the reader may skip another index entry after it has skipped `count` of them.
    func allowsSkip(after count: Int) -> Bool { count < skipLimit }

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
