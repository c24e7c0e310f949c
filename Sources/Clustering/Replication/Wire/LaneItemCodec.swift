import Model

// Each item is encoded as its kind, followed by its fields.

extension LaneItem {
    /// Encodes the item. `version` must be a version of the wire format that supports this kind of item.
    ///
    /// - Parameter includesFormerRow: whether to include the last value of a deleted table row.
    func encode(into writer: inout ByteWriter, version: UInt8, includesFormerRow: Bool = true) {
        switch self {
        case .start(let vector, let epoch):
            writer.u8(1)
            writer.u64(epoch.rawValue)
            vector.encode(into: &writer)
        case .record(let record):
            if includesFormerRow, version >= WireVersions.formerRows, let former = record.message?.formerPayload {
                writer.u8(22)
                writer.lengthPrefixed(former)
            } else {
                writer.u8(2)
            }
            record.readable(in: version).encode(into: &writer)
        case .absent(let run):
            writer.u8(3)
            writer.absentRange(run)
        case .vector(let vector):
            writer.u8(4)
            vector.encode(into: &writer)
        case .pull(let origin, let positions):
            writer.u8(5)
            writer.origin(origin)
            for position in positions { writer.varint(position) }
        case .pulled(let origin):
            writer.u8(6)
            writer.origin(origin)
        case .pulse(let digest, let interest, let presence):
            // In version 2, a heartbeat has no presence version.
            writer.u8(version < WireVersions.presence ? 7 : 17)
            writer.u64(digest)
            writer.varint(interest)
            if version >= WireVersions.presence { writer.varint(presence ?? 0) }
        case .interest(let base, let version, let added, let removed):
            writer.u8(8)
            writer.varint(base)
            writer.varint(version)
            writer.list(added) { $0.string($1.text) }
            writer.list(removed) { $0.string($1.text) }
        case .interestConfirmed(let version, let marks):
            writer.u8(9)
            writer.varint(version)
            writer.highWatermarks(marks)
        case .subscribers(let counts):
            writer.u8(10)
            writer.list(counts.sorted(by: { $0.key < $1.key })) {
                $0.string($1.key.text)
                $0.varint($1.value)
            }
        case .highWatermarks(let marks):
            writer.u8(11)
            writer.highWatermarks(marks)
        case .fetch(let memoryPartition, let after):
            writer.u8(12)
            writer.memoryPartition(memoryPartition)
            writer.varint(after)
        case .lost(let memoryPartition, let offsets):
            writer.u8(13)
            writer.memoryPartition(memoryPartition)
            writer.varint(offsets.lowerBound)
            writer.varint(offsets.upperBound)
        case .fetched(let memoryPartition):
            writer.u8(14)
            writer.memoryPartition(memoryPartition)
        case .presence(let base, let changes):
            let hasVersions = version >= WireVersions.topicVersions
            writer.u8(hasVersions ? 24 : 15)
            writer.varint(base)
            writer.list(changes) { $0.change($1, hasVersions: hasVersions) }
        case .presenceSet(let setVersion, let isFirst, let isLast, let entries):
            let hasVersions = version >= WireVersions.topicVersions
            writer.u8(hasVersions ? 25 : 16)
            writer.varint(setVersion)
            writer.u8((isFirst ? 1 : 0) | (isLast ? 2 : 0))
            writer.list(entries) { $0.change(.set($1.key, $1.entry), hasVersions: hasVersions) }
        case .peerMessage(let loop, let bytes):
            writer.u8(18)
            writer.varint(UInt64(loop))
            writer.lengthPrefixed(bytes)
        case .repair(let run):
            writer.u8(19)
            writer.absentRange(run)
        case .repaired(let run):
            writer.u8(20)
            writer.absentRange(run)
        case .clock(let time):
            writer.u8(21)
            writer.varint(UInt64(clamping: time.milliseconds))
        case .deferSync: writer.u8(23)
        case .shortOfMemory(.low): writer.u8(26)
        case .shortOfMemory(let severity):
            writer.u8(27)
            writer.u8(severity.rawValue)
        case .probe(let probe):
            writer.u8(28)
            writer.lossProbe(probe)
        case .probeEcho(let probe):
            writer.u8(29)
            writer.lossProbe(probe)
        case .receiving: writer.u8(30)
        }
    }

    /// - Parameter previous: see `Record.decode(from:after:)`.
    static func decode(from reader: inout ByteReader, after previous: Message?) throws(FormatError) -> LaneItem {
        let kind = try reader.u8()
        switch kind {
        case 1:
            let epoch = Epoch(rawValue: try reader.u64())
            return .start(try VersionVector.decode(from: &reader), epoch: epoch)
        case 2: return .record(try Record.decode(from: &reader, after: previous))
        case 3: return .absent(try reader.absentRun())
        case 4: return .vector(try VersionVector.decode(from: &reader))
        case 5:
            let origin = try reader.origin()
            var positions: [UInt64] = []
            for _ in 0..<Slot.count { positions.append(try reader.ordinal()) }
            return .pull(origin, after: positions)
        case 6: return .pulled(try reader.origin())
        case 7: return .pulse(digest: try reader.u64(), interest: try reader.ordinal(), presence: nil)
        case 17:
            return .pulse(
                digest: try reader.u64(), interest: try reader.ordinal(), presence: try reader.ordinal())
        case 8:
            return .interest(
                base: try reader.ordinal(), version: try reader.ordinal(), added: try reader.filters(),
                removed: try reader.filters())
        case 9:
            let version = try reader.ordinal()
            return .interestConfirmed(version: version, highWatermarks: try reader.highWatermarks())
        case 10:
            var counts: [TopicName: UInt64] = [:]
            for _ in 0..<(try reader.count(upTo: maximumEntries)) {
                counts[try reader.topicName()] = UInt64(try reader.count(upTo: Int(UInt32.max)))
            }
            return .subscribers(counts)
        case 11: return .highWatermarks(try reader.highWatermarks())
        case 12: return .fetch(try reader.memoryPartition(), after: try reader.ordinal())
        case 13:
            let memoryPartition = try reader.memoryPartition()
            let (from, to) = (try reader.ordinal(), try reader.ordinal())
            guard from >= 1, from <= to else { throw .invalid("lost offsets") }
            return .lost(memoryPartition, from...to)
        case 14: return .fetched(try reader.memoryPartition())
        case 15, 24: return .presence(base: try reader.ordinal(), try reader.changes(hasVersions: kind == 24))
        case 16, 25:
            let (version, flags) = (try reader.ordinal(), try reader.u8())
            guard flags <= 3 else { throw .invalid("presence flags") }
            return .presenceSet(
                version: version, isFirst: flags & 1 != 0, isLast: flags & 2 != 0,
                try reader.entries(hasVersions: kind == 25))
        case 18:
            let loop = try reader.count(upTo: maximumEntries)
            return .peerMessage(loop: loop, Array(try reader.lengthPrefixed()))
        case 19: return .repair(try reader.absentRun())
        case 20: return .repaired(try reader.absentRun())
        case 22:
            let former = Array(try reader.lengthPrefixed())
            let record = try Record.decode(from: &reader)
            guard let message = record.message, message.isRowEnd else { throw .invalid("former value of no row") }
            return .record(record.with(.message(message.withFormer(former))))
        case 21: return .clock(WallTime(milliseconds: Int64(clamping: try reader.varint())))
        case 23: return .deferSync
        case 26: return .shortOfMemory(.low)
        case 27:
            guard let severity = ShortageSeverity(rawValue: try reader.u8()), severity != .low else {
                throw .invalid("severity of a memory shortage")
            }
            return .shortOfMemory(severity)
        case 28: return .probe(try reader.lossProbe())
        case 29: return .probeEcho(try reader.lossProbe())
        case 30: return .receiving
        default: throw .invalid("lane item kind \(kind)")
        }
    }
}

extension ByteWriter {
    fileprivate mutating func lossProbe(_ probe: LossProbe) {
        varint(probe.lastFrame)
        varint(probe.resendCount)
    }

    fileprivate mutating func origin(_ origin: Origin) {
        u64(origin.node.rawValue)
        u64(origin.epoch.rawValue)
    }

    fileprivate mutating func absentRange(_ run: AbsentRange) {
        origin(run.origin)
        u8(run.slot.index)
        varint(run.from)
        varint(run.to)
    }

    fileprivate mutating func memoryPartition(_ memoryPartition: MemoryPartition) {
        string(memoryPartition.topic.text)
        origin(memoryPartition.partition.origin)
        varint(UInt64(memoryPartition.partition.generation))
    }

    fileprivate mutating func highWatermarks(_ marks: [HighWatermark]) {
        list(marks) {
            $0.memoryPartition($1.memoryPartition)
            $0.varint($1.offset)
        }
    }

    /// Encodes a presence change.
    ///
    /// - Parameter hasVersions: whether to write the topic's generation and version too.
    fileprivate mutating func change(_ change: PresenceChange, hasVersions: Bool) {
        let key = change.key
        switch change {
        case .set(_, let entry):
            u8(key.scope.kind.rawValue << 1 | 1)
            string(key.scope.topic.text)
            string(key.connection)
            string(entry.user)
            varint(UInt64(clamping: entry.since.milliseconds))
            lengthPrefixed(entry.state)
            guard hasVersions else { return }
            varint(UInt64(entry.generation ?? 0))
            u8(entry.topicVersion == nil ? 0 : 1)
            entry.topicVersion?.encode(into: &self)
        case .remove:
            u8(key.scope.kind.rawValue << 1)
            string(key.scope.topic.text)
            string(key.connection)
        }
    }

    fileprivate mutating func list<Element>(_ elements: [Element], _ write: (inout ByteWriter, Element) -> Void) {
        varint(UInt64(elements.count))
        for element in elements { write(&self, element) }
    }
}

extension ByteReader {
    fileprivate mutating func lossProbe() throws(FormatError) -> LossProbe {
        LossProbe(lastFrame: try ordinal(), resendCount: try ordinal())
    }

    fileprivate mutating func absentRun() throws(FormatError) -> AbsentRange {
        let origin = try origin()
        guard let slot = Slot(index: try u8()) else { throw .invalid("slot") }
        let run = AbsentRange(origin: origin, slot: slot, from: try ordinal(), to: try ordinal())
        guard run.from >= 1, run.from <= run.to else { throw .invalid("absent run") }
        return run
    }

    fileprivate mutating func filters() throws(FormatError) -> [TopicFilter] {
        var filters: [TopicFilter] = []
        for _ in 0..<(try count(upTo: LaneItem.maximumEntries)) {
            do { filters.append(try TopicFilter(try string())) } catch { throw .invalid("topic filter") }
        }
        return filters
    }

    fileprivate mutating func memoryPartition() throws(FormatError) -> MemoryPartition {
        let topic = try topicName()
        let origin = try origin()
        let generation = try generation()
        return MemoryPartition(topic: topic, partition: Partition(origin: origin, generation: generation))
    }

    fileprivate mutating func change(hasVersions: Bool) throws(FormatError) -> PresenceChange {
        let head = try u8()
        guard let kind = PresenceScope.Kind(rawValue: head >> 1) else { throw .invalid("presence kind") }
        let key = PresenceKey(kind, in: try topicName(), connection: try string())
        guard head & 1 == 1 else { return .remove(key) }
        let user = try string()
        guard let since = Int64(exactly: try varint()) else { throw .invalid("presence time") }
        var entry = PresenceEntry(user: user, since: WallTime(milliseconds: since), state: Array(try lengthPrefixed()))
        if hasVersions {
            let generation = UInt32(try count(upTo: Int(UInt32.max)))
            entry.generation = generation == 0 ? nil : generation
            if try count(upTo: 1) == 1 { entry.topicVersion = try TopicVersion.decode(from: &self) }
        }
        return .set(key, entry)
    }

    fileprivate mutating func changes(hasVersions: Bool) throws(FormatError) -> [PresenceChange] {
        var changes: [PresenceChange] = []
        for _ in 0..<(try count(upTo: LaneItem.maximumEntries)) { changes.append(try change(hasVersions: hasVersions)) }
        return changes
    }

    fileprivate mutating func entries(hasVersions: Bool) throws(FormatError) -> [(
        key: PresenceKey, entry: PresenceEntry
    )] {
        var entries: [(key: PresenceKey, entry: PresenceEntry)] = []
        for change in try changes(hasVersions: hasVersions) {
            guard case .set(let key, let entry) = change else { throw .invalid("presence set") }
            entries.append((key, entry))
        }
        return entries
    }

    fileprivate mutating func highWatermarks() throws(FormatError) -> [HighWatermark] {
        var marks: [HighWatermark] = []
        for _ in 0..<(try count(upTo: LaneItem.maximumEntries)) {
            let memoryPartition = try self.memoryPartition()
            marks.append(
                HighWatermark(topic: memoryPartition.topic, partition: memoryPartition.partition, offset: try ordinal())
            )
        }
        return marks
    }
}
