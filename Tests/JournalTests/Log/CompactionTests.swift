import Journal
import Model
import Simulator
import Testing

@Suite("Compacting a log")
struct CompactionTests {
    private static let other = TopicName.topic("other")
    private var author = Author()
    private let storage = MemoryStorage()

    private var settings: LogSettings {
        var settings = LogSettings.small
        settings.segmentBytes = 20_000
        return settings
    }

    /// A log with a segment that is mostly garbage. Only every twentieth message, which belongs to another topic, is
    /// still retained.
    private mutating func sparse() throws -> Log {
        var log = try Log.open(storage, settings: settings).log
        try log.store([author.creation(retention: Retention(messages: 1)), author.creation(Self.other)])
        for index in 0..<150 {
            try log.store([author.message(), author.message(topic: index % 20 == 0 ? Self.other : .news)])
        }
        return log
    }

    @Test(
        "runs in parallel with appends and deletions, and counts messages dropped meanwhile", arguments: [false, true])
    mutating func beside(deletes: Bool) throws {
        var log = try sparse()
        let begun = try log.beginCompaction(at: .at(2_000)).ticket
        let ticket = try #require(begun)
        #expect(try log.beginCompaction(at: .at(2_000)).ticket == nil, "one at a time")
        let outcome = ticket.perform(on: storage)
        try log.store([author.message(topic: Self.other)])
        if deletes { try log.store([author.destruction(Self.other)]) }
        let before = try log.follow(Self.other).sequences
        #expect(try log.completeCompaction(outcome).rewritten == 1)
        for _ in 0..<2 {
            #expect(try log.follow(Self.other).sequences == before && before.isEmpty == deletes)
            log = try Log.open(storage, settings: settings).log
        }
        guard deletes else { return }
        // The rewritten segment has no live messages any more, so it is deleted.
        #expect(try log.compact(at: .at(2_000)).dropped > 0)
    }

    @Test("rewrites a segment that is half garbage only if the disk is low on space")
    mutating func lowOnSpace() throws {
        var log = try Log.open(storage, settings: settings).log
        try log.store([author.creation(), author.creation(Self.other)])
        for _ in 0..<150 { try log.store([author.message(), author.message(topic: Self.other)]) }
        try log.store([author.destruction()])
        #expect(try log.compact(at: .at(2_000)).rewritten == 0)
        log.isLowOnSpace = true
        #expect(try log.compact(at: .at(2_000)).rewritten == 1)
        #expect(try log.follow(Self.other).sequences.isEmpty == false)
    }

    @Test("spreads the search for expired messages over several rounds", arguments: [100, 1_000_000])
    mutating func expiryInRounds(budget: Int) throws {
        var settings = settings
        settings.expiryBudget = budget
        var log = try Log.open(storage, settings: settings).log
        try log.store([author.creation(), author.creation(Self.other)])
        // The expired messages make the search check all 1,000 entries. Only the last message frees a segment.
        for topic in [TopicName.news, Self.other] {
            try log.store((0..<1_000).map { author.message(topic: topic, expiry: $0 % 10 == 0 ? 1_500 : nil) })
            try log.store([author.message(topic: topic, expiry: 1_500, payload: String(repeating: "1", count: 30_000))])
        }
        try log.store([author.message()])
        var rounds = 0
        var dropped = 0
        while dropped < 3, rounds < 100 {
            dropped += try log.compact(at: .at(2_000)).dropped
            rounds += 1
            #expect(try log.follow(Self.other).messages.allSatisfy { $0.record.message?.expiry == nil })
        }
        #expect(dropped == 3, "the segments of the creations and of the two large messages")
        #expect(budget == 100 ? rounds >= 18 : rounds == 1)
    }

    @Test("searches only the topics with entries in the deleted segments, and each of them once")
    mutating func manyDeadSegments() throws {
        var settings = LogSettings.small
        settings.rewriteShare = 1
        var log = try Log.open(storage, settings: settings).log
        let names = (0..<20).map { TopicName.topic("topic/\($0)") }
        try log.store([author.creation()] + names.map { author.creation($0) })
        for _ in 0..<300 { try log.store([author.message(expiry: 1_500)]) }
        try log.store((names + names.prefix(10)).map { author.message(topic: $0) })
        let done = try log.compact(at: .at(2_000))
        #expect(done.dropped > 5 && done.searchedTopics == 1)
    }

    @Test("applies retention in steps, and misses no topic if others are deleted in between")
    mutating func sweepInSteps() throws {
        var log = try Log.open(storage, settings: settings).log
        let names = (0..<1_000).map { TopicName.topic("topic/\($0)") }
        // After a purge, a deletion moves the registry's last entry.
        try log.append([author.system(.purge(.begun))])
        for name in names { try log.append([author.creation(name, retention: Retention(messages: 1))]) }
        // A missed topic would keep the segment of its first message alive until the second compaction.
        for name in Array(names.reversed()) + names { try log.append([author.message(topic: name)]) }
        try log.syncNow()
        var sweep = RetentionSweep()
        var steps = 0
        while log.advance(&sweep, at: .at(2_000)) {
            try log.store([author.destruction(names[steps * 7])])
            steps += 1
        }
        #expect(steps >= 8)
        let begun = try log.beginCompaction(at: .at(2_000), finishing: sweep).ticket
        let done = try log.completeCompaction(try #require(begun).perform(on: storage))
        let again = try log.compact(at: .at(2_000))
        #expect(done.dropped > 0 && again.dropped == 0)
    }

    @Test("finishes a search for expired messages whose topic is deleted meanwhile")
    mutating func expiryOfDeletedTopic() throws {
        var settings = settings
        settings.expiryBudget = 100
        var log = try Log.open(storage, settings: settings).log
        try log.store([author.creation(), author.creation(Self.other)])
        try log.store([author.message(expiry: 1_500, payload: String(repeating: "1", count: 30_000))])
        try log.store((0..<1_000).map { author.message(topic: Self.other, expiry: $0 % 10 == 0 ? 1_500 : nil) })
        _ = try log.compact(at: .at(2_000))
        try log.store([author.destruction(Self.other)])
        _ = try log.compact(at: .at(2_000))
        #expect(log.segmentCount == 1)
    }

    @Test("writes a checkpoint of the state at its start, although the log has changed since")
    mutating func checkpointOfStart() throws {
        var log = try sparse()
        let (single, late) = (TopicName.topic("single"), TopicName.topic("late"))
        try log.store([author.creation(single), author.message(topic: single)])
        let begun = try log.beginCompaction(at: .at(2_000)).ticket
        var random = RandomSource(seed: 1)
        let earlier = storage.afterPowerLoss(random: &random)
        try log.store([author.creation(late), author.message(topic: single), author.message(topic: Self.other)])
        _ = try #require(begun).perform(on: earlier)
        // Without the segments, recovery knows only what the checkpoint says.
        for name in try earlier.list() where !name.hasPrefix("checkpoint-") { try earlier.remove(name) }
        let (opened, recovered) = try Log.open(earlier, settings: settings)
        #expect(opened.registry.topic(single) != nil && opened.registry.topic(late) == nil)
        #expect(recovered.heads[single] == Cursor([Origin.first.partition: 1]))
        #expect(recovered.heads[Self.other] == Cursor([Origin.first.partition: 8]))
    }

    @Test("leaves no data unsynced that a concurrent sync reports as durable", arguments: 1...20 as ClosedRange<UInt64>)
    mutating func durable(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        var log = try sparse()
        let count = try storage.list().count
        while try storage.list().count == count { try log.append([author.message(topic: Self.other)]) }
        // The next sync finishes before the compaction does its work (the ticket).
        let begun = try log.beginCompaction(at: .at(2_000)).ticket
        _ = try #require(begun)
        try log.append([author.message(topic: Self.other)])
        let next = log.nextSync()
        let sync = try #require(next)
        try sync.perform(on: storage)
        log.synced(sync)
        #expect(log.durableThrough == author.sequence)
        let recovered = try Log.open(storage.afterPowerLoss(random: &random), settings: settings).recovered
        #expect(recovered.lastSequence == author.sequence, "seed \(seed)")
    }

    @Test("leaves a complete log whenever the power fails", arguments: 1...40 as ClosedRange<UInt64>)
    mutating func powerLoss(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        var log = try sparse()
        let begun = try log.beginCompaction(at: .at(2_000)).ticket
        let outcome = try #require(begun).perform(on: storage)
        let expected = try log.follow(Self.other).sequences
        if Bool.random(using: &random) { _ = try log.completeCompaction(outcome) }
        if Bool.random(using: &random) { try log.store([author.message()]) }
        var (opened, recovered) = try Log.open(storage.afterPowerLoss(random: &random), settings: settings)
        #expect(recovered.holes.isEmpty && recovered.truncated == nil && recovered.damagedFiles.isEmpty, "seed \(seed)")
        #expect(try opened.follow(Self.other).sequences == expected, "seed \(seed)")
        #expect(opened.registry == log.registry, "seed \(seed)")
    }
}
