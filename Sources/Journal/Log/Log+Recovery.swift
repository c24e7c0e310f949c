import Model

extension Log {
    /// Opens a log. Creates one if the directory is empty.
    ///
    /// After a clean ``close()``, this method loads the saved indexes. Otherwise it rebuilds them by reading every
    /// segment. It skips damaged parts, and truncates an unfinished write at the end.
    ///
    /// It throws ``LogError/checkpointLost(file:)`` if the checkpoint is damaged and the segments cannot replace it. A
    /// missing checkpoint is noticed only if a segment's header shows that the log was compacted.
    ///
    /// - Parameter now: the current time. If it is set, ``Recovered/recent`` leaves out messages that are more than
    ///   ``LogSettings/duplicateWindow`` older than the newest message. A message dated after `now` does not count as
    ///   the newest. Pass nil to keep messages of any age.
    package static func open(
        _ storage: any Storage, settings: LogSettings = LogSettings(), at now: WallTime? = nil
    ) throws(LogError) -> (log: Log, recovered: Recovered) {
        var recovery = Recovery(log: Log(storage: storage, settings: settings, at: now), now: now)
        try recovery.run()
        return (recovery.log, recovery.recovered)
    }
}

/// The working state used while a log is being opened.
struct Recovery {
    var log: Log
    var recovered = Recovered()
    /// The location up to which the log is known to be durable, according to the checkpoint and the valid batch
    /// headers.
    var durable = LogLocation.start
    /// Where the most recently found damage begins: the local sequence number of the intact record just before it. Nil
    /// if no damage has been found so far.
    var holeAfter: UInt64?
    /// The local sequence number of the last record that was read from a segment.
    var readThrough: UInt64 = 0
    /// The first local sequence number of each segment whose file is missing.
    var missing: Set<UInt64> = []
    /// The salt at the start of each segment, by the segment's first local sequence number.
    private(set) var salts: [UInt64: BatchSalt] = [:]
    /// Whenever recovery reads a row, it adds the row's table to this list. The list covers the rows read since
    /// recovery last dropped outdated row versions.
    var recentRows: [TopicGeneration] = []
    /// The error for a record that has a correct checksum but could not be decoded.
    var refusal: FormatError?
    /// Whether the header of a segment shows that a segment was deleted or rewritten.
    var isCompacted = false
    let now: WallTime?

    init(log: Log, now: WallTime?) {
        self.log = log
        self.now = now
    }

    func storage<Value>(_ body: (any Storage) throws(StorageError) -> Value) throws(LogError) -> Value {
        do { return try body(log.storage) } catch { throw .storage(error) }
    }

    mutating func run() throws(LogError) {
        let names = try storage { storage throws(StorageError) in try storage.list() }
        for name in names where name.hasSuffix(".part") || name.hasPrefix(Log.backupPrefix) {
            try storage { storage throws(StorageError) in try storage.remove(name) }
        }
        let heads = try restoreCheckpoint(names)
        try readLengths(names)
        if try !restoreIndexes(names) {
            try heads?.forEach { restore($0) }
            try readSegments(names)
        }
        if let salt = try newestSalt() { log.salt = salt }
        try makeDurable()
        do { try log.reserve.open(in: log.storage) } catch { throw .storage(error) }
    }

    /// Reads all records and truncates the log where the last write was interrupted.
    private mutating func readSegments(_ names: [String]) throws(LogError) {
        let found = Set(names.compactMap { name in SegmentFormat.firstSequence(in: name) })
        missing = Set(log.compaction.lengths.lengths.keys).subtracting(found)
        let segments = found.union(missing).sorted()
        var salt: BatchSalt?
        for firstSequence in segments {
            salt = try readSalt(of: firstSequence, at: SegmentFormat.headerSize, default: salt)
            salts[firstSequence] = salt
        }
        try findDurable(segments)
        var interrupted: Int?
        for (index, firstSequence) in segments.enumerated() {
            guard try !read(firstSequence) else { continue }
            interrupted = index
            break
        }
        try requireWholeRegistry()
        guard let last = interrupted else { return }
        // Delete from the newest backwards: if the node crashes here, the log is shorter but has no gap.
        for later in segments[(last + 1)...].reversed() {
            let name = SegmentFormat.name(of: later)
            guard names.contains(name) else { continue }
            try storage { storage throws(StorageError) in try storage.remove(name) }
        }
        try truncateLastSegment()
    }

    /// Throws if topic changes may have been lost with a checkpoint.
    ///
    /// Peers would not send these changes again. Anybody could then create a forgotten topic, and read its messages.
    private func requireWholeRegistry() throws(LogError) {
        guard let damaged = recovered.damagedFiles.first(where: Checkpoint.isName) else {
            // The log writes a checkpoint before it deletes or rewrites a segment.
            if isCompacted, log.compaction.checkpoint == nil { throw .checkpointLost(file: nil) }
            return
        }
        // Within an undamaged segment, only messages can be absent. A gap between segments may have held anything.
        var covered = log.compaction.checkpointed
        for segment in log.segments.all where segment.holes.isEmpty && segment.firstSequence <= covered + 1 {
            covered = max(covered, segment.lastSequence)
        }
        guard let needed = Checkpoint.sequence(in: damaged), covered >= needed else {
            throw .checkpointLost(file: damaged)
        }
    }

    /// Loads the newest undamaged checkpoint, and returns its heads; nil if there is no such checkpoint.
    private mutating func restoreCheckpoint(_ names: [String]) throws(LogError) -> Checkpoint.StoredHeads? {
        for name in names.filter(Checkpoint.isName).sorted().reversed() {
            let checkpoint: Checkpoint
            let heads: Checkpoint.StoredHeads
            do { (checkpoint, heads) = try Checkpoint.read(name, in: log.storage) } catch {
                guard case .format(_, let cause) = error else { throw error }
                if case .unknownVersion = cause { throw error }
                recovered.damagedFiles.append(name)
                continue
            }
            log.registry = checkpoint.registry
            log.heldNames.restore(checkpoint.holds)
            log.vector = checkpoint.vector
            log.epochs = Epochs(forgotten: checkpoint.forgotten)
            log.appendedThrough = checkpoint.lastSequence
            log.compaction.adopt(checkpoint: name, through: checkpoint.lastSequence)
            durable = checkpoint.durable
            for (origin, time) in checkpoint.lastTimes { log.epochs.observe(origin, at: time) }
            return heads
        }
        return nil
    }

    private mutating func restore(_ head: Checkpoint.Head) {
        let key = key(of: head.topic, generation: head.partition.generation)
        if log.topics[key] == nil { log.topics[key] = log.topics.empty }
        log.topics[key]?.restore(
            PartitionIndex(
                partition: head.partition, head: head.offset, droppedThrough: head.droppedThrough, lastTime: head.time))
    }

    /// The key of a topic's index. It shares the memory of its name with the registry.
    func key(of name: TopicName, generation: UInt32) -> TopicGeneration {
        TopicGeneration(name: log.registry.topic(name)?.name ?? name, generation: generation)
    }

    /// Loads the expected lengths of the closed segments.
    private mutating func readLengths(_ names: [String]) throws(LogError) {
        guard names.contains(SegmentLengths.name) else { return }
        let bytes = try storage { storage throws(StorageError) in
            try storage.read(SegmentLengths.name, at: 0, count: try storage.size(of: SegmentLengths.name))
        }
        do { log.compaction.lengths = try SegmentLengths.decode(bytes) } catch {
            if case .unknownVersion = error { throw .format(file: SegmentLengths.name, error) }
            recovered.damagedFiles.append(SegmentLengths.name)
        }
    }

    /// Reads the ``BatchSalt`` from the batch header at `position`. The caller must be sure that a batch starts there.
    /// At any other position, this method could read a fake header that a client put into a payload.
    ///
    /// - Parameter previous: the salt of the previous segment. It is used if the header is damaged or missing.
    func readSalt(
        of firstSequence: UInt64, at position: Int, default previous: BatchSalt?
    ) throws(LogError) -> BatchSalt? {
        guard !missing.contains(firstSequence) else { return previous }
        // Read extra bytes, because a repaired segment can have a few filler bytes before the batch header.
        let count = 2 * SegmentFormat.batchHeaderSize
        let bytes = try storage { storage throws(StorageError) in
            try storage.read(SegmentFormat.name(of: firstSequence), at: position, count: count)
        }
        return bytes.withUnsafeBytes { bytes in
            for start in bytes.indices {
                if let header = SegmentFormat.batchHeader(in: bytes, at: start) { return header.salt }
            }
            return previous
        }
    }

    /// Returns the salt that the log has used so far; nil if older builds wrote all its batches.
    ///
    /// Throws if a segment that may hold the salt is unreadable. If the log went on with a new salt, a later recovery
    /// could mistake the new batches for forgeries.
    private func newestSalt() throws(LogError) -> BatchSalt? {
        for segment in log.segments.all.reversed() {
            if let salt = segment.salt { return salt }
            // A segment that an older build has continued has a salt only at its start.
            let salt = try readSalt(of: segment.firstSequence, at: SegmentFormat.headerSize, default: nil)
            if let salt { return salt }
        }
        return nil
    }

    /// Finds the last record that is known to be synced.
    ///
    /// Records are written in batches. Each batch header says how far the log was synced when the batch was written.
    /// This value never decreases, so it is enough to read the newest segment that contains a batch.
    private mutating func findDurable(_ segments: [UInt64]) throws(LogError) {
        for firstSequence in segments.reversed() {
            let bytes = try contents(of: firstSequence)
            var found = false
            bytes.withUnsafeBytes { bytes in
                var (position, salt) = (SegmentFormat.headerSize, salts[firstSequence])
                while position + SegmentFormat.batchHeaderSize <= bytes.count {
                    guard let header = SegmentFormat.batchHeader(in: bytes, at: position) else {
                        position = SegmentFormat.nextBatch(in: bytes, after: position, salt: salt)
                        continue
                    }
                    durable = max(durable, header.durable)
                    salt = header.salt
                    found = true
                    position += header.totalLength
                }
            }
            if found { return }
        }
    }

    mutating func trimRecent() {
        if let now {
            // Drop the message ids that are too old for duplicate detection. Measure their age from the newest message,
            // not from `now`. If the clock jumped forward during the restart, `now` would make even the newest ids look
            // too old.
            let newest = recovered.recent.lazy.map(\.time.wall).filter { $0 <= now }.max() ?? now
            let oldest = (newest - log.settings.duplicateWindow).milliseconds
            recovered.recent.removeAll { $0.time.wall.milliseconds < oldest }
        }
        if recovered.recent.count > log.settings.recentLimit {
            recovered.recent.removeFirst(recovered.recent.count - log.settings.recentLimit)
        }
    }

    /// Truncates the last segment's file to the part that was read.
    private mutating func truncateLastSegment() throws(LogError) {
        let segment = log.segments[log.segments.activeNumber]
        guard segment.size > 0 else {
            try storage { storage throws(StorageError) in try storage.remove(segment.name) }
            log.segments.remove(segment.number)
            return
        }
        try storage { storage throws(StorageError) in try storage.truncate(segment.name, to: segment.size) }
    }

    /// Syncs everything that was recovered and fills in the result.
    private mutating func makeDurable() throws(LogError) {
        try storage { storage throws(StorageError) in
            for segment in log.segments.all
            where LogLocation(segment: segment.firstSequence, length: segment.size) >= durable {
                try storage.sync(segment.name)
            }
            try storage.syncDirectory()
        }
        if holeAfter != nil { for key in log.topics.keys { log.topics[key]?.markTailsLost() } }
        let registry = log.registry
        for key in log.topics.keys {
            log.dropIfEnded(key)
            log.earlyGenerations.track(key, in: registry)
        }
        log.topics.shrinkAll()
        log.appendedThrough = max(log.appendedThrough, readThrough)
        log.syncProgress.advance(to: log.segments.end, through: log.appendedThrough)
        log.cache = RecordCache(after: log.appendedThrough)
        // If the active segment's file is shorter than the log expects, start a new segment. Records appended to the
        // truncated file would land at the wrong byte positions.
        if let active = log.segments.active, active.holes.last?.upperBound == active.size {
            let size = try storage { storage throws(StorageError) in
                try storage.list().contains(active.name) ? try storage.size(of: active.name) : 0
            }
            if size < active.size {
                do {
                    try log.withReserve { log throws(StorageError) in try log.endSegment() }
                } catch {
                    throw .storage(error)
                }
            }
        }
        trimRecent()
        recovered.lastSequence = log.appendedThrough
        recovered.vector = log.vector
        recovered.registry = log.registry
        recovered.heldNames = log.heldNames
        recovered.forgotten = log.epochs.forgotten
        for (origin, time) in log.epochs.lastTimes {
            recovered.lastTimes[origin.node] = max(recovered.lastTimes[origin.node] ?? .zero, time)
            recovered.topicWriters.advance(origin, to: log.vector[origin, .system], at: time)
        }
        for (key, topic) in log.topics {
            if !topic.rows.isEmpty { recovered.rows[key] = topic.rows.heads }
            for partition in topic.partitions where partition.head > 0 {
                recovered.heads[key.name, default: Cursor()].advance(partition.partition, to: partition.head)
            }
        }
    }
}
