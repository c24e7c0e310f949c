import Broker
import Model
import Testing

@Suite("Consumers that close together")
struct ClosedConsumerTests {
    private let bench = Bench(settings: Self.settings)

    private static var settings: ShardSettings {
        var settings = ShardSettings()
        settings.topics.namesPerTurn = 500
        return settings
    }

    init() { bench.run { [bench] in $0.startQueueGroups(at: bench.now, into: &$1) } }

    private func open(_ index: UInt32) -> ConnectionID {
        bench.openConsumer(index, as: Principal(user: "carol", roles: ["user"]), name: "c\(index)")
    }

    private func subscribe(_ client: ConnectionID, to texts: [String]) {
        let wanted: [ConsumerSubscription] = texts.map {
            ConsumerSubscription(ConsumerSubscription.ID(filter($0)), guarantee: .atLeastOnce)
        }
        bench.send(.consumer(.subscribe(wanted)), from: client)
    }

    /// Closes five consumers that each have the same 200 filters.
    private func closeConsumers() {
        let clients: [ConnectionID] = (0..<5).map { (index: UInt32) in open(index) }
        for client in clients { subscribe(client, to: (0..<200).map { "t/\($0)/#" }) }
        bench.replicateAll()
        #expect(bench.shard.subscriptionCount == 1_000)
        for client in clients { bench.close(client) }
    }

    @Test("lose their filters over several turns")
    func paced() {
        closeConsumers()
        #expect(bench.shard.subscriptionCount == 744)
        bench.turn()
        #expect(bench.shard.subscriptionCount == 488)
        bench.runUntilIdle()
        #expect(bench.shard.subscriptionCount == 0 && bench.announced.isEmpty)
    }

    @Test("can be freed without waiting for further turns")
    func freedAtOnce() {
        closeConsumers()
        bench.run { shard, effects in
            while shard.freeClosedFeeds(into: &effects) {}
        }
        #expect(bench.shard.subscriptionCount == 0)
    }

    @Test("give up a filter for each new one, and leave the new one alone")
    func bounded() {
        bench.create("t/0/a")
        let other = open(9)
        closeConsumers()
        subscribe(other, to: ["t/0/#"])
        #expect(bench.shard.subscriptionCount == 744)
        bench.replicateAll()
        _ = bench.lines(other)
        bench.publish("t/0/a", "7")
        bench.deliver()
        bench.runUntilIdle()
        #expect(bench.lines(other) == ["#1 7"])
    }

    @Test("share one limit for starting unconfirmed subscriptions", arguments: [false, true])
    func pendingSubscriptions(isSameTurn: Bool) {
        for number in 0..<600 {
            bench.create("t/\(number)")
            bench.publish("t/\(number)", "0")
        }
        let clients: [ConnectionID] = [open(0), open(1)]
        for client in clients {
            // The request checks 256 names, and leaves 344 to the close.
            subscribe(client, to: ["t/#"])
            bench.close(client)
            if !isSameTurn { bench.turn() }
        }
        bench.publish("t/99", "7")
        #expect(bench.lines(open(0)) == ["resumed", "#1 7"])
        let expected: [String] = isSameTurn ? ["resumed"] : ["resumed", "#1 7"]
        #expect(bench.lines(open(1)) == expected)
    }
}
