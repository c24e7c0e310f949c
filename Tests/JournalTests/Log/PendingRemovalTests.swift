import Journal
import Model
import Simulator
import Testing

@Suite("A request that removes many messages")
struct PendingRemovalTests {
    private static let stepLimit = 10
    private static let now = WallTime.at(3_000)
    /// Each of these keeps the last 100 messages of ``filledLog(_:)``.
    private static let limits = [Retention(messages: 100), Retention(bytes: 700), Retention(seconds: 1)]
    private static let kept = Array(2_000..<2_100 as Range<Int64>)

    private let storage = MemoryStorage()
    private var author = Author()

    /// Opens a log with small segments, and 300 messages of two origins.
    private mutating func filledLog(_ retention: Retention = .unlimited) throws -> Log {
        var settings = LogSettings.small
        (settings.skipLimit, settings.segmentBytes) = (Self.stepLimit, 8_000)
        var log = try Log.open(storage, settings: settings).log
        try log.store([author.creation(retention: retention)])
        for time: UInt64 in 1_800..<2_100 {
            try log.store([author.message(time.isMultiple(of: 2) ? .first : .second, time: time)])
        }
        log.appendTime = Self.now
        return log
    }

    /// Finishes the removals, and returns the number of entries that each step has removed.
    private func steps(of log: inout Log) -> [Int] {
        var counts: [Int] = []
        while log.hasPendingRemovals, counts.count < 1_000 { counts.append(log.continueRemovals()) }
        return counts
    }

    @Test("lowers a retention in short steps", arguments: limits)
    mutating func lowering(limit: Retention) throws {
        var log = try filledLog()
        try log.store([author.change(retention: limit, time: 3_000)])
        let counts = steps(of: &log)
        #expect(counts.reduce(0, +) == 200 - Self.stepLimit)
        #expect(counts.allSatisfy { $0 <= Self.stepLimit + 1 })
        #expect(try log.follow(at: Self.now).times == Self.kept)
    }

    @Test("hides the messages at once, even if the limit is raised and more messages follow", arguments: limits)
    mutating func raising(limit: Retention) throws {
        var log = try filledLog()
        try log.store([
            author.change(retention: limit, time: 2_999),
            author.change(retention: .unlimited, time: 3_000, revision: 2),
            author.message(time: 3_001), author.message(.third, time: 1_000),
        ])
        #expect(log.hasPendingRemovals)
        #expect(try log.history(at: Self.now).times == Self.kept + [3_001])
    }

    @Test("keeps the stricter of two limits that follow each other", arguments: [[50, 100], [100, 50]] as [[UInt64]])
    mutating func twoLimits(counts: [UInt64]) throws {
        var log = try filledLog()
        let limits = counts.map { Retention(messages: $0) } + [.unlimited]
        for (revision, limit) in zip(1... as PartialRangeFrom<UInt64>, limits) {
            try log.store([author.change(retention: limit, time: 3_000, revision: revision)])
        }
        #expect(try log.follow(at: Self.now).times == Array(Self.kept.suffix(50)))
    }

    @Test("does not bring the messages back after a restart", arguments: [false, true])
    mutating func restart(isClean: Bool) throws {
        var log = try filledLog(Retention(messages: 100))
        try log.store([author.change(retention: .unlimited, time: 3_000)])
        let early = log.beginCheckpoint()
        #expect(log.owesCheckpoint && early == nil)
        if isClean { try log.close() } else { _ = try log.compact(at: Self.now) }
        var recovered = try Log.open(storage).log
        #expect(try recovered.follow().times == Self.kept)
    }

    @Test("keeps a peer from getting the messages that it is about to drop")
    mutating func scan() throws {
        var log = try filledLog(Retention(messages: 100))
        try log.store([author.change(retention: .unlimited, time: 3_000)])
        let none = [UInt64](repeating: 0, count: Slot.count)
        var next = JournalRead(origin: .second, from: 1, after: none, byteLimit: 1)
        var buffer: ScanBuffer?
        var first: Int64?
        for _ in 0..<100 where first == nil {
            switch try log.scan(next, from: buffer) {
            case .needsDisk(let ticket): buffer = try ticket.perform(on: storage)
            case .awaitsRemoval: log.continueRemovals()
            case .chunk(let chunk):
                for case .record(let record) in chunk.items { first = record.time.wall.milliseconds }
                next = JournalRead(origin: .second, from: chunk.next, after: none, byteLimit: 1)
            }
        }
        #expect(first == 2_001)
    }

    @Test("frees the segments of a deleted topic in short steps")
    mutating func deletion() throws {
        var log = try filledLog()
        try log.store([author.destruction(time: 3_000)])
        #expect(try log.follow().messages.isEmpty)
        let counts = steps(of: &log)
        #expect(counts.reduce(0, +) == 300)
        #expect(counts.allSatisfy { $0 <= Self.stepLimit + 1 })
        #expect(log.segmentCount > 2)
        _ = try log.compact(at: Self.now)
        #expect(log.segmentCount == 1)
    }

    @Test("loses nothing of another topic if it arrives while their common segment is rewritten")
    mutating func deletionDuringRewrite() throws {
        var settings = LogSettings.small
        (settings.skipLimit, settings.segmentBytes) = (Self.stepLimit, 40_000)
        var log = try Log.open(storage, settings: settings).log
        let other = TopicName.topic("other")
        try log.store([author.creation(), author.creation(other), author.message(topic: other)])
        try log.store((0..<20).map { _ in author.message() })
        try log.store([author.message(expiry: 1_001, bytes: Array(repeating: 0x31, count: 30_000))])
        try log.store([author.message(bytes: Array(repeating: 0x31, count: 30_000))])
        log.appendTime = Self.now
        let ticket = try log.beginCompaction(at: Self.now).ticket
        let outcome = try #require(ticket).perform(on: storage)
        try log.store([author.destruction(time: 3_000)])
        #expect(log.hasPendingRemovals)
        #expect(try log.completeCompaction(outcome).rewritten == 1)
        _ = try log.compact(at: Self.now)
        #expect(try log.follow(other).messages.count == 1)
    }

    @Test("finishes even if records arrive faster than one step removes them")
    mutating func underLoad() throws {
        var log = try filledLog()
        try log.store([author.change(retention: Retention(messages: 1), time: 3_000)])
        try log.store((0..<300).map { _ in author.message(time: 3_001) })
        log.continueRemovals()
        #expect(!log.hasPendingRemovals)
    }

    @Test("takes several steps to count what a retention leaves")
    mutating func statistics() throws {
        var log = try filledLog(Retention(messages: 100))
        let topic = try #require(log.registry.topic(.news))
        var read = StatisticsRead([topic, topic])
        let results = (0..<21).map { _ in log.advance(&read, at: Self.now) }
        #expect(results.dropLast().allSatisfy { $0 == nil })
        #expect(results[20] == Array(repeating: TopicStatistics(messages: 100, bytes: 700), count: 2))
    }
}
