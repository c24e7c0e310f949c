import Journal
import Model
import Simulator
import Testing

@Suite("A compaction of many expired messages")
struct CompactionStepTests {
    private static let stepSize = 50
    private static let now = WallTime.at(2_000)
    private var author = Author()
    private let storage = MemoryStorage()

    private var settings: LogSettings {
        var settings = LogSettings.small
        (settings.segmentBytes, settings.skipLimit) = (20_000, Self.stepSize)
        return settings
    }

    /// A log with 2,000 messages in several segments. All have expired, except every 50th of the second half. Those
    /// have the expiry `survivorsExpiry`.
    private mutating func filled(survivorsExpiry: Int64? = nil) throws -> Log {
        var log = try Log.open(storage, settings: settings).log
        try log.store([author.creation()])
        for number in 0..<2_000 {
            let survives = number >= 1_000 && number.isMultiple(of: 50)
            let origin: Origin = number.isMultiple(of: 3) ? .first : .second
            try log.append([author.message(origin, expiry: survives ? survivorsExpiry : 1_500)])
        }
        try log.syncNow()
        return log
    }

    private func outcome(of log: inout Log) throws -> CompactionOutcome {
        let ticket = try log.beginCompaction(at: Self.now).ticket
        return try #require(ticket).perform(on: storage)
    }

    private func entryCount(in log: inout Log) -> Int {
        Int(log.statistics(of: .news, generation: 1, at: .at(0)).messages)
    }

    @Test("marks them in short steps")
    mutating func marking() throws {
        var log = try filled()
        var (sweep, steps) = (RetentionSweep(), 0)
        while log.advance(&sweep, at: Self.now) { steps += 1 }
        #expect(steps >= 1_980 / Self.stepSize)
        // At this earlier time, the compaction itself finds nothing to mark.
        let ticket = try log.beginCompaction(at: .at(1_000), finishing: sweep).ticket
        #expect(try log.completeCompaction(try #require(ticket).perform(on: storage)).dropped > 0)
    }

    @Test("removes their entries in short steps, while readers get the other messages")
    mutating func removal() throws {
        var log = try filled()
        let expected = try log.history().sequences
        var outcome = try outcome(of: &log)
        var count = entryCount(in: &log)
        while log.advance(&outcome) {
            #expect(count - entryCount(in: &log) <= Self.stepSize)
            #expect(try log.history().sequences == expected)
            count = entryCount(in: &log)
        }
        let done = try log.completeCompaction(outcome)
        #expect(done.dropped > 1 && done.rewritten == 1)
        #expect(count < 1_100 && entryCount(in: &log) == count)
        #expect(try log.history().sequences == expected)
    }

    @Test("frees the space of messages that expire after their entries were checked")
    mutating func lateExpiry() throws {
        var log = try filled(survivorsExpiry: 2_500)
        var outcome = try outcome(of: &log)
        while log.advance(&outcome) {}
        #expect(try log.beginCompaction(at: .at(3_000)).ticket == nil)
        #expect(try log.completeCompaction(outcome).rewritten == 1)
        #expect(try log.compact(at: .at(3_000)).rewritten == 0)
        #expect(log.segmentCount == 1)
    }

    @Test("keeps a segment in which damage is found between two steps")
    mutating func damageBetweenSteps() throws {
        var log = try filled()
        _ = try log.enableRepairs()
        var outcome = try outcome(of: &log)
        for _ in 0..<3 { _ = log.advance(&outcome) }
        let files = try storage.list().filter { $0.hasPrefix("log-") }.sorted().dropLast()
        for file in files { storage.flip(bit: 0, ofByte: 5_000, in: file) }
        while try !log.scrub().isEndOfPass {}
        let count = entryCount(in: &log)
        let done = try log.completeCompaction(outcome)
        #expect(done.dropped == 0 && done.rewritten == 0 && entryCount(in: &log) == count)
        #expect(try storage.list().allSatisfy { !$0.hasSuffix(".part") })
    }

    @Test(
        "leaves no entry of a deleted file, whatever changes between its steps",
        arguments: 1...30 as ClosedRange<UInt64>)
    mutating func changesBetweenSteps(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        var log = try Log.open(storage, settings: settings).log
        var names = (0..<600).map { TopicName.topic("topic/\($0)") }
        for name in names { try log.append([author.creation(name, retention: Retention(messages: 5))]) }
        for name in names + names + names + names { try log.append([author.message(topic: name, expiry: 1_500)]) }
        try log.store([author.message(topic: names[0], payload: String(repeating: "1", count: 20_000))])
        try log.store([author.message(topic: names[0])])
        var outcome = try outcome(of: &log)
        var added: [TopicName: UInt64] = [names[0]: 2]
        while log.advance(&outcome) {
            // A deletion moves another topic's index. New messages make the retention drop old ones.
            let index = Int.random(in: 1..<names.count, using: &random)
            if Bool.random(using: &random) {
                try log.append([author.destruction(names.remove(at: index))])
            } else {
                try log.append((0..<3).map { _ in author.message(topic: names[index]) })
                added[names[index], default: 0] += 3
                _ = log.statistics(of: names[index], generation: 1, at: Self.now)
            }
        }
        #expect(try log.completeCompaction(outcome).dropped > 1, "seed \(seed)")
        let counts = names.map { log.statistics(of: $0, generation: 1, at: Self.now).messages }
        // A read before the expiry visits every entry, and reports a gap if its file is gone.
        for (name, count) in zip(names, counts) {
            let page = try log.history(name, at: .at(1_000))
            #expect(page.gaps.isEmpty && page.messages.count == count, "seed \(seed)")
            #expect(try log.history(name).messages.count == min(5, added[name] ?? 0), "seed \(seed)")
        }
    }
}
