import Broker
import Model
import Testing

@Suite("A shard's deadline")
struct DeadlineTests {
    /// Otherwise, a timer that keeps scheduling itself would block the event loop forever.
    @Test("waits for the next call of advance if it is set during one, even if it is already due")
    func waitsForNextCall() {
        var settings = ShardSettings()
        settings.topics.namesPerTurn = 2
        let bench = Bench(settings: settings)
        for name in ["a", "b", "c", "d", "e", "f", "g"] { bench.create(name) }
        let client = bench.open(0)
        #expect(bench.lines(client) == ["opened alice"])

        // After every two names, the listing schedules its next part for the current time. The clock stands still.
        bench.send(.listTopics(Command.ListTopics()), from: client)
        for _ in 0..<3 {
            #expect(bench.lines(client).isEmpty)
            #expect(bench.shard.nextDeadline <= bench.now.monotonic)
            bench.run { $0.advance(to: bench.now, into: &$1) }
        }
        #expect(bench.lines(client) == ["topics a b c d e f g"])
    }
}
