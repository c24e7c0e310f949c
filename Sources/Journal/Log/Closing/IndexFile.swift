import Model

/// A file in which the log saves its indexes on a clean shutdown, so that the next startup need not read every record.
///
/// The file becomes stale as soon as the checkpoint or a segment changes. So the log deletes the file before it changes
/// either of them. If the file is damaged or stale, the log reads the segments instead. The file needs no fsync,
/// because the checksums reveal a partial write.
enum IndexFile {
    static let name = "index.roost"
    private static let magic: [UInt8] = Array("ROOSTIDX".utf8)
    private static let version: UInt8 = 2
    /// The length of the header before each part.
    private static let headerSize = 24

    /// Appends a part to the file, with its length and checksum.
    static func append(_ part: ByteWriter, in storage: any Storage) throws(StorageError) {
        try storage.append(ChecksummedFile.seal(part.bytes, magic: magic, version: version), to: name)
    }

    /// Reads the parts of the file in order.
    struct Parts {
        private let storage: any Storage
        private let size: Int
        private var position = 0

        init(in storage: any Storage) throws(StorageError) {
            self.storage = storage
            size = try storage.size(of: name)
        }

        /// Returns the content of the next part. Returns nil if the part is damaged, missing or in another format
        /// version.
        mutating func next() throws(StorageError) -> ByteReader? {
            let header = try storage.read(name, at: position, count: headerSize)
            guard header.count == headerSize else { return nil }
            let length = header.withUnsafeBytes { $0.integer(at: 12, as: UInt64.self) }
            guard length <= UInt64(size - position - headerSize) else { return nil }
            let bytes = try storage.read(name, at: position, count: headerSize + Int(length))
            position += bytes.count
            do { return ByteReader(try ChecksummedFile.open(bytes, magic: magic, version: version)) } catch {
                return nil
            }
        }

        var isAtEnd: Bool { position == size }
    }
}

extension Log {
    /// Writes a checkpoint and the indexes. Nothing may be appended afterwards.
    package mutating func close() throws(StorageError) {
        try writeCheckpoint()
        // Do not save the indexes in these cases: the log is damaged, the last append failed, the disk is full, or a
        // topic has messages both on disk and in memory. The next startup then rebuilds the indexes from the segments.
        let isWhole =
            repairs.damaged.isEmpty && repairs.suspects.isEmpty && segments.all.allSatisfy { $0.holes.isEmpty }
        guard isWhole, !segments.isTailDirty, !reserve.isShortOfSpace, !hasDividedTopics else { return }
        do {
            try writeIndexes()
        } catch {
            do { try storage.remove(IndexFile.name) } catch {}
            throw error
        }
    }

    /// Whether any topic has messages both on disk and in memory. This happens if two nodes create a topic at the same
    /// time, one as a disk topic and the other as a memory topic.
    private var hasDividedTopics: Bool {
        topics.contains { key, topic in
            topic.ring != nil && (registry.topic(key.name)?.durability == .disk || topic.hasMessagesOnDisk)
        }
    }

    private func writeIndexes() throws(StorageError) {
        do { try storage.create(IndexFile.name) } catch StorageError.exists {
            try storage.truncate(IndexFile.name, to: 0)
        }
        // Collect only the keys. A list of the indexes would expand all compact ones at once.
        let kept = topics.keys.filter { !topics.hasRing($0) }
        var head = ByteWriter(reservingCapacity: 65_536)
        head.varint(appendedThrough)
        head.u64(deduplication.secret.low)
        head.u64(deduplication.secret.high)
        recentIDs.encode(into: &head)
        head.varint(UInt64(segments.order.count))
        for segment in segments.all {
            head.varint(UInt64(segment.number))
            segment.encode(into: &head)
        }
        head.varint(UInt64(kept.count))
        try IndexFile.append(head, in: storage)
        for key in kept.sorted(by: { ($0.name, $0.generation) < ($1.name, $1.generation) }) {
            let topic = topics[key] ?? topics.empty
            var part = ByteWriter(reservingCapacity: 256 + 16 * topic.count)
            part.string(key.name.text)
            part.varint(UInt64(key.generation))
            topic.encode(into: &part)
            try IndexFile.append(part, in: storage)
        }
    }
}

extension Recovery {
    /// Loads the indexes that were saved at the last clean shutdown. Returns false if they are unusable and must be
    /// rebuilt from the segments.
    mutating func restoreIndexes(_ names: [String]) throws(LogError) -> Bool {
        guard names.contains(IndexFile.name) else { return false }
        let restored: Log?
        do {
            restored = try readIndexes(names)
            // Delete the index file, because the log is about to change and the file would become stale.
            try log.storage.remove(IndexFile.name)
        } catch {
            throw .storage(error)
        }
        guard let restored else { return false }
        log = restored
        log.syncProgress.markDirectoryDirty()
        recovered.records = log.segments.all.reduce(0) { $0 + $1.recordCount }
        try readRecentIDs()
        return true
    }

    private func readIndexes(_ names: [String]) throws(StorageError) -> Log? {
        var parts = try IndexFile.Parts(in: log.storage)
        guard var head = try parts.next() else { return nil }
        var restored = log
        do {
            guard try head.ordinal() == log.compaction.checkpointed, log.compaction.checkpoint != nil else {
                return nil
            }
            let secret = SipHash.Key(low: try head.u64(), high: try head.u64())
            restored.topics = MessageIndexes(deduplication: .init(window: log.deduplication.window, secret: secret))
            restored.recentIDs = try MessageIDTimeIndex(from: &head)
            for _ in 0..<(try head.count(upTo: head.remaining)) {
                let number = UInt32(try head.count(upTo: Int(Int32.max)))
                guard number >= restored.segments.nextNumber else { return nil }
                var segment = try Segment(from: &head, number: number)
                // Read the salt from a batch near the end of the segment. The first batch could be misleading, because
                // an older build may have appended batches that have no salt.
                let previous = restored.segments.active?.salt
                do {
                    segment.salt = try readSalt(
                        of: segment.firstSequence, at: segment.start(for: .max), default: previous)
                } catch {
                    // One unreadable sector need not prevent the start, because all segments have the same salt.
                    segment.salt = previous
                }
                restored.segments.append(segment)
            }
            guard try isUnchanged(restored, names) else { return nil }
            for _ in 0..<(try head.count(upTo: .max)) {
                guard var part = try parts.next() else { return nil }
                let key = key(of: try part.topicName(), generation: try part.generation())
                restored.topics[key] = try MessageIndex(from: &part, empty: restored.topics.empty)
            }
        } catch let error as StorageError {
            throw error
        } catch {
            return nil
        }
        return parts.isAtEnd ? restored : nil
    }

    /// Whether the directory contains exactly the segments that the indexes describe.
    private func isUnchanged(_ restored: Log, _ names: [String]) throws(StorageError) -> Bool {
        let files = names.filter { SegmentFormat.firstSequence(in: $0) != nil }
        guard files == restored.segments.all.map(\.name) else { return false }
        for segment in restored.segments.all {
            guard try log.storage.size(of: segment.name) == segment.size else { return false }
        }
        return true
    }

    /// Restores the message ids that are used to detect duplicates. Reads them from the stored messages that are still
    /// within the duplicate window.
    private mutating func readRecentIDs() throws(LogError) {
        let oldest = now.map { $0 - log.settings.duplicateWindow }
        guard let start = log.recentIDs.start(since: oldest) else { return }
        for segment in log.segments.all where segment.lastSequence >= start {
            var (position, length) = (segment.start(for: start), Log.scrubStep)
            while position < segment.size {
                let step = try storage { storage throws(StorageError) in
                    try SegmentStep(of: segment, at: position, length: length, in: storage)
                }
                for case .frame(let sequence, _, _, let range) in step.found where sequence >= start {
                    var reader = ByteReader(step.bytes[range])
                    if let record = Log.decode(&reader) { addRecentMessage(record) }
                }
                (position, length) = (step.next, max(step.length, Log.scrubStep))
            }
        }
    }
}
