import Journal
import Model
import Simulator
import Testing

@Suite("A read that meets many expired or hidden entries")
struct SkippingTests {
    private static let skipLimit = 100
    private var author = Author()

    private func open() throws -> Log {
        var settings = LogSettings()
        settings.skipLimit = Self.skipLimit
        return try Log.open(MemoryStorage(), settings: settings).log
    }

    /// Messages of two alternating origins, 1 ms apart. They expire before the tests read them.
    private mutating func expired(_ times: Range<UInt64>) -> [Sequenced] {
        times.map { author.message($0.isMultiple(of: 2) ? .first : .second, time: $0, expiry: 10_000) }
    }

    /// Reads all pages like a subscriber.
    private func catchUp(_ log: inout Log, isForGroup: Bool = false) throws -> [TopicPage] {
        var pages: [TopicPage] = []
        var page = TopicPage(more: true)
        while page.more, pages.count < 100 {
            page = try log.follow(cursor: page.cursor, after: page.reached, at: .at(20_000), isForGroup: isForGroup)
            pages.append(page)
        }
        return pages
    }

    @Test("ends a page at the skip limit, and the next pages have the rest", arguments: [false, true])
    mutating func expiredMessages(isForGroup: Bool) throws {
        var log = try open()
        try log.store([author.creation()] + expired(1_000..<1_450))
        let live = author.message(time: 1_450)
        try log.store([live] + expired(1_451..<2_001))
        let pages = try catchUp(&log, isForGroup: isForGroup)
        #expect(pages.count == 1_000 / Self.skipLimit)
        #expect(pages.flatMap(\.sequences) == [live.sequence])
        #expect(pages.flatMap(\.gaps).isEmpty)
        #expect(pages.last?.cursor == Cursor([Origin.first.partition: 501, Origin.second.partition: 500]))
        #expect(pages.last?.reached == author.sequence)
    }

    @Test("counts old versions of rows towards the skip limit")
    mutating func oldRows() throws {
        var log = try open()
        try log.store([author.creation(kind: .table)])
        try log.store((1...251).map { (revision: UInt64) in author.row("a", revision, payload: "1") })
        let pages = try catchUp(&log)
        #expect(pages.map(\.sequences) == [[], [], [author.sequence]])
    }

    @Test("skips whole blocks for history, and still fills the page", arguments: [nil, ReadStart.beginning])
    mutating func history(since: ReadStart?) throws {
        var log = try open()
        let oldest = [author.creation(), author.message(time: 999)]
        try log.store(oldest + expired(1_000..<9_000))
        try log.store([author.message(time: 9_000)])
        let read = TopicRead(
            topic: .news, generation: 1, mode: .history(since: since, until: nil), messageLimit: 2, byteLimit: 1_000)
        let ticket = try log.prepareRead(read, at: .at(20_000))
        #expect(try #require(ticket).skipCount < 600)
        let page = try log.history(since: since, limit: 2, at: .at(20_000))
        #expect(page.times == [999, 9_000])
        #expect(!page.more)
    }

    @Test("ends a page of history at the same time in all partitions")
    mutating func historyCursor() throws {
        var log = try open()
        try log.store([author.creation()] + expired(1_000..<3_000))
        try log.store([1_100, 2_000].map { (time: UInt64) in author.message(.third, time: time) })
        let page = try log.history(since: .beginning, limit: 1, at: .at(20_000))
        #expect(page.times == [1_100])
        #expect(page.more)
        #expect(page.cursor[Origin.second.partition] == 500)
        let next = try log.history(since: .cursor(page.cursor), until: .at(2_500), at: .at(20_000))
        #expect(next.times == [2_000])
        #expect(next.cursor[Origin.second.partition] == 750)
    }
}
