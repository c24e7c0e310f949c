import Journal
import Model
import Simulator
import Testing

@Suite("A log that was closed")
struct ClosedLogTests {
    private static let table = TopicName.topic("table")
    private var author = Author()
    private let storage = MemoryStorage()

    /// A closed log with duplicates, expiring messages, dropped messages and rows.
    private mutating func closed(settings: LogSettings = .small) throws -> Log {
        var log = try Log.open(storage, settings: settings).log
        try log.store([author.creation(retention: Retention(messages: 60)), author.creation(Self.table, kind: .table)])
        for number in 0..<80 as Range<UInt64> {
            try log.store([
                author.message(time: 1_000 + number, id: "m\(number)"),
                author.message(
                    .second, time: 1_500 + number, expiry: number % 3 == 0 ? 90_000 : nil, id: "m\(number / 2)"),
                author.row("k\(number % 5)", number + 1, topic: Self.table, payload: "\(number)"),
            ])
        }
        try log.close()
        return log
    }

    /// Opening a log reads one batch header of each segment, to get its salt.
    private var segmentCount: Int { storage.contents.keys.count { $0.hasPrefix("log-") } }

    /// The answers to all kinds of reads, to compare two logs.
    private func answers(_ log: inout Log) throws -> [TopicPage] {
        try [WallTime.at(2_000), .at(100_000)].flatMap { now in
            [
                try log.follow(at: now), try log.history(at: now), try log.follow(Self.table, at: now),
                try log.follow(cursor: Cursor([Origin.first.partition: 50]), at: now),
                try log.history(Self.table, at: now), try log.resolve(.last(7), at: now),
            ]
        }
    }

    private func expectSame(_ one: [TopicPage], _ other: [TopicPage]) {
        #expect(one.map(\.sequences) == other.map(\.sequences))
        #expect(one.map(\.gaps) == other.map(\.gaps) && one.map(\.cursor) == other.map(\.cursor))
    }

    @Test("opens in the same state without reading its records")
    mutating func opening() throws {
        var settings = LogSettings.small
        settings.segmentBytes = 4_000
        var before = try closed(settings: settings)
        let reads = storage.reads
        // Open the log after the window for duplicate detection has passed.
        var (log, recovered) = try Log.open(storage, settings: settings, at: .at(600_000))
        #expect(storage.reads - reads < 12 + segmentCount && recovered.recent.isEmpty)
        #expect(recovered.lastSequence == before.appendedThrough && recovered.registry == before.registry)
        #expect(recovered.vector == before.vector && log.size == before.size)
        expectSame(try answers(&log), try answers(&before))
    }

    @Test("gives the sequencer the same state as a log that is recovered from its segments")
    mutating func recovered() throws {
        _ = try closed()
        let copy = MemoryStorage(storage.contents.filter { $0.key != "index.roost" })
        for now in [nil, WallTime.at(301_050)] {
            let one = try Log.open(MemoryStorage(storage.contents), settings: .small, at: now).recovered
            let other = try Log.open(copy, settings: .small, at: now).recovered
            #expect(one.recent == other.recent && one.heads == other.heads && one.rows == other.rows)
            #expect(one.lastTimes == other.lastTimes && !one.recent.isEmpty)
        }
    }

    @Test(
        "has all disk messages of a topic that one node created on disk and another in memory",
        arguments: [TopicDefinition.Durability.disk, .memory])
    mutating func moved(to durability: TopicDefinition.Durability) throws {
        var log = try Log.open(storage, settings: .small).log
        let isMoreOnDisk = durability == .disk
        try log.store([author.creation(durability: isMoreOnDisk ? .memory : .disk, time: 5)])
        for _ in 0..<3 { try log.store([author.message(isOfMemory: isMoreOnDisk)]) }
        // The other node created the topic earlier, so its choice of disk or memory applies.
        try log.store([author.creation(origin: .second, durability: durability, time: 1)])
        for _ in 0..<3 { try log.store([author.message(isOfMemory: !isMoreOnDisk)]) }
        try log.close()
        let copy = MemoryStorage(storage.contents.filter { $0.key != "index.roost" })
        var (one, other) = (try Log.open(storage, settings: .small), try Log.open(copy, settings: .small))
        expectSame(try answers(&one.log), try answers(&other.log))
        #expect(try one.log.follow().messages.count == 3 && one.recovered.heads == other.recovered.heads)
    }

    @Test("recognizes duplicates that arrive later")
    mutating func copies() throws {
        var before = try closed()
        var log = try Log.open(storage, settings: .small).log
        let late = author.message(.third, time: 1_600, id: "m39")
        try log.append([late])
        try before.append([late])
        expectSame(try answers(&log), try answers(&before))
        #expect(try log.history().sequences.contains(late.sequence) == false)
    }

    @Test("loads its indexes after compaction has deleted the first segments")
    mutating func compacted() throws {
        var before = try Log.open(storage, settings: .small).log
        try before.store([author.creation(retention: Retention(messages: 300))])
        for _ in 0..<50 { try before.store((0..<10).map { _ in author.message(id: "m\(author.sequence)") }) }
        #expect(try before.compact(at: .at(2_000)).dropped > 0)
        try before.close()
        let reads = storage.reads
        var log = try Log.open(storage, settings: .small, at: .at(600_000)).log
        #expect(storage.reads - reads < 12 + segmentCount)
        expectSame(try answers(&log), try answers(&before))
        try log.store((400..<410).map { author.message(.second, time: 1_500, id: "m\($0)") })
        #expect(try log.history().messages.allSatisfy { $0.record.origin == .first })
    }

    @Test("survives indexes with wrong content and correct checksums")
    mutating func forged() throws {
        _ = try closed()
        var files = storage.contents
        let original = try #require(files["index.roost"])
        // A part's header has 24 bytes, and ends with the content's length and checksum.
        func content(at header: Int) -> Range<Int> {
            header + 24..<header + 24 + original[header + 12..<header + 20].reduce(0) { $0 << 8 | Int($1) }
        }
        let topic = content(at: content(at: 0).upperBound)
        for position in stride(from: topic.lowerBound, to: topic.upperBound, by: 7) {
            var bytes = original
            bytes[position] = [0, 0x40, 0xFF][position % 3]
            var checksum = ByteWriter()
            checksum.u32(CRC32C.checksum(Array(bytes[topic])))
            bytes.replaceSubrange(topic.lowerBound - 4..<topic.lowerBound, with: checksum.bytes)
            files["index.roost"] = bytes
            var log = try Log.open(MemoryStorage(files), settings: .small, at: .at(600_000)).log
            try log.store([author.message(.third, time: 1_600, id: "m39")])
            _ = try (log.follow(), log.history(), log.compact(at: .at(100_000)))
        }
    }

    @Test("reads its segments if the indexes are damaged or belong to other segments")
    mutating func distrust() throws {
        var before = try closed()
        let files = storage.contents
        let expected = try answers(&before)
        let size = try #require(files["index.roost"]?.count)
        for position in stride(from: 0, to: size, by: max(1, size / 40)) {
            let damaged = MemoryStorage(files)
            damaged.flip(bit: position % 8, ofByte: position, in: "index.roost")
            var log = try Log.open(damaged, settings: .small).log
            expectSame(try answers(&log), expected)
            #expect(damaged.contents["index.roost"] == nil)
        }
        // An older build has used the log and has not deleted the index file.
        var log = try Log.open(storage, settings: .small).log
        let next = author.message(time: 2_000)
        try log.store([next])
        try log.writeCheckpoint()
        var old = storage.contents
        old["index.roost"] = files["index.roost"]
        var reopened = try Log.open(MemoryStorage(old), settings: .small).log
        #expect(try reopened.follow().sequences.last == next.sequence)
    }
}
