import Model

/// The result of repairing one segment.
package struct RepairSummary: Sendable, Equatable {
    package let file: String
    /// The number of records written back.
    package let records: Int
}

extension Log {
    /// Takes records that a peer sent to repair a damaged segment. The records stay in memory until all repair requests
    /// for that segment are answered. Then they are written to disk.
    package mutating func repair(_ records: [Record]) {
        for record in records {
            guard let number = segment(wanting: record, after: 0, isOpen: true) else { continue }
            repairs.damaged[number]?.addFound(record)
        }
    }

    /// Assigns each record to a damaged segment that may have contained it, for use in that segment's repair. Considers
    /// only the segments after segment `number`. Drops a record if there is no such segment.
    private mutating func moveToLaterSegments(_ records: [Record], after number: UInt32) {
        for record in records {
            guard let later = segment(wanting: record, after: number, isOpen: false) else { continue }
            repairs.damaged[later]?.addFound(record)
        }
    }

    /// Finds the damaged segment in which a record from a peer belongs.
    ///
    /// If the record's index entry is marked as damaged, that entry names the segment. Otherwise, the method searches
    /// the damaged segments with numbers above `last`, and picks the first that may have contained the record.
    private func segment(wanting record: Record, after last: UInt32, isOpen: Bool) -> UInt32? {
        if let entry = damagedEntry(of: record) { return repairs.damaged[entry.segment] == nil ? nil : entry.segment }
        return repairs.damaged.keys.sorted().first { number in
            guard number > last, let damage = repairs.damaged[number] else { return false }
            return damage.missingRuns.contains { (!isOpen || $0.state != .answered) && $0.run.holds(record) }
        }
    }

    private func damagedEntry(of record: Record) -> Entry? {
        guard let message = record.message,
            let entry = topics[TopicGeneration(name: message.topic, generation: message.generation)]?.entry(
                of: record.partition(of: message), offset: message.offset)
        else { return nil }
        return entry.flags.contains(.damaged) ? entry : nil
    }

    /// Stores the outcome of asking peers for a range of lost records.
    package mutating func resolve(_ run: AbsentRange, _ outcome: RepairOutcome) {
        for number in Array(repairs.damaged.keys) { repairs.damaged[number]?.resolve(run, outcome) }
        repairs.version += 1
    }

    /// Repairs one damaged segment. If the log is still appending to that segment, closes it first.
    ///
    /// This node asks its peers for the lost records. A segment can be repaired only after the peers have answered.
    ///
    /// - Returns: nil if no segment can be repaired yet, or if a compaction is running.
    package mutating func writeRepairs() throws(StorageError) -> RepairSummary? {
        if let failure { throw failure }
        guard !compaction.isRunning else { return nil }
        let ready = repairs.damaged.keys.sorted().first { number in
            guard let damage = repairs.damaged[number] else { return false }
            // If only the segment's header is damaged, this node can repair it without help from peers.
            let isHeader = damage.parts.count == 1 && damage.parts[0].range.lowerBound == 0
            return (!damage.found.isEmpty || isHeader) && damage.missingRuns.allSatisfy { $0.state != .requested }
        }
        guard let number = ready else { return nil }
        // Wake the reads that wait for this repair. Each will find that its records are either restored or lost.
        defer { repairs.version += 1 }
        if number == segments.order.last { try endSegment() }
        // The repair changes this segment's length, but the next segment's header still holds the old length. After a
        // restart, the log could mistake that mismatch for an unfinished write. To prevent this, first write a
        // checkpoint that says that the next segment is synced.
        try writeCheckpoint()
        return try insert(repairs.damaged[number]!, into: number)
    }

    private mutating func insert(_ damage: Repairs.Damage, into number: UInt32) throws(StorageError) -> RepairSummary {
        let segment = segments[number]
        let (placed, left) = arrange(damage, in: segment)
        var draft = SegmentDraft(of: segment, durable: durable)
        var records = placed[...]
        // An unreachable member may still have some of the missing records. Leave a hole for them, so that a later
        // repair can insert them.
        let missing = missingParts(of: damage)
        var holes: [(after: UInt64, before: UInt64)] = []
        var last = segment.firstSequence > 0 ? segment.firstSequence - 1 : 0
        func pass(to sequence: UInt64) {
            let free = last + 1..<max(last + 1, sequence)
            if !free.isEmpty, missing.contains(where: { $0.after + 1 < free.upperBound && $0.before > free.lowerBound })
            {
                draft.leaveHole()
                holes.append((last, sequence))
            }
            last = max(last, sequence)
        }
        func insert(before sequence: UInt64) {
            while let next = records.first, next.sequence < sequence {
                pass(to: next.sequence)
                var writer = ByteWriter(reservingCapacity: RecordBuffer.cost(of: next.record))
                next.record.encode(into: &writer)
                draft.append(next.record, encoded: writer.bytes[...], sequence: next.sequence)
                records.removeFirst()
            }
        }
        var (position, length) = (SegmentFormat.headerSize, RecordReader.windowSize)
        while position < segment.size {
            let step = try SegmentStep(of: segment, at: position, length: length, in: storage)
            for each in step.found {
                guard case .frame(let sequence, _, _, let range) = each, sequence > last else { continue }
                var reader = ByteReader(step.bytes[range])
                guard let record = Self.decode(&reader) else { continue }
                insert(before: sequence)
                pass(to: sequence)
                if isAlive(record, sequence: sequence) {
                    draft.append(record, encoded: step.bytes[range], sequence: sequence)
                }
            }
            (position, length) = (step.next, step.length)
        }
        insert(before: .max)
        pass(to: max(last + 1, firstSequence(after: number)))
        let file = draft.encoded()
        try writeLengths(with: draft.segment)
        try ChecksummedFile.replace(segment.name, with: file, in: storage)
        indexRewritten(draft, placed)
        keepUnavailable(damage, of: number, holes)
        moveToLaterSegments(left, after: number)
        repairs.counters.recordsRepaired += UInt64(placed.count)
        repairs.counters.segmentsRepaired += 1
        return RepairSummary(file: segment.name, records: placed.count)
    }

    /// The damaged parts that cannot be repaired yet, because a member that may have their records is unreachable.
    private func missingParts(of damage: Repairs.Damage) -> [Repairs.Part] {
        let open = damage.missingRuns.filter { $0.state == .unavailable }
        return damage.parts.enumerated().filter { index, _ in open.contains { $0.parts.contains(index) } }
            .map(\.element)
    }

    /// Gives local sequence numbers to the records that were recovered from peers. A record gets its original number if
    /// the index still knows that number. Otherwise, the record gets a free number from the damaged range. For example,
    /// if the damage lies between the readable records 10 and 14, the numbers 11 to 13 are free.
    ///
    /// A record that gets no number is returned in `left` if it may belong to another damaged segment. Otherwise it is
    /// dropped.
    private func arrange(
        _ damage: Repairs.Damage, in segment: Segment
    ) -> (placed: [(sequence: UInt64, record: Record)], left: [Record]) {
        var placed: [(sequence: UInt64, record: Record)] = []
        var elsewhere: [Record] = []
        var waiting: [(record: Record, parts: ClosedRange<Int>, last: LastLocation)] = []
        var used: Set<UInt64> = []
        var seen: Set<RecordIdentity> = []
        for record in damage.found where !isEnded(record) {
            // A record can arrive twice, because the node repeats its requests when it finds more damage.
            let identity = RecordIdentity(origin: record.origin, slot: record.slot, position: record.position)
            guard seen.insert(identity).inserted else { continue }
            if let message = record.message,
                let entry = topics[TopicGeneration(name: message.topic, generation: message.generation)]?.entry(
                    of: record.partition(of: message), offset: message.offset)
            {
                // The message is still in the index. It needs a repair only if its index entry is marked as damaged.
                // The repair puts the message back at its original place in the log.
                guard entry.flags.contains(.damaged) else { continue }
                guard entry.segment == segment.number else {
                    elsewhere.append(record)
                    continue
                }
                if used.insert(entry.sequence).inserted { placed.append((entry.sequence, record)) }
            } else if let missing = damage.missingRuns.first(where: { $0.run.holds(record) }) {
                let limit = LastLocation(segment: segment.number, part: missing.parts.upperBound)
                waiting.append((record, missing.parts, lastLocation(for: record, after: limit)))
            }
        }
        waiting.sort { ($0.record.time, $0.record.origin) < ($1.record.time, $1.record.origin) }
        for (index, part) in damage.parts.enumerated() {
            var next = part.after + 1
            // Each restored record needs an unused sequence number. This damaged part of the segment may not have
            // enough numbers for all candidates. So give priority to the records that cannot be placed in a later part.
            let here = waiting.indices.filter { waiting[$0].parts.contains(index) }.sorted { left, right in
                (waiting[left].last, left) < (waiting[right].last, right)
            }
            var chosen: [Int] = []
            var free: [UInt64] = []
            while chosen.count < here.count, next < part.before {
                if !used.contains(next) {
                    free.append(next)
                    chosen.append(here[chosen.count])
                }
                next += 1
            }
            for (sequence, index) in zip(free, chosen.sorted()) { placed.append((sequence, waiting[index].record)) }
            used.formUnion(free)
            let gone = Set(chosen)
            waiting = waiting.indices.filter { !gone.contains($0) }.map { waiting[$0] }
        }
        return (
            placed.sorted { $0.sequence < $1.sequence },
            elsewhere + waiting.filter { $0.last.segment > segment.number }.map(\.record)
        )
    }

    /// Finds the last damaged part of the log that may have held the record. Searches only the segments after
    /// `limit.segment`. Returns `limit` if it finds nothing.
    private func lastLocation(for record: Record, after limit: LastLocation) -> LastLocation {
        var last = limit
        for (number, damage) in repairs.damaged where number > last.segment {
            guard let missing = damage.missingRuns.first(where: { $0.run.holds(record) }) else { continue }
            last = LastLocation(segment: number, part: missing.parts.upperBound)
        }
        return last
    }

    private func isEnded(_ record: Record) -> Bool {
        guard let message = record.message else { return false }
        return registry.ended(message.topic) >= message.generation
    }

    /// Updates the indexes after a segment was rewritten.
    private mutating func indexRewritten(_ draft: SegmentDraft, _ placed: [(sequence: UInt64, record: Record)]) {
        let number = draft.segment.number
        segments[number] = draft.segment
        var restored: [TopicGeneration: [Partition: [(entry: Entry, message: Message, record: Record)]]] = [:]
        let back = Dictionary(uniqueKeysWithValues: placed.map { ($0.sequence, $0.record) })
        for location in draft.locations {
            if topics[location.topic]?.move(
                location.partition, sequence: location.sequence, to: location.position, size: location.size)
                == true
            {
                continue
            }
            guard let record = back[location.sequence], let message = record.message else { continue }
            let entry = Entry(
                message, of: record, sequence: location.sequence, segment: number, position: location.position,
                size: location.size)
            restored[location.topic, default: [:]][location.partition, default: []].append((entry, message, record))
            segments[number].liveBytes -= location.size
        }
        for (key, partitions) in restored.sorted(by: {
            ($0.key.name, $0.key.generation) < ($1.key.name, $1.key.generation)
        }) {
            if topics[key] == nil { topics[key] = topics.empty }
            earlyGenerations.track(key, in: registry)
            for (_, found) in partitions.sorted(by: { $0.key.origin < $1.key.origin }) {
                let sizes = topics[key]!.restore(found.sorted { $0.entry.offset < $1.entry.offset })
                segments[number].liveBytes += sizes.reduce(0, +)
            }
        }
        for (_, record) in placed {
            epochs.observe(record.origin, at: record.time)
            switch record.body {
            case .message: break
            case .topic(let change): merge(change, stamp: Stamp(time: record.time, origin: record.origin))
            case .member(let member): registry.merge(member, stamp: Stamp(time: record.time, origin: record.origin))
            case .departure(let departure):
                registry.merge(departure, stamp: Stamp(time: record.time, origin: record.origin))
            case .schedule(let change): registry.merge(change, stamp: Stamp(time: record.time, origin: record.origin))
            case .purge(let purge): merge(purge, madeAt: record.time)
            }
        }
    }

    /// Updates the list of a segment's damaged parts after a repair. A part stays on the list only if records are still
    /// missing from it, and an unreachable node may have those records.
    private mutating func keepUnavailable(
        _ damage: Repairs.Damage, of number: UInt32, _ holes: [(after: UInt64, before: UInt64)]
    ) {
        guard !holes.isEmpty else {
            repairs.damaged[number] = nil
            return
        }
        var left = Repairs.Damage(parts: [], missingRuns: [])
        for (hole, range) in zip(holes, segments[number].holes) {
            left.parts.append(Repairs.Part(range: range, after: hole.after, before: hole.before))
        }
        for missing in damage.missingRuns where missing.state == .unavailable {
            let (first, last) = (damage.parts[missing.parts.lowerBound], damage.parts[missing.parts.upperBound])
            let locations = left.parts.indices.filter {
                left.parts[$0].before > first.after + 1 && left.parts[$0].after + 1 < last.before
            }
            guard let low = locations.first, let high = locations.last else { continue }
            left.missingRuns.append(Repairs.MissingRange(run: missing.run, parts: low...high, state: .unavailable))
        }
        repairs.damaged[number] = left
    }
}

/// Identifies a record on all nodes.
private struct RecordIdentity: Hashable {
    let origin: Origin
    let slot: Slot
    let position: UInt64
}

/// When a peer resends a lost record, the log may not know which of several damaged byte ranges held it. This type
/// identifies the last of the candidate ranges. `part` is the index of that range within `segment`.
private struct LastLocation: Comparable {
    let segment: UInt32
    let part: Int

    static func < (left: LastLocation, right: LastLocation) -> Bool {
        (left.segment, left.part) < (right.segment, right.part)
    }
}
