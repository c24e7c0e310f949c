import Clustering
import Journal
import Model
import Testing

@Suite("A lane with a backlog of large peer messages")
struct LaneFairnessTests {
    /// Queues 20 peer messages of 1 MB and some records of 1 KB. Runs until 11 of the peer messages have arrived.
    private func congested(records: Int) throws -> LaneBench {
        let topic = try TopicName("orders")
        var bench = LaneBench()
        bench.runUntilIdle()
        let bytes = [UInt8](repeating: 48, count: 1_000_000)
        let envelope = Envelope(to: bench.right.id, loop: 0, from: 0, returnPolicy: .never, bytes)
        for _ in 0..<20 { bench.left.act { $0.route(envelope, in: &$1) } }
        bench.left.write { sequencer, wall, batch in
            _ = sequencer.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch)
            let draft = Draft(
                topic: topic, event: "e", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
                payload: Array(bytes.prefix(1_000)))
            for _ in 0..<records { _ = sequencer.publish(draft, at: wall, into: &batch) }
        }
        bench.left.sync()
        for _ in 0..<100 where bench.right.peerMessages.count < 11 {
            bench.deliverRight()
            bench.right.sync()
            bench.deliverLeft()
        }
        let messages = bench.right.peerMessages.count
        #expect(messages >= 11 && messages < 20)
        return bench
    }

    @Test("gives records an equal share of the bytes")
    func equalShares() throws {
        let bench = try congested(records: 1_500)
        let records = bench.right.sequenced.filter { $0.record.message != nil }.count
        #expect(records == 1_500)
    }

    @Test("reads the records that are no longer in memory from the log")
    func readsLog() throws {
        let bench = try congested(records: 10_000)
        #expect(!bench.left.reads.isEmpty)
    }
}
