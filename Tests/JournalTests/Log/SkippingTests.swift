import Journal
import Model
import Simulator
import Testing

@Suite("A read that meets many expired or hidden entries")
struct SkippingTests {
    private static let skipLimit = 100
    private var author = Author()

    private func open(skipLimit: Int = Self.skipLimit) throws -> Log {
        var settings = LogSettings()
        settings.skipLimit = skipLimit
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

    /// Reads like the log's thread, and calls `duringPause` between the steps. Returns each step's skipped entries.
    private func perform(
        _ read: TopicRead, in log: inout Log, duringPause: (inout Log) throws -> Void = { _ in }
    ) throws -> (page: TopicPage, skips: [Int]) {
        var skips: [Int] = []
        var pause: PageTicket.Pause?
        while skips.count < 10_000, let ticket = try log.prepareRead(read, at: .at(20_000), resuming: pause) {
            skips.append(ticket.skipCount)
            pause = ticket.pause
            if pause == nil { return (try ticket.perform(on: log.storage).found(), skips) }
            try duringPause(&log)
        }
        throw NoPage()
    }

    private func request(_ mode: TopicRead.Mode, limit: Int) -> TopicRead {
        var read = TopicRead(topic: .news, generation: 1, mode: mode, messageLimit: limit, byteLimit: 1 << 20)
        if case .numbered = mode { read.numberedHeads = Cursor() }
        return read
    }

    /// Four live messages, with long runs of expired ones before, between and after them.
    private mutating func sparseMessages() -> [Sequenced] {
        var records = expired(1_000..<1_700)
        for time: UInt64 in [1_700, 2_401, 3_100, 3_801] {
            records.append(author.message(time.isMultiple(of: 2) ? .first : .second, time: time))
            records += expired(time + 1..<time + 699)
        }
        return records
    }

    private static let pausingModes: [TopicRead.Mode] = [
        .history(since: nil, until: nil), .history(since: .beginning, until: nil),
        .history(since: .last(3), until: nil), .resolve(.last(3), through: 0), .resolve(.last(500), through: 0),
        .numbered(NumberedRead(start: .oldest, isBackward: false, through: 0)),
        .numbered(NumberedRead(start: .newest, isBackward: true, through: 0)),
    ]

    @Test("pauses at the skip limit, and returns the same page as without pauses", arguments: pausingModes, [2, 10])
    mutating func pauses(mode: TopicRead.Mode, limit: Int) throws {
        let records = [author.creation()] + sparseMessages()
        var (log, unlimited) = (try open(skipLimit: 7), try open(skipLimit: .max))
        try log.store(records)
        try unlimited.store(records)
        let (page, skips) = try perform(request(mode, limit: limit), in: &log)
        let expected = try perform(request(mode, limit: limit), in: &unlimited).page
        #expect(skips.count > 1)
        #expect(skips.allSatisfy { $0 <= 7 })
        #expect(page.sequences == expected.sequences)
        #expect(page.cursor == expected.cursor)
        #expect(page.gaps == expected.gaps)
        #expect(page.numbers == expected.numbers)
        #expect((page.more, page.reached, page.number) == (expected.more, expected.reached, expected.number))
    }

    @Test(
        "returns no later messages if the topic changes while a read of the newest ones pauses",
        arguments: [
            TopicRead.Mode.history(since: nil, until: nil), .history(since: .last(3), until: nil),
            .numbered(NumberedRead(start: .newest, isBackward: true, through: 0)),
        ])
    mutating func changesDuringPauses(mode: TopicRead.Mode) throws {
        var log = try open()
        let records = [author.creation(retention: Retention(messages: 3_496))] + sparseMessages()
        try log.store(records)
        var writer = author
        let (page, _) = try perform(request(mode, limit: 10), in: &log) { log in
            try log.store((0..<20).map { _ in writer.message(.third, time: 5_000) })
            _ = log.statistics(of: .news, generation: 1, at: .at(20_000))
        }
        #expect(writer.sequence > author.sequence)
        #expect(page.times.suffix(3) == [2_401, 3_100, 3_801])
    }

    @Test("does not replace a message that is dropped during a pause with a later one")
    mutating func dropDuringPause() throws {
        var log = try open()
        try log.store([author.creation(retention: Retention(messages: 402))] + expired(1_000..<1_150))
        try log.store([author.message(time: 1_150)] + expired(1_151..<1_401) + [author.message(time: 1_401)])
        let read = request(.numbered(NumberedRead(start: .newest, isBackward: true, through: 0)), limit: 10)
        var (writer, pauses) = (author, 0)
        let (page, _) = try perform(read, in: &log) { log in
            pauses += 1
            // By now, the read has counted both messages, but has collected neither.
            guard pauses == 4 else { return }
            try log.store((0..<200).map { _ in writer.message(time: 5_000) })
            _ = log.statistics(of: .news, generation: 1, at: .at(20_000))
        }
        #expect(page.times == [1_401])
    }

    @Test("drops the messages that exceed the retention in several steps")
    mutating func retention() throws {
        var log = try open()
        try log.store([author.creation(retention: Retention(seconds: 5))] + expired(1_000..<1_950))
        try log.store([author.message(time: 19_000)])
        let (page, skips) = try perform(request(.history(since: nil, until: nil), limit: 10), in: &log)
        #expect(skips.count == 10)
        #expect(page.times == [19_000])
    }

    @Test("leaves a large excess to several steps of the retention sweep")
    mutating func sweep() throws {
        var log = try open()
        try log.store([author.creation(retention: Retention(seconds: 5))] + expired(1_000..<1_950))
        var (sweep, steps) = (RetentionSweep(), 0)
        while log.advance(&sweep, at: .at(20_000)) { steps += 1 }
        #expect(steps >= 10)
        #expect(log.statistics(of: .news, generation: 1, at: .at(0)).messages == 0)
    }

    @Test("ends a page of a survey at the skip limit", arguments: [Retention.unlimited, Retention(seconds: 5)])
    mutating func survey(retention: Retention) throws {
        var log = try open()
        try log.store([author.creation(retention: retention)] + expired(1_000..<1_950))
        try log.store([author.message(time: 19_000)])
        var page = SurveyPage(cursor: Cursor(), through: author.sequence)
        var found: [[UInt64]] = []
        while !page.isAtEnd, found.count < 100 {
            let read = SurveyRead(topic: .news, generation: 1, cursor: page.cursor, through: page.through, limit: 10)
            let next = log.survey(read, at: .at(20_000))
            page = try #require(next)
            #expect(page.isCutShort == page.locations.isEmpty)
            found.append(page.locations.map(\.sequence))
        }
        #expect(found == Array(repeating: [], count: 9) + [[author.sequence]])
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
        #expect(try perform(read, in: &log).skips.reduce(0, +) < 600)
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
