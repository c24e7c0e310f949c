import Journal
import Model
import Simulator
import Testing

@Suite("A log that forgets the names of deleted topics")
struct PurgeTests {
    private var author = Author()
    private let storage = MemoryStorage()

    /// A log in which a topic is created, gets messages, is deleted in a later segment, and has its name purged.
    private mutating func purgedLog() throws -> Log {
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation(), author.creation(.topic("kept"))])
        for _ in 0..<20 { try log.store([author.message(), author.message(topic: .topic("kept"))]) }
        try log.store([author.destruction()])
        for _ in 0..<20 { try log.store([author.message(topic: .topic("kept"))]) }
        try log.store([author.system(.purge(.begun))])
        return log
    }

    private func check(_ log: Log) {
        var log = log
        #expect(log.registry.entries.map(\.name.text) == ["kept"])
        #expect(log.registry.forgottenCount == 1 && log.registry.ended(.news) == 1)
        #expect(log.statistics(of: .news, generation: 1, at: .at(0)).messages == 0)
    }

    @Test("still knows that the topics are deleted after it rereads their old records, with or without a checkpoint")
    mutating func recovery() throws {
        var log = try purgedLog()
        check(log)
        check(try Log.open(storage, settings: .small).log)
        try log.writeCheckpoint()
        check(try Log.open(storage, settings: .small).log)
    }

    @Test("writes checkpoints that the previous build can read until a purge has begun")
    mutating func checkpointVersion() throws {
        func version() throws -> UInt8 {
            let name = try #require(try storage.list().first { $0.hasPrefix("checkpoint-") })
            return try #require(try storage.read(name, at: 8, count: 4).max())
        }
        var log = try Log.open(storage).log
        try log.store([author.creation(), author.destruction()])
        try log.writeCheckpoint()
        #expect(try version() == 1)
        try log.store([author.system(.purge(.begun))])
        try log.writeCheckpoint()
        #expect(try version() == 4)
    }

    @Test("drops the messages of a topic whose deletion it learns only from a fingerprint")
    mutating func fingerprint() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(), author.message(), author.system(.purge(.begun))])
        #expect(log.statistics(of: .news, generation: 1, at: .at(0)).messages == 1)
        try log.store([author.system(.purge(.forgotten(TopicFingerprint(.news), generation: 1)))])
        #expect(log.statistics(of: .news, generation: 1, at: .at(0)).messages == 0)
        #expect(log.registry.entries.isEmpty)
    }
}
