import Model
import Testing

@Suite("An encoded record")
struct RecordCodecTests {
    private static func text(_ random: inout RandomSource) -> String {
        String((0..<Int.random(in: 0...12, using: &random)).map { _ in "abcäß✓\u{0}z".randomElement(using: &random)! })
    }

    private static func row(_ random: inout RandomSource) -> RowVersion {
        func readers() -> RowReaders { RowReaders(users: [text(&random), "ann"], groups: [text(&random)]) }
        return RowVersion(
            revision: random.next() >> 2, readers: random.next() % 2 == 0 ? nil : readers(),
            former: [.nobody, .everybody, .some(readers())].randomElement(using: &random)!)
    }

    private static func record(_ random: inout RandomSource) throws -> Record {
        let origin = Origin(node: NodeID(rawValue: random.next()), epoch: Epoch(rawValue: random.next()))
        let name = try TopicName("topic/\(Int.random(in: 0...99, using: &random))")
        let body: Record.Body
        switch Int.random(in: 0..<7, using: &random) {
        case 0:
            body = .topic(
                .created(
                    name, generation: 3, kind: .table, durability: .memory, owner: text(&random),
                    groups: [text(&random), text(&random)],
                    settings: TopicSettings(
                        retention: Retention(messages: 5, bytes: nil, seconds: 7), permission: .ownerOnly)))
        case 1:
            let revision = random.next() >> 2
            let owner = revision.isMultiple(of: 2) ? "ann" : nil
            body = .topic(.changed(name, generation: 1, revision: revision, settings: TopicSettings(), owner: owner))
        case 2: body = .topic(.destroyed(name, generation: .max - 1))
        case 3: body = .member(MemberRecord(node: origin.node, name: text(&random)))
        case 4: body = .departure(DepartureRecord(node: origin.node, name: text(&random), user: text(&random)))
        case 5: body = .purge(.forgotten(TopicFingerprint(name), generation: .max - 1))
        default:
            let isRow = random.next() % 2 == 0
            body = .message(
                Message(
                    topic: name, generation: 1, offset: random.next() >> 8, event: text(&random),
                    key: isRow || random.next() % 2 == 0 ? text(&random) : nil, publisher: text(&random),
                    source: text(&random),
                    messageID: random.next() % 2 == 0 ? nil : text(&random),
                    expiry: random.next() % 2 == 0 ? nil : WallTime(milliseconds: Int64(bitPattern: random.next())),
                    payload: (0..<Int.random(in: 0...40, using: &random)).map { _ in
                        UInt8.random(in: 0...255, using: &random)
                    }, row: isRow ? row(&random) : nil,
                    metadata: MessageMetadata(
                        contentType: isRow ? .json : [.json, .text, .bytes].randomElement(using: &random)!,
                        headers: (0..<random.next() % 2 * 3).map {
                            MessageHeader(name: text(&random), value: [UInt8($0)])
                        },
                        excludedSession: random.next() % 4 == 0 ? text(&random) : nil)))
        }
        return Record(
            origin: origin, slot: Slot(index: .random(in: 0...64, using: &random))!, position: random.next() >> 8,
            time: HybridTime(rawValue: random.next()), seen: random.next() >> 8, body: body)
    }

    private static func encoded(_ record: Record) -> [UInt8] {
        var writer = ByteWriter()
        record.encode(into: &writer)
        return writer.bytes
    }

    @Test("can be decoded without changes")
    func roundTrip() throws {
        for seed in 1...500 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            let record = try Self.record(&random)
            var reader = ByteReader(Self.encoded(record))
            let read = try Record.decode(from: &reader)
            try reader.requireEnd()
            #expect(read.body == record.body, "seed \(seed)")
            #expect(read.origin == record.origin && read.slot == record.slot && read.position == record.position)
            #expect(read.time == record.time && read.seen == record.seen)
        }
    }

    private static func message(topic: String = "news", text: String) throws -> Record {
        let message = Message(
            topic: try TopicName(topic), generation: 1, offset: 1, event: text, key: nil, publisher: text, source: text,
            messageID: nil, expiry: nil, payload: [0x31])
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 2))
        return Record(origin: origin, slot: .system, position: 1, time: .zero, seen: 0, body: .message(message))
    }

    @Test("keeps its own bytes, whichever message was decoded before it")
    func afterPrevious() throws {
        // The two spellings of "é" are equal as strings. From 128 bytes on, a length takes two bytes.
        let texts =
            ["a", "ab", "b", "\u{E9}", "e\u{301}"] + [127, 128, 129].map { String(repeating: "x", count: $0) }
        let records = try texts.map { try Self.message(topic: $0, text: $0) } + [Self.message(text: "")]
        for previous in records {
            for record in records {
                var reader = ByteReader(Self.encoded(record))
                let read = try Record.decode(from: &reader, after: previous.message)
                #expect(reader.isAtEnd && Self.encoded(read) == Self.encoded(record))
            }
        }
    }

    @Test("is refused if it ends within a name that the previous message has too")
    func truncatedAfterPrevious() throws {
        let record = try Self.message(text: "shared")
        // The reader gets a slice, so the missing bytes are still in memory behind it.
        let bytes = [0] + Self.encoded(record)
        for cut in 1..<bytes.count {
            #expect(throws: FormatError.self, "cut at \(cut)") {
                var reader = ByteReader(bytes[1..<cut])
                _ = try Record.decode(from: &reader, after: record.message)
            }
        }
    }

    @Test("is refused if it is truncated, and causes no crash if bytes are changed")
    func damage() throws {
        for seed in 1...200 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            let bytes = Self.encoded(try Self.record(&random))
            let cut = Int.random(in: 0..<bytes.count, using: &random)
            #expect(throws: FormatError.self, "seed \(seed), cut at \(cut)") {
                var reader = ByteReader(bytes[..<cut])
                _ = try Record.decode(from: &reader)
            }
            var changed = bytes
            changed[Int.random(in: 1..<bytes.count, using: &random)] ^= UInt8.random(in: 1...255, using: &random)
            var reader = ByteReader(changed)
            // Both success and an error are fine, as long as it does not crash.
            do { _ = try Record.decode(from: &reader) } catch {}
        }
    }

    @Test("is refused if a position or generation is too large to have a successor")
    func ends() throws {
        let (origin, name) = (Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 2)), try TopicName("news"))
        func read(position: UInt64 = 1, seen: UInt64 = 0, generation: UInt32 = 1) throws {
            let record = Record(
                origin: origin, slot: .system, position: position, time: .zero, seen: seen,
                body: .topic(.destroyed(name, generation: generation)))
            var reader = ByteReader(Self.encoded(record))
            _ = try Record.decode(from: &reader)
        }
        try read(position: ByteReader.ordinalLimit - 1, seen: ByteReader.ordinalLimit - 1, generation: .max - 1)
        #expect(throws: FormatError.self) { try read(position: ByteReader.ordinalLimit) }
        #expect(throws: FormatError.self) { try read(seen: .max) }
        #expect(throws: FormatError.self) { try read(generation: .max) }
    }

    @Test("with a later version is refused with an error that names the version")
    func version() throws {
        var random = RandomSource(seed: 1)
        var bytes = Self.encoded(try Self.record(&random))
        bytes[0] = 9
        #expect(throws: FormatError.unknownVersion(found: 9, known: 4)) {
            var reader = ByteReader(bytes)
            _ = try Record.decode(from: &reader)
        }
    }

    @Test("has a version that older builds refuse, if its change names an owner", arguments: [true, false])
    func ownerInChange(hasOwner: Bool) throws {
        let change = TopicChange.changed(
            try TopicName("news"), generation: 1, revision: 1, settings: TopicSettings(), owner: hasOwner ? "ann" : nil)
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 2))
        let record = Record(origin: origin, slot: .system, position: 1, time: .zero, seen: 0, body: .topic(change))
        #expect(Self.encoded(record).first == (hasOwner ? 3 : 1))
    }

    @Test("compares the names of headers as bytes")
    func headerNames() {
        let header = MessageHeader(name: "é", value: [1])
        #expect(header.isNamed("é") && !header.isNamed("e\u{301}") && !header.isNamed("è"))
        #expect(header == MessageHeader(name: "é", value: [1]) && header != MessageHeader(name: "e\u{301}", value: [1]))
    }
}
