import Journal
import Model
import Simulator
import Testing

@Suite("A compaction that is prepared in steps")
struct TopicInventoryTests {
    private static let now = WallTime.at(2_000)
    private static let filler = TopicName.topic("filler")
    private var author = Author()
    private var names = (0..<1_500).map { TopicName.topic("topic/\($0)") }

    private var settings: LogSettings {
        var settings = LogSettings.small
        settings.segmentBytes = 1 << 20
        return settings
    }

    /// Records that fill a segment, mostly with one large message. Half of the topics have two messages, and so a full index.
    private mutating func fullSegment() -> [Sequenced] {
        var records = (names + [Self.filler]).map { author.creation($0) }
        records += (names + stride(from: 0, to: names.count, by: 2).map { names[$0] }).map { author.message(topic: $0) }
        records.append(author.message(topic: Self.filler, payload: String(repeating: "1", count: 3 << 20)))
        return records
    }

    /// Batches that fill a segment, close it, and make it sparse.
    private mutating func sparseSegment() -> [[Sequenced]] {
        [fullSegment(), [author.destruction(Self.filler)], [author.message(topic: names[0])]]
    }

    /// Deletes, extends or creates a topic. Each of them can move another topic's index.
    private mutating func change(using random: inout RandomSource) -> [Sequenced] {
        let index = Int.random(in: 0..<names.count, using: &random)
        switch Int.random(in: 0..<4, using: &random) {
        case 0: return [author.destruction(names.remove(at: index))]
        case 1: return [author.message(topic: names[index])]
        case 2: return [author.message(.second, topic: names[index])]
        default:
            let name = TopicName.topic("new/\(author.sequence)")
            names.append(name)
            return [author.creation(name), author.message(topic: name)]
        }
    }

    /// The size of the checkpoint, and the heads that a node recovers from it alone.
    private func checkpoint(in storage: MemoryStorage) throws -> (size: Int, heads: [TopicName: Cursor]) {
        let files = storage.contents.filter { $0.key.hasPrefix("checkpoint-") }
        let recovered = try Log.open(MemoryStorage(files), settings: settings).recovered
        return (files.values.reduce(0) { $0 + $1.count }, recovered.heads)
    }

    @Test("has the same result as one without a break", arguments: 1...10 as ClosedRange<UInt64>)
    mutating func sameResult(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        let (storage, twinStorage) = (MemoryStorage(), MemoryStorage())
        var log = try Log.open(storage, settings: settings).log
        var twin = try Log.open(twinStorage, settings: settings).log
        func store(_ batch: [Sequenced]) throws {
            try log.store(batch)
            try twin.store(batch)
        }
        for batch in sparseSegment() { try store(batch) }
        var (sweep, steps) = (RetentionSweep(), 0)
        while log.advance(&sweep, at: Self.now) {
            for _ in 0..<30 { try store(change(using: &random)) }
            steps += 1
        }
        #expect(steps >= 20)
        let ticket = try log.beginCompaction(at: Self.now, finishing: sweep).ticket
        #expect(try log.completeCompaction(try #require(ticket).perform(on: storage)).rewritten == 1)
        #expect(try twin.compact(at: Self.now).rewritten == 1)
        let (found, expected) = (try checkpoint(in: storage), try checkpoint(in: twinStorage))
        #expect(found.heads.count == names.count, "seed \(seed)")
        #expect(found.size == expected.size && found.heads == expected.heads, "seed \(seed)")
        var reopened = try Log.open(storage, settings: settings).log
        let differing = try names.filter { try reopened.follow($0).sequences != twin.follow($0).sequences }
        #expect(differing.isEmpty, "seed \(seed)")
    }

    @Test("lists a memory topic that loses a merge to a disk topic after its visit")
    mutating func merge() throws {
        let storage = MemoryStorage()
        var log = try Log.open(storage, settings: settings).log
        for batch in sparseSegment() { try log.store(batch) }
        try log.store([author.creation(durability: .memory, time: 2), author.message(isOfMemory: true)])
        var sweep = RetentionSweep()
        while log.advance(&sweep, at: Self.now) {}
        try log.store([author.creation(origin: .second, time: 1)])
        let ticket = try log.beginCompaction(at: Self.now, finishing: sweep).ticket
        _ = try log.completeCompaction(try #require(ticket).perform(on: storage))
        #expect(try checkpoint(in: storage).heads[.news] == Cursor([Origin.first.partition: 1]))
    }

    @Test("rewrites no segment that has become sparse only after the topics were visited")
    mutating func laterSparseSegment() throws {
        var log = try Log.open(MemoryStorage(), settings: settings).log
        try log.store(fullSegment())
        try log.store([author.message(topic: names[0])])
        var sweep = RetentionSweep()
        while log.advance(&sweep, at: Self.now) {}
        try log.store([author.destruction(Self.filler)])
        let ticket = try log.beginCompaction(at: Self.now, finishing: sweep).ticket
        #expect(try log.completeCompaction(try #require(ticket).perform(on: log.storage)).rewritten == 0)
        #expect(try log.compact(at: Self.now).rewritten == 1)
        #expect(try names.allSatisfy { try !log.follow($0).messages.isEmpty })
    }

    @Test("visits the topics as part of the retention sweep")
    mutating func partOfSweep() throws {
        var log = try Log.open(MemoryStorage(), settings: settings).log
        for batch in sparseSegment() { try log.store(batch) }
        var sweep = RetentionSweep()
        while log.advance(&sweep, at: Self.now) {}
        #expect(log.advanceInventory() == false)
    }
}
