extension Record {
    /// The newest version of the record format. Every encoded record starts with its version.
    ///
    /// Each record uses the lowest possible version, so that older nodes can read it. Messages with ``MessageMetadata``
    /// need version 2, topic changes that include an owner need version 3, and schedules with readers need version 4.
    package static let formatVersion: UInt8 = 4

    /// The format version in which this record is encoded.
    ///
    /// Increase the version whenever you add something to the format, so that older builds refuse to open the log. If
    /// you kept the version, an older build would treat the new records as damaged and skip them. It could then miss an
    /// important change, such as a topic becoming private.
    private var encodedVersion: UInt8 {
        if case .topic(.changed(_, _, _, _, _?)) = body { return 3 }
        if case .schedule(.created(let schedule)) = body, schedule.readers != nil { return 4 }
        return message?.metadata == nil ? 1 : 2
    }

    /// Encodes the record; the format is the same on disk and on the wire. The fields are: version, kind, origin,
    /// epoch, slot, position, time, seen, body.
    package func encode(into writer: inout ByteWriter) {
        writer.fields(upTo: 8 * FieldWriter.numberLimit) { fields in
            fields.u8(encodedVersion)
            fields.u8(body.kind)
            fields.u64(origin.node.rawValue)
            fields.u64(origin.epoch.rawValue)
            fields.u8(slot.index)
            fields.varint(position)
            fields.u64(time.rawValue)
            fields.varint(seen)
        }
        switch body {
        case .message(let message): message.encode(into: &writer)
        case .topic(let change): change.encode(into: &writer)
        case .member(let member):
            writer.u64(member.node.rawValue)
            writer.string(member.name)
        case .departure(let departure): departure.encode(into: &writer)
        case .schedule(let change): change.encode(into: &writer)
        case .purge(let purge): purge.encode(into: &writer)
        }
    }

    /// Decodes one record. Throws if a field is missing, too long or invalid.
    ///
    /// - Parameter previous: the message that was decoded just before. Consecutive messages often have the same topic,
    ///   event and publisher. The new message then shares these names, which saves checking and copying them.
    package static func decode(
        from reader: inout ByteReader, after previous: Message? = nil
    ) throws(FormatError) -> Record {
        let version = try reader.u8()
        guard (1...formatVersion).contains(version) else { throw .unknownVersion(found: version, known: formatVersion) }
        let kind = try reader.u8()
        guard version != 2 || kind == 1 else { throw .invalid("metadata in a record that is not a message") }
        guard version != 3 || kind == 2 else { throw .invalid("owner in a record that does not change a topic") }
        guard version != 4 || kind == 7 else { throw .invalid("readers in a record that is not a schedule") }
        let origin = try reader.origin()
        guard let slot = Slot(index: try reader.u8()) else { throw .invalid("slot") }
        let position = try reader.ordinal()
        let time = HybridTime(rawValue: try reader.u64())
        let seen = try reader.ordinal()
        let body: Body
        switch kind {
        case 1: body = .message(try Message.decode(from: &reader, hasMetadata: version == 2, after: previous))
        case 2: body = .topic(try TopicChange.decode(from: &reader))
        case 3: body = .member(MemberRecord(node: NodeID(rawValue: try reader.u64()), name: try reader.string()))
        case 4: body = .departure(try DepartureRecord.decode(from: &reader))
        case 7: body = .schedule(try ScheduleChange.decode(from: &reader))
        case 8: body = .purge(try PurgeRecord.decode(from: &reader))
        default: throw .invalid("record kind \(kind)")
        }
        return Record(origin: origin, slot: slot, position: position, time: time, seen: seen, body: body)
    }
}

extension Record.Body {
    fileprivate var kind: UInt8 {
        switch self {
        case .message: 1
        case .topic: 2
        case .member: 3
        case .departure: 4
        case .schedule: 7
        case .purge: 8
        }
    }
}

extension Message {
    /// One bit for each optional field that is present.
    private var flags: UInt8 {
        (key == nil ? 0 : 1) | (messageID == nil ? 0 : 2) | (expiry == nil ? 0 : 4) | (row == nil ? 0 : 8)
    }

    fileprivate func encode(into writer: inout ByteWriter) {
        let text = topic.text.utf8.count + event.utf8.count + (key?.utf8.count ?? 0) + (messageID?.utf8.count ?? 0)
        writer.fields(upTo: 8 * FieldWriter.numberLimit + text) { fields in
            fields.string(topic.text)
            fields.varint(UInt64(generation))
            fields.varint(offset)
            fields.string(event)
            fields.u8(flags)
            if let key { fields.string(key) }
            if let messageID { fields.string(messageID) }
            if let expiry { fields.u64(UInt64(bitPattern: expiry.milliseconds)) }
        }
        metadata?.encode(into: &writer)
        let length = publisher.utf8.count + source.utf8.count + payload.count
        writer.fields(upTo: 3 * FieldWriter.numberLimit + length) { fields in
            fields.string(publisher)
            fields.string(source)
            payload.withUnsafeBufferPointer { fields.lengthPrefixed($0) }
        }
        row?.encode(into: &writer)
    }

    fileprivate static func decode(
        from reader: inout ByteReader, hasMetadata: Bool, after previous: Message?
    ) throws(FormatError) -> Message {
        let topic = if let previous, reader.skip(previous.topic.text) { previous.topic } else { try reader.topicName() }
        let generation = try reader.generation()
        let offset = try reader.ordinal()
        let event = try reader.string(expecting: previous?.event ?? "")
        let flags = try reader.u8()
        guard flags < 16 else { throw .invalid("message flags") }
        guard flags & 9 != 8 else { throw .invalid("row without a key") }
        let key: String? = flags & 1 == 0 ? nil : try reader.string()
        let messageID: String? = flags & 2 == 0 ? nil : try reader.string()
        let expiry: WallTime? = flags & 4 == 0 ? nil : WallTime(milliseconds: Int64(bitPattern: try reader.u64()))
        let metadata: MessageMetadata? = hasMetadata ? try MessageMetadata.decode(from: &reader) : nil
        guard flags & 8 == 0 || metadata?.contentType ?? .json == .json else { throw .invalid("row that is not JSON") }
        return Message(
            topic: topic, generation: generation, offset: offset, event: event, key: key,
            publisher: try reader.string(expecting: previous?.publisher ?? ""),
            source: try reader.string(expecting: previous?.source ?? ""), messageID: messageID, expiry: expiry,
            payload: try reader.copiedLengthPrefixed(),
            row: flags & 8 == 0 ? nil : try RowVersion.decode(from: &reader), metadata: metadata)
    }
}

extension TopicChange {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .created(let name, let generation, let kind, let durability, let owner, let groups, let settings):
            writer.u8(1)
            writer.string(name.text)
            writer.varint(UInt64(generation))
            writer.u8(kind.rawValue)
            writer.u8(durability.rawValue)
            writer.string(owner)
            writer.varint(UInt64(groups.count))
            for group in groups { writer.string(group) }
            settings.encode(into: &writer)
        case .changed(let name, let generation, let revision, let settings, let owner):
            writer.u8(owner == nil ? 2 : 4)
            writer.string(name.text)
            writer.varint(UInt64(generation))
            writer.varint(revision)
            settings.encode(into: &writer)
            if let owner { writer.string(owner) }
        case .destroyed(let name, let generation):
            writer.u8(3)
            writer.string(name.text)
            writer.varint(UInt64(generation))
        }
    }

    fileprivate static func decode(from reader: inout ByteReader) throws(FormatError) -> TopicChange {
        let action = try reader.u8()
        let name = try reader.topicName()
        let generation = try reader.generation()
        switch action {
        case 1:
            guard let kind = TopicDefinition.Kind(rawValue: try reader.u8()) else { throw .invalid("topic kind") }
            guard let durability = TopicDefinition.Durability(rawValue: try reader.u8()) else {
                throw .invalid("topic durability")
            }
            let owner = try reader.string()
            var groups: [String] = []
            for _ in 0..<(try reader.count(upTo: TopicDefinition.maximumGroups)) { groups.append(try reader.string()) }
            return .created(
                name, generation: generation, kind: kind, durability: durability, owner: owner, groups: groups,
                settings: try TopicSettings.decode(from: &reader))
        case 2, 4:
            return .changed(
                name, generation: generation, revision: try reader.revision(),
                settings: try TopicSettings.decode(from: &reader), owner: action == 4 ? try reader.string() : nil)
        case 3: return .destroyed(name, generation: generation)
        default: throw .invalid("topic change \(action)")
        }
    }
}

extension DepartureRecord {
    func encode(into writer: inout ByteWriter) {
        writer.u64(node.rawValue)
        writer.string(name)
        writer.string(user)
    }

    static func decode(from reader: inout ByteReader) throws(FormatError) -> DepartureRecord {
        DepartureRecord(node: NodeID(rawValue: try reader.u64()), name: try reader.string(), user: try reader.string())
    }
}

extension TopicSettings {
    /// Encodes the retention limits and the permission mask. Each limit is written as its value plus 1, so that 0 can
    /// mean unlimited.
    package func encode(into writer: inout ByteWriter) {
        for limit in [retention.messages, retention.bytes, retention.seconds] {
            writer.varint(limit.map { $0 &+ 1 } ?? 0)
        }
        writer.u32(permission.rawValue)
    }

    package static func decode(from reader: inout ByteReader) throws(FormatError) -> TopicSettings {
        func limit(_ raw: UInt64) -> UInt64? { raw == 0 ? nil : raw - 1 }
        let retention = Retention(
            messages: limit(try reader.varint()), bytes: limit(try reader.varint()), seconds: limit(try reader.varint())
        )
        guard let mask = PermissionMask(rawValue: try reader.u32()) else { throw .invalid("permission mask") }
        return TopicSettings(retention: retention, permission: mask)
    }
}

extension ByteReader {
    /// Reads the revision of topic settings or of a row. Rejects huge values, so that the next revision cannot
    /// overflow.
    mutating func revision() throws(FormatError) -> UInt64 {
        let revision = try varint()
        guard revision < 1 << 62 else { throw .invalid("revision") }
        return revision
    }

    /// Reads a node and an epoch (16 bytes).
    package mutating func origin() throws(FormatError) -> Origin {
        Origin(node: NodeID(rawValue: try u64()), epoch: Epoch(rawValue: try u64()))
    }

    /// Reads and validates a topic name.
    package mutating func topicName() throws(FormatError) -> TopicName {
        let text = try string()
        do { return try TopicName(text) } catch { throw .invalid("topic name") }
    }
}
