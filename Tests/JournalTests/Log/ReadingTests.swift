import Journal
import Model
import Simulator
import Testing

@Suite("A log's readers")
struct ReadingTests {
    private var author = Author()
    private var log: Log

    init() throws {
        log = try Log.open(MemoryStorage()).log
    }

    @Test("receive everything after their cursor, in the order of the log")
    mutating func following() throws {
        try log.append([
            author.creation(), author.message(.first, time: 10), author.message(.second, time: 5),
            author.message(.first, time: 11),
        ])
        let page = try log.follow(cursor: Cursor([Origin.first.partition: 1]))
        #expect(page.sequences == [3, 4])
        #expect(page.gaps.isEmpty && !page.more && page.reached == 4)
        #expect(page.cursor == Cursor([Origin.first.partition: 2, Origin.second.partition: 1]))
    }

    @Test("receive neither messages nor gaps up to the sequence that was already delivered")
    mutating func after() throws {
        try log.append([author.creation()] + (0..<6).map { _ in author.message() })
        let page = try log.follow(after: 4)
        #expect(page.sequences == [5, 6, 7])
        #expect(page.gaps.isEmpty)
    }

    @Test("receive pages of bounded size, without gaps or duplicates between them")
    mutating func pages() throws {
        try log.append([author.creation()] + (0..<10).map { author.message($0 % 3 == 0 ? .second : .first) })
        var cursor = Cursor()
        var after: UInt64 = 0
        var seen: [UInt64] = []
        for _ in 0..<4 {
            let page = try log.follow(cursor: cursor, after: after, limit: 3)
            seen += page.sequences
            #expect(page.more == (seen.count < 10))
            (cursor, after) = (page.cursor, page.reached)
        }
        #expect(seen == Array(2...11))
    }

    @Test("receive neither messages nor gaps from ended processes that their cursor marks as complete")
    mutating func completeRuns() throws {
        let later = Origin(node: Origin.second.node, epoch: Epoch(rawValue: 3 << 16))
        try log.append([
            author.creation(retention: Retention(messages: 2)), author.message(.second), author.message(.second),
            author.message(.first, time: 1_001), author.message(later, time: 1_002),
        ])
        let last = Partition(origin: Origin(node: later.node, epoch: Epoch(rawValue: 2 << 16)), generation: 1)
        let cursor = Cursor([last: Cursor.completeOffset])
        let place = try log.resolve(.cursor(cursor))
        #expect(place.cursor == cursor && place.gaps.isEmpty)
        let page = try log.follow(cursor: place.cursor)
        #expect(page.sequences == [4, 5] && page.gaps.isEmpty)
        #expect(page.cursor.sorted.map(\.offset) == [1, Cursor.completeOffset, 1])
    }

    @Test("wait until the requested records are appended")
    mutating func waiting() throws {
        try log.append([author.creation()])
        let read = TopicRead(
            topic: .news, generation: 1, mode: .following(cursor: Cursor(), after: 0, through: 2), messageLimit: 10,
            byteLimit: 1_000)
        #expect(try log.read(read, at: .at(0)) == nil)
        try log.append([author.message()])
        #expect(try log.read(read, at: .at(0))?.sequences == [2])
    }

    @Test("receive at least one message, and otherwise no more bytes than requested")
    mutating func bytes() throws {
        try log.append(
            [author.creation()] + (0..<3).map { _ in author.message(payload: String(repeating: "1", count: 100)) })
        let read = TopicRead(
            topic: .news, generation: 1, mode: .following(cursor: Cursor(), after: 0, through: 0), messageLimit: 10,
            byteLimit: 10)
        let page = try #require(try log.read(read, at: .at(0)))
        #expect(page.sequences == [2] && page.more)
    }

    @Test("receive neither expired messages nor gaps for them")
    mutating func expired() throws {
        try log.append([author.creation(), author.message(expiry: 1_500), author.message(expiry: 3_000)])
        let page = try log.follow(at: .at(2_000))
        #expect(page.sequences == [3] && page.gaps.isEmpty)
        #expect(try log.follow(at: .at(3_000)).cursor == Cursor([Origin.first.partition: 2]))
    }

    @Test("see history ordered by time and origin, including late messages")
    mutating func history() throws {
        try log.append([author.creation(), author.message(.first, time: 100), author.message(.first, time: 300)])
        try log.append([author.message(.second, time: 50), author.message(.second, time: 200)])
        #expect(try log.history().times == [50, 100, 200, 300])
        let newest = try log.history(limit: 2)
        #expect(newest.times == [200, 300] && newest.more)
        #expect(try log.history(until: .at(200)).times == [50, 100, 200])
        let since = try log.history(since: .time(.at(100)), limit: 2)
        #expect(since.times == [100, 200] && since.more)
        #expect(try log.history(since: .cursor(since.cursor)).times == [300])
    }

    @Test("page back from any message, even if several have the same time")
    mutating func backwards() throws {
        try log.append([author.creation()] + (0..<5).map { _ in author.message(.first, time: 100) })
        try log.append((0..<5).map { _ in author.message(.second, time: 100) })
        let all = try log.history().sequences
        var (found, before): ([UInt64], Stamp?) = ([], nil)
        while found.count < all.count {
            let page = try log.history(before: before, limit: 3)
            found = page.sequences + found
            #expect(page.more == (found.count < all.count))
            let first = try #require(page.messages.first?.record)
            before = Stamp(time: first.time, origin: first.origin)
        }
        #expect(found == all)
        #expect(try log.history(before: before).messages.isEmpty)
    }

    @Test("see one of two copies: the earliest in history, the first to arrive in a subscription")
    mutating func folding() throws {
        try log.append([
            author.creation(), author.message(.first, time: 200, id: "m"), author.message(.second, time: 100, id: "m"),
            author.message(.second, time: 150, id: "m", publisher: "bob"),
        ])
        #expect(try log.follow().sequences == [2, 4])
        #expect(try log.history().sequences == [3, 4])
        #expect(try log.follow().gaps.isEmpty)
    }

    @Test("see both of two messages with the same id but different content")
    mutating func sameID() throws {
        try log.append([
            author.creation(), author.message(.first, time: 200, id: "1", publisher: "", payload: "\"a\""),
            author.message(.second, time: 100, id: "1", publisher: "", payload: "\"b\""),
        ])
        #expect(try log.follow().sequences == [2, 3])
        #expect(try log.history().sequences == [3, 2])
    }

    @Test("do not receive a copy of a message that was delivered before")
    mutating func foldingAfter() throws {
        try log.append([
            author.creation(), author.message(.first, time: 200, id: "m"), author.message(.second, time: 300, id: "m"),
        ])
        let page = try log.follow(after: 2)
        #expect(page.messages.isEmpty && page.gaps.isEmpty)
    }

    @Test("do not receive a copy of a message that they have seen on another node")
    mutating func foldingAcrossNodes() throws {
        try log.append([
            author.creation(), author.message(.first, time: 200, id: "m"), author.message(.second, time: 100, id: "m"),
        ])
        let page = try log.follow(cursor: Cursor([Origin.second.partition: 1]))
        #expect(
            page.messages.isEmpty && page.cursor == Cursor([Origin.first.partition: 1, Origin.second.partition: 1]))
    }

    @Test("see two messages with the same id if their times differ by more than the duplicate window")
    mutating func foldingWindow() throws {
        try log.append([
            author.creation(), author.message(.first, time: 1_000, id: "m"),
            author.message(.second, time: 301_001, id: "m"),
        ])
        #expect(try log.follow().sequences == [2, 3])
        #expect(try log.history().sequences == [2, 3])
    }

    @Test("get the cursor for their start position")
    mutating func resolving() throws {
        try log.append([author.creation()] + (1...4).map { author.message(.first, time: $0 * 100) })
        try log.append([author.message(.second, time: 150), author.message(.second, time: 350)])
        let beginning = try log.resolve(.beginning)
        #expect(beginning.cursor == Cursor() && beginning.gaps.isEmpty)
        let last = try log.resolve(.last(2))
        #expect(last.cursor == Cursor([Origin.first.partition: 3, Origin.second.partition: 1]))
        let none = try log.resolve(.last(0))
        #expect(none.cursor == Cursor([Origin.first.partition: 4, Origin.second.partition: 2]))
        let time = try log.resolve(.time(.at(200)))
        #expect(time.cursor == Cursor([Origin.first.partition: 1, Origin.second.partition: 1]))
        let ahead = try log.resolve(.cursor(Cursor([Origin.first.partition: 9])))
        #expect(ahead.cursor == Cursor([Origin.first.partition: 9]) && ahead.gaps.isEmpty)
    }

    @Test(
        "get exactly the newest messages of a large topic", arguments: [1, 2, 129, 700, 1_449, 1_450, 1_500, Int.max])
    mutating func resolvingLast(count: Int) throws {
        var batch = [author.creation()]
        var shown: [Int] = []
        // Every third message is from the second node. Fifty messages in the middle have expired.
        for number in 1...1_500 {
            let isExpired = (1_001...1_050).contains(number)
            let origin: Origin = number.isMultiple(of: 3) ? .second : .first
            let expiry: Int64? = isExpired ? 1_900 : nil
            batch.append(author.message(origin, time: UInt64(number), expiry: expiry))
            if !isExpired { shown.append(number) }
        }
        try log.append(batch)
        let skipped = shown.suffix(count).first! - 1
        let cursor = try log.resolve(.last(count)).cursor
        #expect(cursor[Origin.first.partition] == UInt64(skipped - skipped / 3))
        #expect(cursor[Origin.second.partition] == UInt64(skipped / 3))
    }

    @Test("do not see an earlier generation's messages after a topic is created again")
    mutating func generations() throws {
        try log.append([author.creation(), author.message(), author.destruction(), author.creation(generation: 2)])
        try log.append([author.message(generation: 2), author.message(generation: 1)])
        #expect(try log.follow(generation: 2).sequences == [5])
        #expect(try log.follow(generation: 1).messages.isEmpty)
        let resolved = try log.read(
            TopicRead(
                topic: .news, generation: 2, mode: .resolve(.cursor(Cursor([Origin.first.partition: 1])), through: 0),
                messageLimit: 1, byteLimit: 1),
            at: .at(0))
        #expect(resolved?.cursor == Cursor() && resolved?.gaps == [])
    }
}
