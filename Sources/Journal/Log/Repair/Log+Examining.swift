import Model

extension Log {
    /// Turns on repairs, which replace damaged records with copies from peers. Returns the damage that was found when
    /// the log was opened. The result includes the positions of the records that the caller must request from peers.
    ///
    /// After this call, a read that needs a damaged record waits for the repair. The log reports a record to peers as
    /// lost only if the repair has ended without recovering it.
    package mutating func enableRepairs() throws(StorageError) -> FoundDamage {
        repairs.isEnabled = true
        var found = FoundDamage()
        for number in segments.order where !segments[number].holes.isEmpty { try examine(number, into: &found) }
        return found
    }

    /// Examines the segments in which a read found damage.
    package mutating func examineSuspects() throws(StorageError) -> FoundDamage {
        var found = FoundDamage()
        for number in repairs.suspects.sorted() {
            repairs.suspects.remove(number)
            if segments.contains(number) { try examine(number, into: &found) }
        }
        if !found.isEmpty || repairs.suspects.isEmpty { repairs.version += 1 }
        return found
    }

    /// Whether a read found damage that has not been examined yet.
    package var hasSuspects: Bool { repairs.isEnabled && !repairs.suspects.isEmpty }

    /// A counter that tells the caller when to retry. Whenever it increases, retry every read that is waiting for a
    /// repair.
    package var repairVersion: UInt64 { repairs.version }

    package var repairCounters: RepairCounters { repairs.counters }

    /// How many ranges of missing records may still be repaired.
    package var pendingRepairs: Int {
        repairs.damaged.values.reduce(0) { $0 + $1.missingRuns.count { $0.state != .answered } }
    }

    /// Marks a segment for examination because a read found corrupt data in it.
    mutating func markSuspect(_ number: UInt32) {
        if segments.contains(number) { repairs.suspects.insert(number) }
    }

    /// Reads a whole segment to find its damaged byte ranges, and works out which records they may have held.
    private mutating func examine(_ number: UInt32, into found: inout FoundDamage) throws(StorageError) {
        let segment = segments[number]
        var parts: [Repairs.Part] = []
        var last = segment.firstSequence > 0 ? segment.firstSequence - 1 : 0
        var journals = JournalPositions(before: highestPositions(before: number))
        if segment.holes.first?.lowerBound == 0 {
            parts.append(Repairs.Part(range: 0..<SegmentFormat.headerSize, after: last, before: .max))
        }
        var (position, length) = (SegmentFormat.headerSize, RecordReader.windowSize)
        while position < segment.size {
            let step = try SegmentStep(of: segment, at: position, length: length, in: storage)
            for each in step.found {
                switch each {
                case .batch: break
                case .damage(let range): Self.addPart(range, after: last, in: &parts)
                case .frame(let sequence, let framePosition, let size, let range):
                    var reader = ByteReader(step.bytes[range])
                    guard let record = Self.decode(&reader), sequence > last else {
                        Self.addPart(framePosition..<framePosition + size, after: last, in: &parts)
                        continue
                    }
                    Self.setUpperBound(of: &parts, before: sequence)
                    last = sequence
                    journals.visit(record.origin, record.slot, record.position, parts: parts.count)
                }
            }
            (position, length) = (step.next, step.length)
        }
        Self.setUpperBound(of: &parts, before: firstSequence(after: number))
        for entry in vector.entries where !parts.isEmpty {
            let next = lowestPosition(of: entry.origin, entry.slot, after: number) ?? entry.position + 1
            journals.visit(entry.origin, entry.slot, next, parts: parts.count)
        }
        recordDamage(parts, journals.missingRuns, of: number, into: &found)
    }

    /// Marks the damaged parts as ending before `sequence`, the first readable record after them. Parts whose end is
    /// already known stay unchanged.
    private static func setUpperBound(of parts: inout [Repairs.Part], before sequence: UInt64) {
        for index in parts.indices.reversed() {
            guard parts[index].before == .max else { return }
            parts[index].before = sequence
        }
    }

    private static func addPart(_ range: Range<Int>, after last: UInt64, in parts: inout [Repairs.Part]) {
        if let part = parts.last, part.before == .max, part.range.upperBound == range.lowerBound {
            parts[parts.count - 1].range = part.range.lowerBound..<range.upperBound
        } else {
            parts.append(Repairs.Part(range: range, after: last, before: .max))
        }
    }

    private mutating func recordDamage(
        _ parts: [Repairs.Part], _ missingRuns: [Repairs.MissingRange], of number: UInt32, into found: inout FoundDamage
    ) {
        let known = repairs.damaged[number]
        markEntries(of: number, parts)
        guard known?.parts ?? [] != parts else { return }
        let name = segments[number].name
        let news = parts.filter { part in known.map { !$0.parts.contains(part) } ?? true }
        repairs.counters.partsFound += UInt64(news.count)
        found.holes += news.map { LogHole(file: name, from: $0.range.lowerBound, to: $0.range.upperBound) }
        found.missing += missingRuns.map(\.run)
        segments[number].holes = parts.map(\.range)
        repairs.damaged[number] = Repairs.Damage(parts: parts, missingRuns: missingRuns)
        repairs.version += 1
    }

    /// Updates the `damaged` flag of every message in a segment. The flag is set if the message lies in one of `parts`,
    /// and cleared otherwise.
    private mutating func markEntries(of number: UInt32, _ parts: [Repairs.Part]) {
        for key in topics.candidates(inSegments: [number]) {
            let (damaged, whole) = topics[key]!.markDamaged(inSegment: number, parts.map(\.range))
            for entry in damaged { subtractLiveBytes(entry) }
            for entry in whole where !entry.flags.contains(.expired) { segments[number].liveBytes += Int(entry.size) }
        }
    }

    /// Subtracts the size of a damaged message from the `liveBytes` of its segment.
    mutating func subtractLiveBytes(_ entry: Entry) {
        guard entry.segment > 0, !entry.flags.contains(.expired) else { return }
        segments.subtractLiveBytes(Int(entry.size), from: entry.segment)
    }

    private func highestPositions(before number: UInt32) -> [Origin: [UInt64]] {
        var highest = VersionVector()
        for earlier in segments.order where earlier < number { highest.merge(segments[earlier].positions) }
        return Dictionary(uniqueKeysWithValues: highest.origins.map { ($0, highest.positions(of: $0)) })
    }

    private func lowestPosition(of origin: Origin, _ slot: Slot, after number: UInt32) -> UInt64? {
        for later in segments.order where later > number {
            let position = segments[later].firstPositions[origin, slot]
            if position > 0 { return position }
        }
        return nil
    }

    func firstSequence(after number: UInt32) -> UInt64 {
        segments.order.first { $0 > number }.map { segments[$0].firstSequence } ?? appendedThrough + 1
    }

    /// Decodes a record. Returns nil if it is damaged.
    static func decode(_ reader: inout ByteReader) -> Record? {
        do { return try Record.decode(from: &reader) } catch { return nil }
    }
}

/// Detects lost records while a segment is read. Each process numbers its records consecutively within each slot (a
/// hash bucket of topics). If record 7 is followed by damaged bytes and then by record 10, the damaged bytes may have
/// held records 8 and 9.
private struct JournalPositions {
    private struct Journal: Hashable {
        let origin: Origin
        let slot: Slot
    }

    private let before: [Origin: [UInt64]]
    /// The last record that was read from each journal. A journal is the sequence of records that one process wrote to
    /// one slot. `position` is the record's number in its journal. `parts` counts the damaged byte ranges that come
    /// before the record.
    private var last: [Journal: (position: UInt64, parts: Int)] = [:]
    private(set) var missingRuns: [Repairs.MissingRange] = []

    init(before: [Origin: [UInt64]]) {
        self.before = before
    }

    mutating func visit(_ origin: Origin, _ slot: Slot, _ position: UInt64, parts: Int) {
        guard position > 0 else { return }
        let journal = Journal(origin: origin, slot: slot)
        let lastSeen = last[journal] ?? (before[origin]?[Int(slot.index)] ?? 0, 0)
        if position > lastSeen.position + 1, parts > lastSeen.parts {
            missingRuns.append(
                Repairs.MissingRange(
                    run: AbsentRange(origin: origin, slot: slot, from: lastSeen.position + 1, to: position - 1),
                    parts: lastSeen.parts...parts - 1))
        }
        if position > lastSeen.position || last[journal] == nil {
            last[journal] = (max(position, lastSeen.position), parts)
        }
    }
}
