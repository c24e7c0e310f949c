import Model

// Reads the segments during recovery: adds each record to the indexes and marks damaged ranges.

extension Recovery {
    func contents(of firstSequence: UInt64) throws(LogError) -> [UInt8] {
        try storage { storage throws(StorageError) in
            let name = SegmentFormat.name(of: firstSequence)
            return missing.contains(firstSequence)
                ? [] : try storage.read(name, at: 0, count: try storage.size(of: name))
        }
    }

    /// Adds a segment's records to the indexes. Returns false if the log was cut off in this segment, for example by a
    /// power failure.
    mutating func read(_ firstSequence: UInt64) throws(LogError) -> Bool {
        let bytes = try contents(of: firstSequence)
        let name = SegmentFormat.name(of: firstSequence)
        var length = max(bytes.count, SegmentFormat.headerSize, log.compaction.lengths.lengths[firstSequence] ?? 0)
        var isRewritten = false
        switch SegmentFormat.verdict(onHeader: bytes) {
        case .valid(let location) where location.segment == .max:
            // This segment was rewritten and synced as a whole. Its header says how long the file should be.
            length = max(bytes.count, location.length)
            isRewritten = true
            isCompacted = true
        case .valid(let previous):
            markTruncated(before: previous)
            // A power failure can destroy the end of the previous segment but leave this segment on disk. In that case,
            // discard this segment. The log then ends with the previous one.
            guard
                isDurable(firstSequence, SegmentFormat.headerSize - 1) || previous == .start
                    || previous == log.segments.end
            else {
                recovered.truncated = LogHole(file: name, from: 0, to: bytes.count)
                log.segments.append(firstSequence: firstSequence, size: 0)
                return false
            }
            if previous != .start, previous.segment != log.segments.end.segment { isCompacted = true }
        case .unknownVersion(let found):
            throw .format(file: name, .unknownVersion(found: found, known: SegmentFormat.version))
        case .damaged:
            // The header is missing or invalid. There are two cases:
            // - The header was never synced. A power failure happened while the segment was being created, so discard
            //   the segment.
            // - The header was synced, and was damaged later. Read the rest of the file.
            guard isDurable(firstSequence, SegmentFormat.headerSize - 1) else {
                recovered.truncated = LogHole(file: name, from: 0, to: bytes.count)
                log.segments.append(firstSequence: firstSequence, size: 0)
                return false
            }
            log.segments.append(firstSequence: firstSequence, size: length)
            addHole(0..<SegmentFormat.headerSize, in: log.segments.activeNumber)
            return try readBatches(bytes, name, length)
        }
        log.segments.append(firstSequence: firstSequence, size: length)
        log.segments[log.segments.activeNumber].isRewritten = isRewritten
        return try readBatches(bytes, name, length)
    }

    private mutating func readBatches(_ bytes: [UInt8], _ name: String, _ length: Int) throws(LogError) -> Bool {
        let isWhole = index(bytes)
        if let refusal { throw .format(file: name, refusal) }
        let end = max(bytes.count, SegmentFormat.headerSize)
        if isWhole, end < length { addHole(end..<length, in: log.segments.activeNumber) }
        return isWhole
    }

    /// Checks whether the previous segment's file is too short, and if so, marks the missing bytes as damaged.
    ///
    /// - Parameter location: where the previous segment should end, according to the current segment's header.
    private mutating func markTruncated(before location: LogLocation) {
        guard let last = log.segments.active, last.firstSequence == location.segment,
            !last.isRewritten, last.size < location.length, isDurable(location.segment, location.length - 1)
        else { return }
        addHole(last.size..<location.length, in: last.number)
        log.segments[last.number].size = location.length
    }

    private func isDurable(_ firstSequence: UInt64, _ position: Int) -> Bool {
        LogLocation(segment: firstSequence, length: position) < durable
    }

    private mutating func index(_ bytes: [UInt8]) -> Bool {
        let number = log.segments.activeNumber
        let firstSequence = log.segments[number].firstSequence
        log.segments[number].salt = salts[firstSequence]
        var walk = SegmentWalk(base: 0, start: SegmentFormat.headerSize, salt: salts[firstSequence])
        // Collect a batch's records in `pending`, and index them only after reading the whole batch. If the batch is
        // incomplete and was never synced to disk, none of its records may be used.
        var batch: (header: SegmentFormat.BatchHeader, position: Int)?
        var pending: [(record: Record, sequence: UInt64, position: Int, size: Int)] = []
        let end = bytes.count
        while let found = bytes.withUnsafeBytes({ walk.next(in: $0) }) {
            switch found {
            case .batch(let header, let position):
                indexPending(&pending, in: number)
                batch = (header, position)
                log.segments[number].salt = header.salt
                log.segments[number].mark(sequence: header.firstSequence, position: position)
            case .frame(let sequence, let position, let size, let range):
                guard let record = decode(bytes, range), sequence < ByteReader.ordinalLimit,
                    sequence > pending.last?.sequence ?? readThrough
                else {
                    addHole(position..<position + size, in: number)
                    continue
                }
                pending.append((record, sequence, position, size))
            case .damage(let range):
                let start =
                    batch.map {
                        range.lowerBound < $0.position + $0.header.totalLength ? $0.position : range.lowerBound
                    }
                    ?? range.lowerBound
                guard isDurable(firstSequence, start) else {
                    return endLog(at: start, of: end, pending: &pending, in: number)
                }
                indexPending(&pending, in: number)
                addHole(range, in: number)
                // The first part of the damaged range was synced to disk, but the last part was not. Truncate the log
                // where the synced data ends.
                if range.upperBound == end, !isDurable(firstSequence, end - 1) {
                    return endLog(at: max(durable.length, start), of: end, pending: &pending, in: number)
                }
            }
        }
        guard let unfinished = walk.unfinished else {
            indexPending(&pending, in: number)
            return true
        }
        indexPending(&pending, in: number)
        guard isDurable(firstSequence, unfinished.position) else {
            return endLog(at: unfinished.position, of: end, pending: &pending, in: number)
        }
        addHole(unfinished.position..<end, in: number)
        return true
    }

    private mutating func decode(_ bytes: [UInt8], _ range: Range<Int>) -> Record? {
        var reader = ByteReader(bytes[range])
        do { return try Record.decode(from: &reader) } catch {
            if case .unknownVersion = error { refusal = error }
            return nil
        }
    }

    private mutating func addHole(_ range: Range<Int>, in number: UInt32) {
        log.segments[number].holes.append(range)
        recovered.holes.append(LogHole(file: log.segments[number].name, from: range.lowerBound, to: range.upperBound))
        holeAfter = readThrough
    }

    private mutating func endLog(
        at position: Int, of end: Int,
        pending: inout [(record: Record, sequence: UInt64, position: Int, size: Int)], in number: UInt32
    ) -> Bool {
        pending.removeAll { $0.position >= position }
        indexPending(&pending, in: number)
        recovered.truncated = LogHole(file: log.segments[number].name, from: position, to: end)
        log.segments[number].size = position
        return false
    }

    private mutating func indexPending(
        _ pending: inout [(record: Record, sequence: UInt64, position: Int, size: Int)], in number: UInt32
    ) {
        for (record, sequence, position, size) in pending {
            log.addToIndexes(
                record, sequence: sequence, in: number, position: position, size: size, holeAfter: holeAfter)
            readThrough = sequence
            recovered.records += 1
            addRecentMessage(record)
            if let message = record.message, message.row != nil { countRow(message) }
        }
        pending.removeAll(keepingCapacity: true)
    }

    /// Recovery drops the old versions of rows each time it has read this many rows.
    private static let rowsPerCleanup = 20_000

    /// Counts a recovered row. After every `rowsPerCleanup` rows, drops the outdated row versions from memory, because
    /// the disk can hold far more of them than fit in memory.
    ///
    /// Normally, an outdated version must be kept until the newer version is synced. Here there is no need to wait:
    /// recovery syncs everything that it has read before the log can delete any file.
    private mutating func countRow(_ row: Message) {
        recentRows.append(TopicGeneration(name: row.topic, generation: row.generation))
        guard recentRows.count >= Self.rowsPerCleanup else { return }
        // If the log is damaged, all offsets after a partition's last entry count as lost. So that entry must stay.
        for table in Set(recentRows) {
            log.dropOldRows(of: table, replacedThrough: readThrough, keepsLastEntries: true)
        }
        recentRows.removeAll(keepingCapacity: true)
    }

    /// If the record is a message with an id, adds it to the recent messages so that later duplicates are recognized.
    mutating func addRecentMessage(_ record: Record) {
        guard let message = record.message, let key = RepeatKey(message) else { return }
        recovered.recent.append(
            RecentMessage(key: key, partition: record.partition(of: message), offset: message.offset, time: record.time)
        )
        if recovered.recent.count > 2 * log.settings.recentLimit { trimRecent() }
    }
}
