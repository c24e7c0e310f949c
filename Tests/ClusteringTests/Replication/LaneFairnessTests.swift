import Clustering
import Journal
import Model
import Testing

@Suite("A lane with a full window")
struct LaneFairnessTests {
    /// Queues 20 peer messages of 1 MB and some records of 1 KB. Runs until 11 of the peer messages have arrived.
    private func congested(records: Int) throws -> LaneBench {
        var bench = LaneBench()
        bench.runUntilIdle()
        let bytes = [UInt8](repeating: 48, count: 1_000_000)
        let envelope = Envelope(to: bench.right.id, loop: 0, from: 0, returnPolicy: .never, bytes)
        for _ in 0..<20 { bench.left.act { $0.route(envelope, in: &$1) } }
        try bench.left.publishKilobytes(records)
        for _ in 0..<100 where bench.right.peerMessages.count < 11 {
            bench.deliverRight()
            bench.right.sync()
            bench.deliverLeft()
        }
        let messages = bench.right.peerMessages.count
        #expect(messages >= 11 && messages < 20)
        return bench
    }

    @Test("gives records as many bytes as peer messages")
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

    @Test("answers a peer's request for records before its own records are all sent")
    func answersRequests() throws {
        var bench = try LaneBench.flooded()
        let run = AbsentRange(origin: bench.left.ledger.origin, slot: .system, from: 1, to: 1)
        bench.right.act { $0.repair([run], in: &$1) }
        bench.deliverRight(losing: { $0 >= 8 })
        bench.right.sync()
        bench.deliverLeft()
        #expect(!bench.left.reads.isEmpty)
    }
}
