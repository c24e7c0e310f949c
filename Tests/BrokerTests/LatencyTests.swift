import Broker
import Model
import Testing

@Suite("Latencies")
struct LatencyTests {
    let bench = Bench()

    private func counts(_ latency: Latency) -> [UInt64] { bench.shard.counters.latencies[latency].counts }

    /// The counts of a histogram in which only the bucket with this upper bound, in milliseconds, is filled.
    private func only(_ count: UInt64, within bound: Int64) -> [UInt64] {
        LatencyHistogram.bounds.map { $0 == bound ? count : 0 } + [0]
    }

    @Test("of deliveries count every live subscriber, once the turn was sent, and nobody who catches up")
    func deliveries() {
        bench.create("t")
        for index in 0..<3 { bench.send(.follow("t"), from: bench.open(UInt32(index))) }
        bench.runUntilIdle()
        bench.publish("t", "1")
        bench.wait(.milliseconds(30))
        bench.deliver()
        #expect(bench.shard.isMeasuring && counts(.ownDelivery).allSatisfy { $0 == 0 })
        bench.wait(.milliseconds(10))
        bench.run { shard, _ in shard.sent(at: bench.now) }
        #expect(counts(.ownDelivery) == only(3, within: 50))
        #expect((0.06...0.15).contains(bench.shard.counters.latencies[.ownDelivery].sum), "each of them counts")
        bench.send(.follow("t", since: .start(.beginning)), from: bench.open(3))
        bench.runUntilIdle()
        #expect(bench.shard.isMeasuring == false)
    }

    @Test("of acknowledgements begin with the publish, for each level")
    func acknowledgements() {
        bench.create("t")
        let client = bench.open(0)
        for level in [Acknowledgement.none, .accepted, .stored, .replicated] {
            bench.send(.say("t", "1", level), from: client)
        }
        bench.run { shard, _ in shard.sent(at: bench.now) }
        bench.wait(.milliseconds(15))
        bench.durable()
        bench.run { shard, _ in shard.sent(at: bench.now) }
        bench.wait(.milliseconds(85))
        bench.run { $0.replicated(through: bench.ledger.sequence, into: &$1) }
        bench.run { shard, _ in shard.sent(at: bench.now) }
        #expect(counts(.accepted) == only(1, within: 1))
        #expect(counts(.stored) == only(1, within: 20))
        #expect(counts(.replicated) == only(1, within: 100))
    }

    @Test("lose nothing when more begins at different times than is kept apart")
    func bound() {
        var latencies = Latencies()
        let count = Latencies.pendingLimit + 100
        for begin in 0..<count {
            latencies.noteAcknowledgement(.stored, since: MonotonicTime(nanoseconds: Int64(begin)))
        }
        latencies.sent(at: Now(monotonic: MonotonicTime(nanoseconds: 1_000_000_000), wall: WallTime(milliseconds: 0)))
        #expect(latencies[.stored].counts == only(UInt64(count), within: 1_000))
        #expect(!latencies.isPending)
    }
}
