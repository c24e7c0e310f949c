import Broker
import Model
import Testing

@Suite("A closed session with very many feeds")
struct ClosedSessionTests {
    private static let topicCount = 17_000
    private let bench = Bench()
    private let client: ConnectionID

    init() {
        for number in 0..<Self.topicCount { bench.create("t/\(number)") }
        client = bench.open(0)
        bench.send(.follow("t/#"), from: client)
        bench.runUntilIdle()
    }

    @Test("leaves its topics over several turns, and keeps its index until then")
    func paced() {
        #expect(bench.lists.count == Self.topicCount)
        bench.close(client)
        #expect(bench.shard.sessionCount == 0 && bench.shard.subscriptionCount == 0)
        bench.turn()
        #expect(bench.shard.keepsIndex(of: client) && bench.freed.isEmpty)
        bench.runUntilIdle()
        #expect(bench.lists.isEmpty && bench.mostChangesOfLists <= Self.topicCount / 4)
        #expect(!bench.shard.keepsIndex(of: client) && bench.freed == [client])
        let next = bench.open(0)
        bench.send(.follow("t/1"), from: next)
        #expect(Array(bench.lists.values) == [[next]])
    }

    @Test("can be freed without waiting for further turns")
    func freedAtOnce() {
        bench.close(client)
        bench.run { shard, effects in
            while shard.freeClosedFeeds(into: &effects) {}
        }
        #expect(bench.lists.isEmpty && bench.freed == [client])
    }

    @Test("leaves nothing behind if topics and roles change meanwhile")
    func changes() {
        let other = bench.open(1)
        bench.close(client)
        bench.close(client)
        bench.send(.destroyTopic(topic("t/16999")), from: other)
        bench.deliver()
        bench.create("t/new")
        bench.run { $0.setAccess(.standard, into: &$1) }
        bench.send(.follow("t/new"), from: other)
        bench.runUntilIdle()
        #expect(Array(bench.lists.values) == [[other]] && bench.freed == [client])
        var walk = SubscriberCountWalk()
        let counts = bench.shard.subscriberCounts(continuing: &walk)
        #expect(counts == [topic("t/new"): 1] && walk.isComplete)
    }
}
