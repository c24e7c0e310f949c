import Journal
import Model
import Simulator
import Testing

@Suite("A page that is read from disk")
struct PageTicketTests {
    @Test("needs one short read for each group of neighbouring messages")
    func quietTopic() throws {
        let storage = MemoryStorage()
        var settings = LogSettings()
        settings.cacheBytes = 1
        var log = try Log.open(storage, settings: settings).log
        var author = Author()
        let other = TopicName.topic("other")
        try log.store([author.creation(), author.creation(other)])
        let publishers = ["ann", "ann", "bob"]
        for _ in 0..<2 {
            try log.store(publishers.map { author.message(publisher: $0) })
            try log.store([author.message(topic: other, payload: String(repeating: "1", count: 200_000))])
        }
        let read = TopicRead(
            topic: .news, generation: 1, mode: .following(cursor: Cursor(), after: 0, through: 0), messageLimit: 10,
            byteLimit: 1 << 20)
        let (reads, bytes) = (storage.reads, storage.requestedBytes)
        let page = try log.prepareRead(read, at: .at(2_000))?.perform(on: storage)
        let found = try page.found().messages.compactMap { $0.record.message?.publisher }
        #expect(found == publishers + publishers)
        #expect(storage.reads - reads == 2)
        #expect(storage.requestedBytes - bytes < 1_000)
    }
}
