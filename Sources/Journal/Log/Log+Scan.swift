import Model

/// The state of one scan.
private struct ScanProgress {
    var chunk: JournalChunk
    /// The position of the last record that the scan has reached, for each ``Slot``. (Topics are divided into slots by
    /// hash.)
    var positions: [UInt64]
    /// The segment in which the scan found new damage. The scan returns only the records before the damage.
    var suspect: UInt32?
    /// Whether the scan has stopped at a message that a pending removal may be about to drop.
    var awaitsRemoval = false
}

extension Log {
    /// The approximate maximum number of bytes that one scan reads from disk. The next scan continues where this scan
    /// stopped.
    ///
    /// A scan exceeds this budget rather than stop before its first record. It starts at an earlier mark, and a large
    /// batch or damaged range after that mark could otherwise use up the budget of every attempt.
    static let scanBudget = 1 << 20

    /// Reads the records that one node process (origin) wrote, in log order. The result also lists the requested
    /// records that the log no longer holds.
    package mutating func scan(_ scan: JournalRead) throws(StorageError) -> JournalChunk {
        finishRemovals()
        return try perform(scan) { [storage] segment, position, length throws(StorageError) in
            try SegmentStep(of: segment, at: position, length: length, in: storage)
        }.chunk
    }

    /// Like ``scan(_:)``, but reads from `buffer` instead of the disk, and stops at the end of the buffer. If the
    /// scan's starting point is not in the buffer, the result tells the caller what to read from disk.
    package mutating func scan(_ scan: JournalRead, from buffer: ScanBuffer?) throws(StorageError) -> ScanOutcome {
        var ticket: ScanTicket?
        var hasStarted = false
        let progress = try perform(scan) { segment, position, length in
            let step = buffer?.step(of: segment, at: position, length: length)
            if step == nil, !hasStarted { ticket = ScanTicket(segment: segment, position: position, scan: scan) }
            hasStarted = true
            return step
        }
        if let ticket { return .needsDisk(ticket) }
        return progress.awaitsRemoval && progress.chunk.items.isEmpty ? .awaitsRemoval : .chunk(progress.chunk)
    }

    /// A function that reads a part of a segment. If it returns nil, the scan stops before that part.
    private typealias StepSource = (Segment, _ position: Int, _ length: Int) throws(StorageError) -> SegmentStep?

    private mutating func perform(_ scan: JournalRead, from source: StepSource) throws(StorageError) -> ScanProgress {
        let progress = try read(scan, from: source)
        if let number = progress.suspect, repairs.isEnabled { markSuspect(number) }
        return progress
    }

    private func read(_ scan: JournalRead, from source: StepSource) throws(StorageError) -> ScanProgress {
        var progress = ScanProgress(chunk: JournalChunk(next: max(scan.from, 1)), positions: scan.after)
        var left = scan.byteLimit
        if progress.chunk.next <= cache.floor {
            var budget = Self.scanBudget
            for number in segments.order {
                let segment = segments[number]
                guard segment.lastSequence >= progress.chunk.next else { continue }
                if progress.chunk.next > cache.floor { break }
                if hasNewRecords(segment, for: scan.origin, after: progress.positions) {
                    guard try scanSegment(segment, source, for: scan, into: &progress, left: &left, budget: &budget)
                    else {
                        return progress
                    }
                }
                progress.chunk.next = segment.lastSequence + 1
            }
        }
        for index in cache.firstIndex(from: progress.chunk.next)..<cache.count {
            guard addRecord(cache[index], of: scan, into: &progress, left: &left) else { return progress }
        }
        addRemainingAbsences(&progress, of: scan)
        return progress
    }

    private func hasNewRecords(_ segment: Segment, for origin: Origin, after expected: [UInt64]) -> Bool {
        zip(segment.positions.positions(of: origin), expected).contains { $0 > $1 }
    }

    /// Scans one segment. Returns false if a limit was reached.
    private func scanSegment(
        _ segment: Segment, _ source: StepSource, for scan: JournalRead, into progress: inout ScanProgress,
        left: inout Int, budget: inout Int
    ) throws(StorageError) -> Bool {
        var position = segment.start(for: progress.chunk.next)
        var length = RecordReader.windowSize
        while position < segment.size {
            let hasAdvanced = progress.chunk.next > max(scan.from, 1)
            guard budget > 0 || !hasAdvanced, let step = try source(segment, position, length) else { return false }
            budget -= max(1, step.bytes.count)
            for each in step.found {
                if case .damage(let range) = each, repairs.isEnabled, !segment.isKnownDamaged(range) {
                    // Stop at newly found damage. The damaged records may be repairable, so the scan must not report
                    // them as permanently missing yet.
                    (progress.suspect, progress.chunk.isHeldUp) = (segment.number, true)
                    return false
                }
                guard case .frame(let sequence, _, _, let range) = each, sequence >= progress.chunk.next else {
                    continue
                }
                guard Self.origin(of: step.bytes, range) == scan.origin else {
                    progress.chunk.next = sequence + 1
                    continue
                }
                var reader = ByteReader(step.bytes[range])
                // An unreadable record counts as damage.
                guard let record = Self.decode(&reader) else {
                    progress.chunk.next = sequence + 1
                    continue
                }
                guard addRecord(Sequenced(sequence: sequence, record: record), of: scan, into: &progress, left: &left)
                else {
                    return false
                }
            }
            (position, length) = (step.next, step.length)
        }
        return true
    }

    /// Reads the origin from an encoded record. The origin is the third field, after the version and the kind.
    static func origin(of bytes: [UInt8], _ range: Range<Int>) -> Origin? {
        guard range.count >= 18 else { return nil }
        return bytes.withUnsafeBytes { bytes in
            Origin(
                node: NodeID(rawValue: bytes.integer(at: range.lowerBound + 2, as: UInt64.self)),
                epoch: Epoch(rawValue: bytes.integer(at: range.lowerBound + 10, as: UInt64.self)))
        }
    }

    /// Adds a record to the scan's result. If earlier records are missing from the log, the result first lists them as
    /// absent.
    ///
    /// Returns false if the scan must stop: the result is full, the requested range has ended, earlier records are
    /// awaiting repair, or the log is cutting the record's topic.
    private func addRecord(
        _ sequenced: Sequenced, of scan: JournalRead, into progress: inout ScanProgress, left: inout Int
    ) -> Bool {
        let record = sequenced.record
        let slot = Int(record.slot.index)
        let isWanted = record.origin == scan.origin && record.position > progress.positions[slot]
        guard isWanted, isAlive(record, sequence: sequenced.sequence) else {
            if isWanted { progress.chunk.omitsRecords = true }
            progress.chunk.next = sequenced.sequence + 1
            return true
        }
        if let end = scan.run?.to, record.position > end {
            progress.chunk.isAtEnd = true
            return false
        }
        // The peer would keep a message that is about to be dropped here, if the retention has been raised since.
        progress.awaitsRemoval = isCuttingTopic(of: record)
        guard !progress.awaitsRemoval else { return false }
        let cost = 64 + record.payloadCount
        guard cost <= left || progress.chunk.items.isEmpty else { return false }
        if scan.run == nil {
            // This record depends on earlier system records (topic and membership changes) from the same writer. The
            // peer will not accept it without them. If some are no longer in this log, mark them as absent, so that the
            // peer stops waiting for them.
            guard addAbsent(scan.origin, .system, through: record.seen, to: &progress),
                addAbsent(scan.origin, record.slot, through: record.position - 1, to: &progress)
            else { return false }
        }
        left -= cost
        progress.chunk.items.append(.record(record))
        progress.positions[slot] = record.position
        progress.chunk.next = sequenced.sequence + 1
        return true
    }

    /// Reports the remaining records up to `position` as absent in the scan's result. If a repair could still restore
    /// any of them, reports nothing and returns false.
    private func addAbsent(
        _ origin: Origin, _ slot: Slot, through position: UInt64, to progress: inout ScanProgress
    ) -> Bool {
        let index = Int(slot.index)
        guard progress.positions[index] < position else { return true }
        let run = AbsentRange(origin: origin, slot: slot, from: progress.positions[index] + 1, to: position)
        if let recoverable = repairs.firstRecoverable(origin, slot, from: run.from, to: run.to) {
            // The missing records may still be repaired. Make the next scan start early enough to find them.
            progress.chunk.next = min(progress.chunk.next, recoverable)
            progress.chunk.isHeldUp = true
            return false
        }
        progress.chunk.items.append(.absent(run))
        progress.chunk.omitsRecords = true
        progress.positions[index] = position
        if slot == .system { progress.chunk.needsSnapshot = true }
        return true
    }

    private func addRemainingAbsences(_ progress: inout ScanProgress, of scan: JournalRead) {
        for (index, position) in vector.positions(of: scan.origin).enumerated() where scan.run == nil {
            _ = addAbsent(scan.origin, Slot(index: UInt8(index))!, through: position, to: &progress)
        }
        guard !progress.chunk.isHeldUp else { return }
        progress.chunk.next = appendedThrough + 1
        progress.chunk.isAtEnd = true
    }
}

extension Segment {
    /// Whether `range` lies entirely within known damage.
    func isKnownDamaged(_ range: Range<Int>) -> Bool {
        holes.contains { $0.lowerBound <= range.lowerBound && range.upperBound <= $0.upperBound }
    }
}
