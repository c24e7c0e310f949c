import Journal
import Model
import Simulator
import Testing

@Suite("A log that appends a burst of messages")
struct BurstIndexTests {
    private static let other = TopicName.topic("other")
    private var author = Author()

    /// Bursts of several partitions. Some begin with a message that has an id or a time to live.
    private mutating func bursts() -> [Sequenced] {
        var batch = [author.creation(), author.creation(Self.other)]
        for number in 0..<300 as Range<UInt64> {
            batch.append(
                author.message(
                    number / 40 % 2 == 0 ? .first : .second, topic: number / 25 % 3 == 0 ? Self.other : .news,
                    time: 1_000 + number, expiry: number % 37 == 0 ? 1_500 : nil, id: number % 31 == 0 ? "id" : nil,
                    payload: "\(number * number)"))
        }
        return batch
    }

    /// A log that has almost no cache, so that a read must find each message on disk.
    private func makeLog(_ batches: [[Sequenced]], in storage: MemoryStorage = MemoryStorage()) throws -> Log {
        var log = try Log.open(storage, settings: .small).log
        for batch in batches { try log.store(batch) }
        return log
    }

    @Test("answers like a log that appends the messages one by one")
    mutating func sameAnswers() throws {
        let batch = bursts()
        #expect(batch.endOfBurst(from: 2) > 10)
        var together = try makeLog([batch])
        var apart = try makeLog(batch.map { [$0] })
        #expect(together.vector == apart.vector)
        for topic in [TopicName.news, Self.other] {
            let pages = try [together.follow(topic), together.history(topic)]
            let expected = try [apart.follow(topic), apart.history(topic)]
            for (page, expected) in zip(pages, expected) {
                #expect(page.messages.count > 50 && page.sequences == expected.sequences)
                #expect(page.messages.map(\.record.message) == expected.messages.map(\.record.message))
                #expect(page.cursor == expected.cursor && page.gaps == expected.gaps)
            }
            let statistics = together.statistics(of: topic, generation: 1, at: .at(1_400))
            let expectedStatistics = apart.statistics(of: topic, generation: 1, at: .at(1_400))
            #expect(statistics == expectedStatistics)
        }
    }

    @Test("saves the same state as a recovery finds in its segments")
    mutating func sameAsRecovery() throws {
        let storage = MemoryStorage()
        var written = try makeLog([bursts()], in: storage)
        let found = try Log.open(MemoryStorage(storage.contents), settings: .small).recovered
        try written.close()
        let saved = try Log.open(storage, settings: .small).recovered
        #expect(saved.vector == found.vector && saved.heads == found.heads && saved.lastTimes == found.lastTimes)
    }

    @Test("keeps the burst's segment while retention keeps some of its messages")
    mutating func retention() throws {
        let creation = author.creation(retention: Retention(messages: 10))
        let burst = (0..<50).map { _ in author.message() }
        let last = author.message()
        var log = try makeLog([[creation], burst, [last]])
        _ = try log.compact(at: .at(2_000))
        let page = try log.follow()
        #expect(page.sequences == Array(43...52))
    }

    @Test("indexes none of it if the topic was deleted, but advances the journal")
    mutating func deletedTopic() throws {
        let changes = [author.creation(), author.destruction()]
        let burst = (0..<5).map { _ in author.message(.second) }
        var log = try makeLog([changes + burst])
        let statistics = log.statistics(of: .news, generation: 1, at: .at(2_000))
        #expect(statistics.messages == 0 && log.vector[.second, Slot(of: .news)] == 5)
    }
}
