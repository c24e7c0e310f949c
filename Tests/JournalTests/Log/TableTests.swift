import Journal
import Model
import Simulator
import Testing

@Suite("A table's log")
struct TableTests {
    private var author = Author()
    private let storage = MemoryStorage()

    /// A log with three rows. Two origins have changed one of them.
    private mutating func table(settings: LogSettings = LogSettings()) throws -> Log {
        var log = try Log.open(storage, settings: settings).log
        try log.store([author.creation(kind: .table)])
        try log.store([
            author.row("a", 1, payload: "1"), author.row("b", 1, payload: "2"), author.row("c", 1, payload: "3"),
            author.row("a", 2, .second, payload: "4"), author.row("a", 2, time: 900, payload: "5"),
            author.row("c", 2, payload: "null"),
        ])
        return log
    }

    private func payloads(_ page: TopicPage) -> [String] {
        page.messages.compactMap { $0.record.message.map { String(decoding: $0.payload, as: UTF8.self) } }
    }

    @Test("shows every reader only the newest version of each row, without gaps")
    mutating func newest() throws {
        var log = try table()
        for _ in 0..<2 {
            #expect(payloads(try log.follow()) == ["2", "4", "null"])
            #expect(payloads(try log.history(since: .beginning)) == ["4", "2", "null"])
            let page = try log.follow(cursor: Cursor([Origin.first.partition: 2]))
            #expect(payloads(page) == ["4", "null"] && page.gaps.isEmpty)
            #expect(page.cursor == Cursor([Origin.first.partition: 5, Origin.second.partition: 1]))
            #expect(try log.resolve(.cursor(Cursor())).gaps.isEmpty)
            // Compaction drops old versions, and the answers stay the same.
            _ = try log.compact(at: .at(2_000))
            #expect(log.statistics(of: .news, generation: 1, at: .at(2_000)).messages == 3)
        }
    }

    @Test(
        "keeps its rows while the node knows only a stream that loses the merge",
        arguments: [TopicDefinition.Durability.disk, .memory],
        [Retention(messages: 1), Retention(bytes: 1), Retention(seconds: 1)])
    mutating func losingStream(durability: TopicDefinition.Durability, retention: Retention) throws {
        var log = try Log.open(storage).log
        let isOfMemory = durability == .memory
        try log.store([author.creation(origin: .third, durability: durability, retention: retention, time: 2)])
        // The writer of the rows also knew only the stream at first.
        try log.store([author.message(time: 400, isOfMemory: isOfMemory)])
        try log.store([author.row("a", 1, time: 500, payload: "1"), author.row("b", 1, time: 500, payload: "2")])
        try log.store([author.message(.third, time: 600, isOfMemory: isOfMemory)])
        try log.store([author.message(.third, time: 1_900, isOfMemory: isOfMemory, payload: "3")])
        #expect(payloads(try log.follow()) == ["1", "2", "3"])
        try log.close()
        log = try Log.open(storage).log
        _ = try log.compact(at: .at(9_000))
        try log.store([author.creation(origin: .second, kind: .table)])
        let kept = payloads(try log.follow())
        #expect(Array(kept.prefix(2)) == ["1", "2"])
    }

    @Test("does not shield the messages of a stream that wins the merge from retention")
    mutating func winningStream() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(origin: .second, retention: Retention(messages: 1))])
        try log.store([author.creation(kind: .table, time: 2), author.row("a", 1, payload: "1")])
        try log.store([author.message(payload: "2"), author.message(payload: "3")])
        #expect(payloads(try log.follow()) == ["3"])
    }

    @Test("expands a cursor entry that covers several processes, so that later versions are still shown")
    mutating func completeRuns() throws {
        var log = try table()
        let last = Partition(
            origin: Origin(node: Origin.second.node, epoch: Epoch(rawValue: 9 << 16)), generation: 1)
        let page = try log.resolve(.cursor(Cursor([last: Cursor.completeOffset, Origin.first.partition: 9])))
        #expect(page.cursor == Cursor([Origin.first.partition: 5, Origin.second.partition: 1]))
    }

    @Test("drops old versions while it recovers, so that they need not all fit in memory")
    mutating func recoveryMemory() throws {
        var log = try table()
        try log.store((1...45_000).map { author.row("busy", $0, payload: "\($0)") })
        log = try Log.open(storage).log
        #expect(log.statistics(of: .news, generation: 1, at: .at(2_000)).messages < 20_000)
        let page = try log.follow()
        #expect(payloads(page) == ["2", "4", "null", "45000"] && page.gaps.isEmpty)
    }

    @Test("drops a few large old versions, however many small rows it has", arguments: [false, true])
    mutating func largeOldVersions(restarts: Bool) throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(kind: .table)])
        try log.store((1...1_000).map { author.row("small/\($0)", 1, payload: "1") })
        let large = String(repeating: "1", count: 400_000)
        try log.store((1...5).map { author.row("large", $0, payload: large) })
        if restarts {
            try log.close()
            log = try Log.open(storage).log
        }
        _ = try log.compact(at: .at(2_000))
        #expect(log.statistics(of: .news, generation: 1, at: .at(2_000)).messages == 1_001)
        // One small version is not worth the work.
        try log.store([author.row("small/1", 2, payload: "2")])
        _ = try log.compact(at: .at(2_000))
        #expect(log.statistics(of: .news, generation: 1, at: .at(2_000)).messages == 1_002)
    }

    @Test("does not report the versions that recovery drops as lost, if another topic is damaged")
    mutating func recoveryWithDamage() throws {
        var log = try table()
        let start = storage.size
        try log.store([author.message(.third, topic: .topic("other"))])
        try log.store((1...100).map { author.row("busy", $0, payload: "1") })
        try log.store((101...25_000).map { author.row("busy", $0, .second, payload: "2") })
        storage.flip(bit: 0, ofByte: start + 60, in: SegmentName.first(in: storage))
        var (reopened, recovered) = try Log.open(storage)
        #expect(recovered.holes.count == 1)
        #expect(try reopened.follow().gaps.isEmpty)
    }

    @Test("keeps the last values of deleted rows out of its cache")
    mutating func former() throws {
        var settings = LogSettings()
        settings.cacheBytes = 100_000
        var log = try table(settings: settings)
        for number in 0..<100 {
            let end = author.row("k\(number)", 1, payload: "null")
            let message = try #require(end.record.message).withFormer([UInt8](repeating: 0x31, count: 1_000))
            try log.store([Sequenced(sequence: end.sequence, record: end.record.with(.message(message)))])
        }
        let messages: [Sequenced] = try log.follow().messages
        #expect(messages.count == 103)
        #expect(messages.allSatisfy { $0.record.message?.formerPayload == nil })
    }

    @Test("ends a page of history at the same place, whatever the size of a hidden row", arguments: [1, 9, 500])
    mutating func hiddenSize(size: Int) throws {
        var log = try Log.open(storage).log
        let ann = RowReaders(users: ["ann"], groups: [])
        let eve = RowReaders(users: ["eve"], groups: [])
        let secret = String(repeating: "7", count: size)
        try log.store([author.creation(kind: .table)])
        try log.store([
            author.row("a", 1, payload: "1", readers: ann), author.row("b", 1, payload: "2"),
            author.row("a", 2, payload: "11111", readers: eve), author.row("b", 2, payload: secret, readers: ann),
            author.row("c", 1, payload: secret, readers: ann), author.row("d", 1, payload: "22222"),
        ])
        for since in [ReadStart.beginning, nil] as [ReadStart?] {
            for limit in [3, 4] {
                var read = TopicRead(
                    topic: .news, generation: 1, mode: .history(since: since, until: nil, before: nil),
                    messageLimit: limit, byteLimit: 10)
                read.viewer = Principal(user: "eve", roles: ["user"])
                let page = try log.read(read, at: .at(2_000)).found()
                // The two hidden rows count towards the limit on messages.
                let first: [String] = since == nil ? ["22222"] : ["11111"]
                let expected: [String] = limit == 3 ? first : ["11111", "22222"]
                #expect(payloads(page) == expected)
                #expect(page.more == (limit == 3))
            }
        }
    }

    @Test("loads a row by its key only for its readers", arguments: ["ann", "eve"])
    mutating func hiddenKey(user: String) throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(kind: .table)])
        try log.store([author.row("a", 1, payload: "1", readers: RowReaders(users: ["ann"], groups: []))])
        var read = TopicRead(topic: .news, generation: 1, mode: .row("a", through: 0), messageLimit: 1, byteLimit: 1)
        read.viewer = Principal(user: user, roles: ["user"])
        let page = try log.read(read, at: .at(2_000)).found()
        let expected: [String] = user == "ann" ? ["1"] : []
        #expect(payloads(page) == expected)
    }

    @Test("finds a row by its key unless it is deleted")
    mutating func byKey() throws {
        var log = try table()
        func row(_ key: String) throws -> [String] {
            let read = TopicRead(
                topic: .news, generation: 1, mode: .row(key, through: 0), messageLimit: 1, byteLimit: 1)
            return payloads(try log.read(read, at: .at(2_000)).found())
        }
        #expect(try row("a") == ["4"])
        #expect(try row("b") == ["2"])
        #expect(try row("c") == [])
        #expect(try row("d") == [])
    }

    @Test("keeps an old version until the newer one is durable")
    mutating func durability() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(kind: .table), author.row("a", 1, payload: "1")])
        try log.append([author.row("a", 2, .second, payload: "2")])
        _ = try log.compact(at: .at(2_000))
        let scan = JournalRead(
            origin: .first, from: 1, after: [UInt64](repeating: 0, count: Slot.count), byteLimit: 1 << 20)
        func rows(_ chunk: JournalChunk) -> Int {
            chunk.items.count { if case .record(let record) = $0 { record.message != nil } else { false } }
        }
        #expect(rows(try log.scan(scan)) == 1)
        try log.syncNow()
        _ = try log.compact(at: .at(2_000))
        let chunk = try log.scan(scan)
        #expect(rows(chunk) == 0)
        let absent = chunk.items.compactMap { if case .absent(let run) = $0 { run } else { nil } }
        #expect(absent == [AbsentRange(origin: .first, slot: Slot(of: .news), from: 1, to: 1)])
    }

    @Test("is the same after compaction and a restart")
    mutating func restart() throws {
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation(kind: .table)])
        for number in 0..<400 {
            try log.store([author.row("\(number % 7)", UInt64(number / 7 + 1), payload: "\(number)")])
            if number % 40 == 0 { _ = try log.compact(at: .at(2_000)) }
        }
        let segments = log.segmentCount
        for _ in 0..<100 { _ = try log.compact(at: .at(2_000)) }
        #expect(log.segmentCount < segments)
        let expected = (393..<400).map { "\($0)" }
        #expect(payloads(try log.follow()) == expected)
        var (again, recovered) = try Log.open(storage, settings: .small)
        #expect(payloads(try again.follow()) == expected)
        let rows = recovered.rows[TopicGeneration(name: .news, generation: 1)] ?? [:]
        #expect(rows.count == 7)
        #expect(rows[ComposedKey("0")]?.rank.revision == 58 && rows[ComposedKey("6")]?.rank.revision == 57)
        #expect(try again.follow(cursor: Cursor()).gaps.isEmpty)
    }
}
