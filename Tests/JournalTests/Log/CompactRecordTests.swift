import Journal
import Model
import Simulator
import Testing

@Suite("The only message of a memory topic")
struct CompactRecordTests {
    private var author = Author()
    private let storage = MemoryStorage()

    /// The fields in which the messages of these tests differ.
    fileprivate struct Sample {
        var origin = Origin.first
        var event = "caf\u{E9}"
        var publisher = "ann"
        var source = "s1"
        var key: String?
        var metadata: MessageMetadata?
    }

    /// Creates a topic with one message, and returns the message's record.
    private mutating func store(_ sample: Sample, as name: TopicName, in log: inout Log) throws -> Record {
        let creation = author.creation(name, durability: .memory)
        let next = author.message(sample.origin, topic: name, isOfMemory: true)
        let message = Message(
            topic: name, generation: 1, offset: 1, event: sample.event, key: sample.key, publisher: sample.publisher,
            source: sample.source, messageID: nil, expiry: nil, payload: Array("\(next.sequence)".utf8),
            metadata: sample.metadata)
        let record = Record(
            origin: sample.origin, slot: next.record.slot, position: 0, time: next.record.time,
            seen: creation.record.position, body: .message(message))
        try log.store([creation, Sequenced(sequence: next.sequence, record: record)])
        return record
    }

    private static func encoded(_ record: Record) -> [UInt8] {
        var writer = ByteWriter()
        record.encode(into: &writer)
        return writer.bytes
    }

    @Test("is kept without its record object")
    mutating func compact() throws {
        var log = try Log.open(storage).log
        let original = try store(Sample(), as: .news, in: &log)
        let isOriginal = try log.follow().messages.map { $0.record === original }
        #expect(isOriginal == [false])
    }

    @Test("keeps every field, also if the previous topic's message differs in only one")
    mutating func fields() throws {
        var log = try Log.open(storage).log
        let variants: [Sample] = [
            Sample(), Sample(origin: .second), Sample(event: "cafe\u{301}"), Sample(publisher: "bob"),
            Sample(source: "s2"), Sample(key: "k"),
            Sample(metadata: MessageMetadata(contentType: .json, excludedSession: "s3")),
        ]
        for (number, variant) in variants.enumerated() {
            _ = try store(Sample(), as: .topic("before-\(number)"), in: &log)
            let name = TopicName.topic("room-\(number)")
            let expected = Self.encoded(try store(variant, as: name, in: &log))
            let found = try log.follow(name).messages.map { Self.encoded($0.record) }
            #expect(found == [expected], "variant \(number)")
        }
    }

    @Test("keeps the spelling of its topic if a reader uses another one", arguments: [0, 1])
    mutating func spelling(written: Int) throws {
        var log = try Log.open(storage).log
        let names = [TopicName.topic("caf\u{E9}"), TopicName.topic("cafe\u{301}")]
        let expected = Self.encoded(try store(Sample(), as: names[written], in: &log))
        let found = try log.follow(names[1 - written]).messages.map { Self.encoded($0.record) }
        #expect(found == [expected])
    }
}
