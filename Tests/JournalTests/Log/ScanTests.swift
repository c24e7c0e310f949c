import Journal
import Model
import Simulator
import Testing

@Suite("A scan of a journal")
struct ScanTests {
    private var author = Author()
    private let storage = MemoryStorage()

    private func scan(_ log: Log, _ origin: Origin = .first, bytes: Int = 1 << 20) throws -> [JournalChunk.Item] {
        var log = log
        var items: [JournalChunk.Item] = []
        var held = [UInt64](repeating: 0, count: Slot.count)
        var next: UInt64 = 1
        for _ in 0..<10_000 {
            let chunk = try log.scan(JournalRead(origin: origin, from: next, after: held, byteLimit: bytes))
            items += chunk.items
            apply(chunk.items, to: &held)
            next = chunk.next
            if chunk.isAtEnd { break }
        }
        #expect(held == log.vector.positions(of: origin))
        return items
    }

    /// Advances a peer's positions. In each journal, the position must advance by one, or skip a range that was
    /// reported as absent.
    private func apply(_ items: [JournalChunk.Item], to held: inout [UInt64]) {
        for item in items {
            switch item {
            case .record(let record):
                #expect(record.position == held[Int(record.slot.index)] + 1)
                held[Int(record.slot.index)] = record.position
            case .absent(let run):
                #expect(run.from == held[Int(run.slot.index)] + 1)
                held[Int(run.slot.index)] = run.to
            }
        }
    }

    private func positions(_ items: [JournalChunk.Item]) -> [UInt64] {
        items.compactMap { if case .record(let record) = $0, record.slot != .system { record.position } else { nil } }
    }

    private func absent(_ items: [JournalChunk.Item]) -> [AbsentRange] {
        items.compactMap { if case .absent(let run) = $0 { run } else { nil } }
    }

    @Test(
        "gives one origin's records in log order, from disk and from memory", arguments: [1, 500, 100_000],
        [1, 1 << 20])
    mutating func order(cacheBytes: Int, bytes: Int) throws {
        var settings = LogSettings.small
        settings.cacheBytes = cacheBytes
        var log = try Log.open(storage, settings: settings).log
        try log.store([author.creation()])
        for _ in 0..<20 { try log.store([author.message(.first), author.message(.second), author.message(.first)]) }
        let items = try scan(log, bytes: bytes)
        #expect(positions(items) == Array(1...40) && absent(items).isEmpty)
        #expect(positions(try scan(log, .second, bytes: bytes)) == Array(1...20))
        let reopened = try Log.open(storage, settings: settings).log
        #expect(positions(try scan(reopened, bytes: bytes)) == Array(1...40))
    }

    @Test("leaves out records that the peer already has", arguments: [1, 1 << 20])
    mutating func known(cacheBytes: Int) throws {
        var settings = LogSettings.small
        settings.cacheBytes = cacheBytes
        var log = try Log.open(storage, settings: settings).log
        try log.store([author.creation()])
        for _ in 0..<10 { try log.store([author.message()]) }
        var held = log.vector.positions(of: .first)
        held[Int(Slot(of: .news).index)] = 7
        let chunk = try log.scan(JournalRead(origin: .first, from: 1, after: held, byteLimit: 1 << 20))
        #expect(positions(chunk.items) == [8, 9, 10] && chunk.items.count == 3 && !chunk.needsSnapshot)
    }

    @Test("continues where the previous scan ended")
    mutating func tail() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(), author.message()])
        var held = [UInt64](repeating: 0, count: Slot.count)
        let first = try log.scan(JournalRead(origin: .first, from: 1, after: held, byteLimit: 1_000))
        apply(first.items, to: &held)
        #expect(first.isAtEnd && first.next == 3)
        try log.append([author.message()])
        let second = try log.scan(
            JournalRead(origin: .first, from: first.next, after: held, byteLimit: 1_000))
        #expect(second.items.count == 1 && second.next == 4)
    }

    @Test("reports absent positions, and requests a registry snapshot if they are system records")
    mutating func absent() throws {
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation(retention: Retention(messages: 2))])
        for _ in 0..<30 { try log.store([author.message()]) }
        _ = try log.compact(at: .at(2_000))
        let items = try scan(log)
        #expect(positions(items) == [29, 30])
        let none = [UInt64](repeating: 0, count: Slot.count)
        #expect(try log.scan(JournalRead(origin: .first, from: 1, after: none, byteLimit: 1 << 20)).needsSnapshot)
        #expect(absent(items).contains(AbsentRange(origin: .first, slot: Slot(of: .news), from: 1, to: 28)))
        #expect(absent(items).contains(AbsentRange(origin: .first, slot: .system, from: 1, to: 1)))
    }

    @Test("reports the end of a journal as absent if it is gone")
    mutating func absentTail() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(), author.message()])
        log.skip(AbsentRange(origin: .first, slot: Slot(of: .news), from: 2, to: 7))
        #expect(absent(try scan(log)) == [AbsentRange(origin: .first, slot: Slot(of: .news), from: 2, to: 7)])
    }
}
