import Journal
import Model
import Simulator
import Testing

/// The log stores the index of such a topic in a smaller form, which no reader may notice.
@Suite("A topic with a single message")
struct SingleMessageTests {
    private var author = Author()
    private let storage = MemoryStorage()

    @Test("keeps it after a restart, and accepts a second message", arguments: [false, true])
    mutating func restart(isClean: Bool) throws {
        var log = try Log.open(storage, settings: .small).log
        let topics = (0..<20).map { TopicName.topic("room/\($0)") }
        for topic in topics {
            try log.store([author.creation(topic), author.message(topic: topic, payload: topic.text)])
        }
        if isClean { try log.close() } else { try log.writeCheckpoint() }
        var (reopened, recovered) = try Log.open(storage, settings: .small)
        for topic in topics {
            #expect(recovered.heads[topic] == Cursor([Origin.first.partition: 1]))
            #expect(reopened.statistics(of: topic, generation: 1, at: .at(0)).bytes == UInt64(topic.text.utf8.count))
            try reopened.store([author.message(topic: topic, payload: "second")])
            let payloads = try reopened.follow(topic).messages.map(\.record.message?.payload)
            #expect(payloads == [Array(topic.text.utf8), Array("second".utf8)])
        }
    }

    @Test("reports a gap after retention has dropped the message, also if another message follows")
    mutating func retention() throws {
        var log = try Log.open(storage).log
        try log.append([author.creation(retention: Retention(seconds: 10)), author.message(time: 1_000)])
        #expect(try log.follow(at: .at(2_000)).sequences == [2])
        let gap = Gap(partition: Origin.first.partition, from: 1, to: 1, reason: .expired)
        #expect(try log.follow(at: .at(20_000)).gaps == [gap])
        try log.append([author.message(time: 20_000)])
        _ = try log.compact(at: .at(20_000))
        let page = try log.follow(at: .at(20_000))
        #expect(page.sequences == [3] && page.gaps == [gap])
    }

    @Test("remembers the id of the message")
    mutating func duplicate() throws {
        var log = try Log.open(storage).log
        try log.append([author.creation(), author.message(id: "a"), author.message(.second, id: "a")])
        #expect(try log.follow().sequences == [2])
    }

    @Test("still finds the message after its segment was rewritten")
    mutating func rewriting() throws {
        let busy = TopicName.topic("busy")
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation(), author.creation(busy, retention: Retention(messages: 1))])
        for _ in 0..<30 { try log.store([author.message(topic: busy)]) }
        let single = author.message()
        try log.store([single])
        for _ in 0..<30 { try log.store([author.message(topic: busy)]) }
        var rewritten = 0
        for _ in 0..<4 { rewritten += try log.compact(at: .at(2_000)).rewritten }
        #expect(rewritten > 0)
        #expect(try log.follow().messages.map(\.record.message) == [single.record.message])
    }
}
