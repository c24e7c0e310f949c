extension TopicEntry {
    /// Encodes the entry for checkpoints and snapshots.
    package func encode(into writer: inout ByteWriter) {
        writer.string(name.text)
        writer.varint(UInt64(ended))
        let generations = generations
        writer.varint(UInt64(generations.count))
        for generation in generations { generation.encode(into: &writer) }
    }

    package static func decode(from reader: inout ByteReader) throws(FormatError) -> TopicEntry {
        let name = try reader.topicName()
        let ended = try reader.generation()
        var generations: [Generation] = []
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            let generation = try Generation.decode(from: &reader)
            guard generation.number > generations.last?.number ?? ended else { throw .invalid("topic generation") }
            generations.append(generation)
        }
        return TopicEntry(name: name, ended: ended, generations: generations)
    }
}

extension TopicEntry.Generation {
    /// Writes the generation's number and a byte of flags. The flags say which parts follow:
    /// - 1: the properties that were fixed when the topic was created.
    /// - 2: the topic's initial settings, stamped with the creation time. If this node does not know them, it writes
    ///   the first entry of `changes` whose `owner` is nil instead.
    /// - 4: the entries of `changes` whose `owner` is set.
    fileprivate func encode(into writer: inout ByteWriter) {
        var settings = changes.first { $0.owner == nil }
        if let creation, let initialSettings {
            settings = TopicEntry.Settings(revision: 0, stamp: creation.stamp, value: initialSettings, owner: nil)
        }
        writer.varint(UInt64(number))
        writer.u8((creation == nil ? 0 : 1) | (settings == nil ? 0 : 2) | (hasOwnersInChanges ? 4 : 0))
        creation?.encode(into: &writer)
        settings?.encode(into: &writer)
        guard hasOwnersInChanges else { return }
        writer.varint(UInt64(changes.count { $0.owner != nil }))
        for change in changes where change.owner != nil { change.encode(into: &writer) }
    }

    fileprivate static func decode(from reader: inout ByteReader) throws(FormatError) -> Self {
        var generation = Self(number: try reader.generation())
        let flags = try reader.u8()
        guard flags < 8 else { throw .invalid("topic generation") }
        if flags & 1 != 0 { generation.creation = try TopicEntry.Creation.decode(from: &reader) }
        var changes: [TopicEntry.Settings] = []
        if flags & 2 != 0 {
            let settings = try TopicEntry.Settings.decode(from: &reader, hasOwner: false)
            if settings.revision == 0, settings.stamp == generation.creation?.stamp {
                generation.initialSettings = settings.value
            } else {
                changes.append(settings)
            }
        }
        if flags & 4 != 0 {
            for _ in 0..<(try reader.count(upTo: reader.remaining)) {
                changes.append(try TopicEntry.Settings.decode(from: &reader, hasOwner: true))
            }
        }
        generation.add(changes)
        return generation
    }
}

extension TopicEntry.Creation {
    fileprivate func encode(into writer: inout ByteWriter) {
        stamp.encode(into: &writer)
        writer.u8(kind.rawValue)
        writer.u8(durability.rawValue)
        writer.string(owner)
        writer.varint(UInt64(groups.count))
        for group in groups { writer.string(group) }
    }

    fileprivate static func decode(from reader: inout ByteReader) throws(FormatError) -> Self {
        let stamp = try Stamp.decode(from: &reader)
        guard let kind = TopicDefinition.Kind(rawValue: try reader.u8()) else { throw .invalid("topic kind") }
        guard let durability = TopicDefinition.Durability(rawValue: try reader.u8()) else {
            throw .invalid("topic durability")
        }
        let owner = try reader.string()
        var groups: [String] = []
        for _ in 0..<(try reader.count(upTo: 1_024)) { groups.append(try reader.string()) }
        return Self(stamp: stamp, kind: kind, durability: durability, owner: owner, groups: groups)
    }
}

extension TopicEntry.Settings {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.varint(revision)
        stamp.encode(into: &writer)
        value.encode(into: &writer)
        if let owner { writer.string(owner) }
    }

    fileprivate static func decode(from reader: inout ByteReader, hasOwner: Bool) throws(FormatError) -> Self {
        Self(
            revision: try reader.revision(), stamp: try Stamp.decode(from: &reader),
            value: try TopicSettings.decode(from: &reader), owner: hasOwner ? try reader.string() : nil)
    }
}

extension Stamp {
    package func encode(into writer: inout ByteWriter) {
        writer.u64(time.rawValue)
        writer.u64(origin.node.rawValue)
        writer.u64(origin.epoch.rawValue)
    }

    package static func decode(from reader: inout ByteReader) throws(FormatError) -> Stamp {
        Stamp(time: HybridTime(rawValue: try reader.u64()), origin: try reader.origin())
    }
}

extension Registry {
    /// Encodes all topics and members, sorted.
    ///
    /// Three flags add sections that older format versions do not have:
    ///
    /// - `withDepartures` adds the members that were removed from the cluster.
    /// - `withSchedules` adds the schedules.
    /// - `withPurges` adds the hashes that replace the names of deleted topics.
    package func encode(
        into writer: inout ByteWriter, withDepartures: Bool, withSchedules: Bool = false, withPurges: Bool = false
    ) {
        writer.varint(UInt64(entries.count))
        for entry in sortedEntries { entry.encode(into: &writer) }
        encodeAfterTopics(
            into: &writer, withDepartures: withDepartures, withSchedules: withSchedules, withPurges: withPurges)
    }

    /// Encodes the sections that follow the topics. The caller must first write the number of entries, and then the
    /// ``sortedEntries``.
    package func encodeAfterTopics(
        into writer: inout ByteWriter, withDepartures: Bool, withSchedules: Bool, withPurges: Bool
    ) {
        writer.varint(UInt64(members.count))
        for (node, member) in members.sorted(by: { $0.key < $1.key }) {
            writer.u64(node.rawValue)
            writer.string(member.name)
            member.stamp.encode(into: &writer)
        }
        guard withDepartures else { return }
        writer.varint(UInt64(departed.count))
        for (_, departure) in departed.sorted(by: { $0.key < $1.key }) {
            departure.record.encode(into: &writer)
            departure.stamp.encode(into: &writer)
        }
        guard withSchedules else { return }
        writer.varint(UInt64(schedules.reduce(0) { $0 + $1.value.checkpointChanges(id: $1.key).count }))
        for (id, entry) in schedules.sorted(by: { $0.key < $1.key }) {
            for change in entry.checkpointChanges(id: id) {
                change.encode(into: &writer)
                entry.stamp.encode(into: &writer)
            }
        }
        guard withPurges else { return }
        let purges = purges
        writer.varint(UInt64(purges.count))
        for purge in purges { purge.encode(into: &writer) }
    }

    package static func decode(
        from reader: inout ByteReader, withDepartures: Bool, withSchedules: Bool = false, withPurges: Bool = false
    ) throws(FormatError) -> Registry {
        var registry = Registry()
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            registry.merge(try TopicEntry.decode(from: &reader))
        }
        try registry.decodeAfterTopics(
            from: &reader, withDepartures: withDepartures, withSchedules: withSchedules, withPurges: withPurges)
        return registry
    }

    /// Decodes the sections that follow the topics, and merges them into the registry.
    package mutating func decodeAfterTopics(
        from reader: inout ByteReader, withDepartures: Bool, withSchedules: Bool, withPurges: Bool
    ) throws(FormatError) {
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            let node = NodeID(rawValue: try reader.u64())
            let member = MemberRecord(node: node, name: try reader.string())
            merge(member, stamp: try Stamp.decode(from: &reader))
        }
        guard withDepartures else { return }
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            let departure = try DepartureRecord.decode(from: &reader)
            merge(departure, stamp: try Stamp.decode(from: &reader))
        }
        guard withSchedules else { return }
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            let change = try ScheduleChange.decode(from: &reader)
            merge(change, stamp: try Stamp.decode(from: &reader))
        }
        guard withPurges else { return }
        for _ in 0..<(try reader.count(upTo: reader.remaining)) { merge(try PurgeRecord.decode(from: &reader)) }
    }
}

extension PurgeRecord {
    func encode(into writer: inout ByteWriter) {
        switch self {
        case .begun: writer.u8(1)
        case .forgotten(let fingerprint, let generation):
            writer.u8(2)
            writer.u64(fingerprint.high)
            writer.u32(fingerprint.low)
            writer.varint(UInt64(generation))
        }
    }

    static func decode(from reader: inout ByteReader) throws(FormatError) -> PurgeRecord {
        switch try reader.u8() {
        case 1: return .begun
        case 2:
            let fingerprint = TopicFingerprint(high: try reader.u64(), low: try reader.u32())
            return .forgotten(fingerprint, generation: try reader.generation())
        default: throw .invalid("purge")
        }
    }
}
