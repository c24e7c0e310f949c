import Journal
import Model
import Simulator
import Testing

@Suite("A deletion that skips many generations")
struct SkippedGenerationTests {
    private var author = Author()

    private mutating func deletion(isPurged: Bool) -> Sequenced {
        guard isPurged else { return author.destruction(generation: 1_000) }
        return author.system(.purge(.forgotten(TopicFingerprint(TopicName.news), generation: 1_000)))
    }

    @Test("frees their indexes, and keeps those of later generations", arguments: [false, true], [false, true])
    mutating func indexes(isCreated: Bool, isPurged: Bool) throws {
        let storage = MemoryStorage()
        var log = try Log.open(storage).log
        if isCreated { try log.store([author.creation()]) }
        for generation: UInt32 in [1, 1, 2, 2, 1_001, 1_001] { try log.store([author.message(generation: generation)]) }
        try log.close()
        log = try Log.open(storage).log
        for _ in 0..<2 { try log.store([author.message(generation: 500)]) }
        #expect(log.fullIndexCount == 4)
        try log.store([deletion(isPurged: isPurged)])
        #expect(log.fullIndexCount == 1)
        #expect(try Log.open(storage).log.fullIndexCount == 1)
    }

    @Test("frees the rows of a table whose creation has not arrived", arguments: [false, true])
    mutating func rows(isPurged: Bool) {
        var sequencer = Sequencer(start: SequencerStart(origin: .third))
        var batch: [Sequenced] = []
        _ = sequencer.admit(author.row("key", 1, .second, payload: "1").record, at: .at(2_000), into: &batch)
        #expect(sequencer.rowCount == 1)
        _ = sequencer.admit(deletion(isPurged: isPurged).record, at: .at(2_000), into: &batch)
        #expect(sequencer.rowCount == 0)
    }
}
