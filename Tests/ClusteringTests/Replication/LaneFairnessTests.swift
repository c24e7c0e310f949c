import Clustering
import Journal
import Model
import Testing

@Suite("A lane with a backlog of large peer messages")
struct LaneFairnessTests {
    @Test("gives records an equal share of the bytes")
    func equalShares() throws {
        let topic = try TopicName("orders")
        var bench = LaneBench()
        bench.runUntilIdle()
        let bytes = [UInt8](repeating: 48, count: 1_000_000)
        let envelope = Envelope(to: bench.right.id, loop: 0, from: 0, returnPolicy: .never, bytes)
        for _ in 0..<16 { bench.left.act { $0.route(envelope, in: &$1) } }
        bench.left.write { sequencer, wall, batch in
            _ = sequencer.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch)
            let draft = Draft(
                topic: topic, event: "e", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
                payload: Array(bytes.prefix(1_000)))
            for _ in 0..<1_500 { _ = sequencer.publish(draft, at: wall, into: &batch) }
        }
        for _ in 0..<100 where bench.right.peerMessages.count < 10 {
            bench.deliverRight()
            bench.right.sync()
            bench.deliverLeft()
        }
        let messages = bench.right.peerMessages.count
        let records = bench.right.sequenced.filter { $0.record.message != nil }.count
        #expect(messages >= 10 && messages < 16)
        #expect(records == 1_500)
    }
}
