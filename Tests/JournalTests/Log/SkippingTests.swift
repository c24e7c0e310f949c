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

    /// Appends `later` during each of the read's pauses in turn. The page must equal that of a read without pauses,
    /// either before or after the append.
    private func expectUnpausedPage(of read: TopicRead, records: [Sequenced], later: [Sequenced]) throws {
        func summary(_ page: TopicPage) -> String {
            "\(page.sequences) \(page.gaps) more \(page.more) at \(page.reached) number \(page.number ?? 0)"
        }
        var unlimited = try open(skipLimit: .max)
        let possible = try [records, later].map { batch in
            try unlimited.store(batch)
            return summary(try perform(read, in: &unlimited).page)
        }
        for turn in 1...100 {
            var (log, pauses) = (try open(skipLimit: 5), 0)
            try log.store(records)
            let (page, _) = try perform(read, in: &log) { log in
                pauses += 1
                guard pauses == turn else { return }
                try log.store(later)
                _ = log.statistics(of: .news, generation: 1, at: .at(20_000))
            }
            #expect(pauses > 0)
            #expect(possible.contains(summary(page)), "pause \(turn)")
            if pauses <= turn { break }
        }
    }

    /// Messages of which every 100th is live.
    private mutating func mostlyExpired(_ times: Range<UInt64>) -> [Sequenced] {
        times.map { author.message(time: $0, expiry: $0.isMultiple(of: 100) ? nil : 10_000) }
    }

    @Test("returns a message once if an earlier copy arrives during a pause", arguments: [nil, ReadStart.beginning])
    mutating func copyArrives(since: ReadStart?) throws {
        var records = [author.creation()] + mostlyExpired(1_000..<1_250)
        records += [author.message(time: 1_250, id: "a")] + mostlyExpired(1_251..<1_500)
        let copy = author.message(.second, time: 1_249, id: "a")
        try expectUnpausedPage(
            of: request(.history(since: since, until: nil), limit: 10), records: records, later: [copy])
    }

    @Test("returns a message once if its first copy is dropped during a pause")
    mutating func copyIsDropped() throws {
        var records = [author.creation(retention: Retention(messages: 302)), author.message(time: 999, id: "a")]
        records += mostlyExpired(1_000..<1_300) + [author.message(.second, time: 1_300, id: "a")]
        let read = request(.history(since: .beginning, until: nil), limit: 10)
        try expectUnpausedPage(of: read, records: records, later: [author.message(time: 5_000)])
    }

    @Test("leaves no hole in its page if messages are dropped during a pause", arguments: pausingModes)
    mutating func dropDuringPause(mode: TopicRead.Mode) throws {
        let records = [author.creation(retention: Retention(messages: 600))] + mostlyExpired(1_000..<1_600)
        try expectUnpausedPage(of: request(mode, limit: 10), records: records, later: mostlyExpired(1_600..<1_850))
    }

    @Test("does not miss a row that is updated during a pause", arguments: historyModes, ["first", "last"])
    mutating func updateDuringPause(mode: TopicRead.Mode, key: String) throws {
        var records = [author.creation(kind: .table), author.row("first", 1, time: 999, payload: "1")]
        records += (1...600).map { (revision: UInt64) in
            author.row("last", revision, time: 999 + revision, payload: "1")
        }
        let update = author.row(key, 601, time: 5_000, payload: "2")
        try expectUnpausedPage(of: request(mode, limit: 10), records: records, later: [update])
    }

    @Test("ignores the messages that arrive during a pause", arguments: pausingModes, [false, true])
    mutating func appendDuringPause(mode: TopicRead.Mode, findsMessages: Bool) throws {
        let records = [author.creation()] + (findsMessages ? mostlyExpired(1_000..<1_600) : expired(1_000..<1_600))
        let read = request(mode, limit: 10)
        try expectUnpausedPage(of: read, records: records, later: [author.message(time: 5_000)])
        var (log, writer) = (try open(skipLimit: 5), author)
        try log.store(records)
        let (page, skips) = try perform(read, in: &log) { try $0.store([writer.message(time: 5_000)]) }
        #expect(skips.count > 1 && skips.allSatisfy { $0 <= 5 })
        #expect(page.reached == records.last?.sequence)
    }

    /// What a busy topic does during every pause of a read.
    enum Change: CaseIterable {
        case dropsAtRetentionLimit, updatesRow, addsExpiredMessages
    }

    /// About 20,000 entries, of which every 5,000th is shown.
    private mutating func busyTopic(_ change: Change) -> [Sequenced] {
        let isTable = change == .updatesRow
        let creation = isTable ? author.creation(kind: .table) : author.creation(retention: Retention(messages: 20_000))
        return [creation]
            + (1...20_000).map { (number: UInt64) in
                let origin: Origin = number.isMultiple(of: 3) ? .first : .second
                let isShown = number % 5_000 == 2_500
                guard isTable else { return author.message(origin, time: number, expiry: isShown ? nil : 10_000) }
                return author.row(isShown ? "row \(number)" : "busy", number, origin, time: number, payload: "1")
            }
    }

    @Test("keeps pausing if its topic changes during every pause", arguments: pausingModes, Change.allCases)
    mutating func changesDuringEveryPause(mode: TopicRead.Mode, change: Change) throws {
        var log = try open(skipLimit: 10)
        try log.store(busyTopic(change))
        var (writer, time) = (author, UInt64(20_000))
        let read = request(mode, limit: 10)
        let (page, skips) = try perform(read, in: &log) { log in
            time += 1
            switch change {
            case .dropsAtRetentionLimit: try log.store([writer.message(time: time, expiry: 10_000)])
            case .updatesRow: try log.store([writer.row("busy", time, time: time, payload: "1")])
            case .addsExpiredMessages: try log.store((0..<20).map { _ in writer.message(time: time, expiry: 10_000) })
            }
            _ = log.statistics(of: .news, generation: 1, at: .at(20_000))
        }
        // Without a break, the read would use more than 600 units. A long search may also count some entries again.
        let isLongSearch = if case .resolve(.last(500), _) = mode { true } else { false }
        #expect(skips.count > 10)
        #expect(skips.allSatisfy { $0 <= (isLongSearch ? 4_200 : 40) }, "\(skips.max() ?? 0)")
        let expected = try perform(read, in: &log).page
        #expect(page.sequences == expected.sequences)
        #expect(page.cursor == expected.cursor)
        #expect((page.more, page.reached, page.number) == (expected.more, expected.reached, expected.number))
        #expect(page.gaps.isEmpty == expected.gaps.isEmpty)
    }

    @Test("keeps its count of the last N messages if it has to start again")
    mutating func longSearchInBusyTopic() throws {
        var log = try open(skipLimit: 1_000)
        try log.store([author.creation(retention: Retention(messages: 30_000))])
        try log.store((0..<30_000).map { _ in author.message() })
        var writer = author
        let (page, skips) = try perform(request(.resolve(.last(20_000), through: 0), limit: 1), in: &log) { log in
            try log.store([writer.message()])
            _ = log.statistics(of: .news, generation: 1, at: .at(20_000))
        }
        #expect(skips.allSatisfy { $0 <= 5_200 })
        // The search has started again four times, each time one message later.
        #expect(page.cursor[Origin.first.partition] == 10_004)
    }

    @Test("returns only N of the last messages, although more arrive while it searches for them")
    mutating func lastMessagesInBusyTopic() throws {
        var log = try open(skipLimit: 1_000)
        try log.store([author.creation(retention: Retention(messages: 30_000))] + mostlyExpired(1_000..<31_000))
        var writer = author
        let (page, _) = try perform(request(.history(since: .last(250), until: nil), limit: 1_000), in: &log) { log in
            try log.store([writer.message(time: 40_000)])
            _ = log.statistics(of: .news, generation: 1, at: .at(20_000))
        }
        #expect(page.messages.count == 250 && page.more)
    }

    @Test("reports a gap among the entries that it had skipped before it started again")
    mutating func gapAmongSkippedEntries() throws {
        var records = [author.creation()] + (1...5_000).map { _ in author.message(expiry: 10_000) }
        records.remove(at: 50)
        records += [author.message(id: "a")]
        var log = try open(skipLimit: 10)
        try log.store(records)
        var (copy, pauses) = ([author.message(.second, id: "a")], 0)
        let mode = NumberedRead(start: .oldest, isBackward: false, through: 0)
        let (page, _) = try perform(request(.numbered(mode), limit: 10), in: &log) { log in
            pauses += 1
            if pauses > 8, let message = copy.popLast() { try log.store([message]) }
        }
        #expect(copy.isEmpty && page.messages.count == 1)
        #expect(page.gaps.contains { $0.from <= 50 && 50 <= $0.to })
    }

    @Test("pauses when it is retried, and leaves no disk read to its ticket")
    mutating func retry() throws {
        var settings = LogSettings()
        (settings.skipLimit, settings.cacheBytes) = (7, 1)
        var log = try Log.open(MemoryStorage(), settings: settings).log
        try log.store([author.creation()] + sparseMessages())
        let read = request(.history(since: nil, until: nil), limit: 10)
        var (ticket, pauses) = (try log.prepareRetry(read, at: .at(20_000)), 0)
        while let pause = ticket?.pause {
            ticket = try log.prepareRead(read, at: .at(20_000), resuming: pause)
            pauses += 1
        }
        #expect(pauses > 1 && ticket?.needsDisk == false)
        #expect(try ticket?.perform(on: log.storage)?.times == [1_700, 2_401, 3_100, 3_801])
    }

    @Test("finishes applying the retention even if messages arrive faster than one step drops them")
    mutating func retentionUnderLoad() throws {
        var log = try open()
        try log.store([author.creation(retention: Retention(messages: 1))] + expired(1_000..<1_450))
        var (writer, pauses) = (author, 0)
        _ = try perform(request(.history(since: nil, until: nil), limit: 10), in: &log) { log in
            pauses += 1
            if pauses < 20 { try log.store((0..<2 * Self.skipLimit).map { _ in writer.message(time: 5_000) }) }
        }
        #expect(pauses == 4)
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

    private static let historyModes: [TopicRead.Mode] = [
        .history(since: nil, until: nil), .history(since: .beginning, until: nil),
        .history(since: .last(2), until: nil),
    ]

    @Test("skips old versions of rows without unpacking them", arguments: historyModes)
    mutating func oldRowsInHistory(mode: TopicRead.Mode) throws {
        var log = try open()
        try log.store([author.creation(kind: .table), author.row("old", 1, time: 999, payload: "1")])
        let versions = (1...8_000).map { (revision: UInt64) in
            author.row("a", revision, revision.isMultiple(of: 2) ? .first : .second, time: 999 + revision, payload: "1")
        }
        try log.store(versions)
        let (page, skips) = try perform(request(mode, limit: 10), in: &log)
        #expect(page.times == [999, 8_999])
        #expect(skips.reduce(0, +) < 1_200)
    }

    @Test("does not start the last N messages behind an old message that arrives during a pause")
    mutating func lateMessageDuringSearch() throws {
        var log = try open(skipLimit: 5)
        try log.store([author.creation(), author.message(time: 999)] + expired(1_000..<3_000))
        var late = [author.message(.third, time: 500)]
        let (page, _) = try perform(request(.resolve(.last(1), through: 0), limit: 1), in: &log) { log in
            if let message = late.popLast() { try log.store([message]) }
        }
        #expect(late.isEmpty && page.cursor[Origin.third.partition] == 0)
    }

    @Test("starts the last N messages at the same time in all partitions")
    mutating func lastMessagesCursor() throws {
        var log = try open()
        try log.store([author.creation()] + expired(1_000..<3_000))
        try log.store([1_100, 2_000].map { (time: UInt64) in author.message(.third, time: time) })
        let page = try perform(request(.resolve(.last(1), through: 0), limit: 1), in: &log).page
        #expect(page.cursor[Origin.second.partition] == 500)
        #expect(page.cursor[Origin.third.partition] == 1)
    }

    @Test(
        "skips runs of expired messages for history, and still fills the page", arguments: [nil, ReadStart.beginning])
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

    @Test("skips runs of expired messages for a read by message number", arguments: [false, true])
    mutating func numbered(isBackward: Bool) throws {
        var log = try open()
        let oldest = [author.creation(), author.message(time: 999)]
        try log.store(oldest + expired(1_000..<9_000))
        try log.store([author.message(time: 9_000)])
        let mode = NumberedRead(start: isBackward ? .newest : .oldest, isBackward: isBackward, through: 0)
        let (page, skips) = try perform(request(.numbered(mode), limit: 2), in: &log)
        #expect(page.times == [999, 9_000])
        #expect(skips.reduce(0, +) < 1_200)
    }

    @Test(
        "returns the same messages and gaps by message number as one by one", arguments: 1...20 as ClosedRange<UInt64>)
    mutating func numberedLikeFollowing(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        var records = [author.creation()]
        for time: UInt64 in 1_000..<4_000 {
            let origin = [Origin.first, .second, .third][Int.random(in: 0..<3, using: &random)]
            let chance = Int.random(in: 0..<600, using: &random)
            let id = chance < 4 ? "id \(time / 500)" : nil
            let message = author.message(origin, time: time, expiry: chance < 6 ? nil : 10_000, id: id)
            // A message that is left out makes a gap.
            if chance != 6 { records.append(message) }
        }
        var log = try open(skipLimit: .max)
        try log.store(records)
        for limit in [1, 3, 1_000] {
            let mode = NumberedRead(start: .cursor(Cursor()), isBackward: false, through: 0)
            let page = try perform(request(.numbered(mode), limit: limit), in: &log).page
            let expected = try log.follow(limit: limit, at: .at(20_000))
            #expect(page.sequences == expected.sequences, "seed \(seed)")
            #expect(page.gaps == expected.gaps && page.cursor == expected.cursor, "seed \(seed)")
            let backward = NumberedRead(start: .newest, isBackward: true, through: 0)
            let newest = try perform(request(.numbered(backward), limit: limit), in: &log).page
            #expect(newest.sequences == Array(try log.follow(at: .at(20_000)).sequences.suffix(limit)), "seed \(seed)")
        }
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
