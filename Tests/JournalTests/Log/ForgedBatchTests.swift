import Journal
import Model
import Simulator
import Testing

@Suite("A damaged log with a payload that looks like a batch of records")
struct ForgedBatchTests {
    private static let segmentHeaderSize = 32
    private static let batchHeaderSize = 36
    private static let forgedTopic = TopicName.topic("forged")

    private var author = Author()
    private let storage = MemoryStorage()
    private var segment: String { SegmentName.first(in: storage) }

    /// Batches that create `forgedTopic`, and claim that the whole log is durable.
    private static func forgery(salt: BatchSalt = BatchSalt(randomBits: 666)) throws -> [UInt8] {
        var (settings, forger) = (LogSettings(), Author(sequence: 1_000))
        settings.salt = salt
        let storage = MemoryStorage()
        var log = try Log.open(storage, settings: settings).log
        try log.store([forger.creation(forgedTopic, origin: .third)])
        try log.store([forger.message(.third, topic: forgedTopic)])
        return Array(try #require(storage.contents[SegmentName.first(in: storage)]).dropFirst(segmentHeaderSize))
    }

    /// Stores `payload` in a batch whose header is damaged.
    private mutating func storeDamaged(_ payload: [UInt8], in log: inout Log) throws {
        let start = try #require(storage.contents[segment]).count
        try log.store([author.message(bytes: payload)])
        storage.flip(bit: 0, ofByte: start, in: segment)
    }

    @Test("accepts the forged records after a torn write only if the forger knew the salt", arguments: [false, true])
    mutating func tornWrite(knowsSalt: Bool) throws {
        var log = try Log.open(storage).log
        try log.store([author.creation()])
        try storeDamaged(knowsSalt ? Self.forgery(salt: LogSettings().salt) : Self.forgery(), in: &log)
        let recovered = try Log.open(storage).recovered
        #expect((recovered.registry.topic(Self.forgedTopic) != nil) == knowsSalt)
        #expect(recovered.lastSequence == (knowsSalt ? 1_002 : 1))
    }

    @Test("keeps the real records after the damage, even if the node has restarted with another salt")
    mutating func badSector() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation()])
        try log.close()
        var settings = LogSettings()
        settings.salt = BatchSalt(randomBits: 7)
        log = try Log.open(storage, settings: settings).log
        try storeDamaged(Self.forgery(), in: &log)
        try log.store([author.message()])
        var (reopened, recovered) = try Log.open(storage)
        #expect(recovered.registry.topic(Self.forgedTopic) == nil && recovered.holes.count == 1)
        #expect(try reopened.follow().sequences == [3])
    }

    @Test("reports a read error instead of going on with a new salt")
    mutating func unreadableSalt() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation()])
        try log.close()
        let storage = storage
        storage.unreadable = [segment]
        #expect(throws: LogError.storage(.failed("input/output error"))) { _ = try Log.open(storage) }
        storage.unreadable = []
        #expect(try Log.open(storage).recovered.lastSequence == 1)
    }

    @Test("uses the salt of the previous segment if the first batch of a segment is damaged")
    mutating func firstBatch() throws {
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation()])
        try log.store([author.message(bytes: Self.forgery() + [UInt8](repeating: 0, count: 1_000))])
        let second = try #require(storage.contents.keys.first { $0.hasPrefix("log-") && $0 != segment })
        storage.flip(bit: 0, ofByte: Self.segmentHeaderSize, in: second)
        #expect(try Log.open(storage, settings: .small).recovered.lastSequence == 1)
    }

    @Test("sends no forged record to a peer, wherever one read of the file ends and the next begins")
    func windows() throws {
        var settings = LogSettings()
        settings.cacheBytes = 1
        let (forgery, windowSize) = (try Self.forgery(), 128 << 10)
        for padding in windowSize - 400...windowSize {
            var fixture = Self()
            var log = try Log.open(fixture.storage, settings: settings).log
            try log.store([fixture.author.creation(origin: .third)])
            try fixture.storeDamaged([UInt8](repeating: 0, count: padding) + forgery, in: &log)
            try log.store([fixture.author.message(.third)])
            let chunk = try log.scan(
                JournalRead(origin: .third, from: 1, after: [UInt64](repeating: 0, count: Slot.count), byteLimit: .max))
            let topics = chunk.items.compactMap { item -> TopicName? in
                if case .record(let record) = item { record.message?.topic } else { nil }
            }
            #expect(topics == [.news], "padding \(padding)")
        }
    }

    @Test("does not follow the length of a frame if a lost sector held part of it")
    mutating func partialLength() throws {
        let forgery = try Self.forgery().dropFirst(Self.batchHeaderSize)
        var log = try Log.open(storage).log
        try log.store([author.creation()])
        // Let the frame begin two bytes before the end of a sector. Without the next sector, its length reads 65,536.
        let before = storage.size
        try log.store([author.message(bytes: [UInt8](repeating: 1, count: 20_000))])
        let overhead = storage.size - before - 20_000
        let frame = 100 * 512 - 2
        let filler = frame - Self.batchHeaderSize - storage.size - overhead
        try log.store([author.message(bytes: [UInt8](repeating: 1, count: filler))])
        try #require(storage.size + Self.batchHeaderSize == frame)
        try log.store([author.message(bytes: [UInt8](repeating: 1, count: 70_000))])
        try log.store([author.message()])
        var bytes = try #require(storage.contents[segment])
        let target = frame + 8 + 65_536
        bytes.replaceSubrange(target..<target + forgery.count, with: forgery)
        bytes.replaceSubrange(frame + 2..<frame + 514, with: [UInt8](repeating: 0, count: 512))
        let recovered = try Log.open(MemoryStorage([segment: bytes])).recovered
        #expect(recovered.registry.topic(Self.forgedTopic) == nil && recovered.lastSequence == 5)
    }

    /// Changes the batch header at `start` to one that an older build could have written.
    private static func removeSalt(at start: Int, from bytes: inout [UInt8]) {
        bytes.replaceSubrange(start + 8..<start + 12, with: [0, 0, 0, 1])
        var checksum = ByteWriter()
        checksum.u32(CRC32C.checksum(Array(bytes[start..<start + 32])))
        bytes.replaceSubrange(start + 32..<start + 36, with: checksum.bytes)
    }

    @Test("keeps the batches that an older build has added to a segment with a salt")
    mutating func downgrade() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation()])
        var starts: [Int] = []
        for _ in 0..<4 {
            starts.append(storage.size)
            try log.store([author.message()])
        }
        var bytes = try #require(storage.contents[segment])
        for start in starts { Self.removeSalt(at: start, from: &bytes) }
        bytes[starts[1]] = 0
        var settings = LogSettings()
        settings.salt = BatchSalt(randomBits: 7)
        let mixed = MemoryStorage([segment: bytes])
        log = try Log.open(mixed, settings: settings).log
        #expect(try log.follow().sequences == [2, 4, 5])
        // The next segment gets the original salt, so it survives the loss of its first batch.
        for _ in 0..<2 { try log.store([author.message()]) }
        let second = try #require(mixed.contents.keys.first { $0.hasPrefix("log-") && $0 != segment })
        mixed.flip(bit: 0, ofByte: Self.segmentHeaderSize, in: second)
        log = try Log.open(mixed).log
        #expect(try log.follow().sequences == [2, 4, 5, 7])
    }

    @Test("still reads a segment without a salt, and continues in a new segment")
    mutating func olderBuild() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(), author.message()])
        var bytes = try #require(storage.contents[segment])
        Self.removeSalt(at: Self.segmentHeaderSize, from: &bytes)
        let old = MemoryStorage([segment: bytes])
        log = try Log.open(old).log
        try log.store([author.message()])
        #expect(old.contents[segment] == bytes)
        log = try Log.open(old).log
        #expect(try log.follow().sequences == [2, 3])
    }
}
