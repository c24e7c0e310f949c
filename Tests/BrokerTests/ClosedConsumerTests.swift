import Broker
import Model
import Testing

@Suite("Consumers that close together")
struct ClosedConsumerTests {
    private let bench = Bench(settings: Self.settings)

    private static var settings: ShardSettings {
        var settings = ShardSettings()
        settings.topics.namesPerTurn = 500
        settings.cleanup.feedsPerRound = 100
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

    /// Closes a resumed consumer that is behind in 1,000 topics, because none of its reads has been answered.
    private func closeConsumerWithBacklogs() {
        let first = open(0)
        subscribe(first, to: ["t/#"])
        bench.replicateAll()
        bench.close(first)
        for number in 0..<1_000 {
            bench.create("t/\(number)")
            bench.publish("t/\(number)", "0")
        }
        bench.replicateAll()
        bench.close(resumeWithoutReading())
    }

    private func resumeWithoutReading() -> ConnectionID {
        let client = bench.open(0, Principal(user: "carol", roles: ["user"]))
        _ = bench.lines(client)
        let options = ConsumerOptions(name: "c0", resumes: true, expiry: .seconds(600), window: 10)
        bench.send(.consumer(.open(options)), from: client)
        bench.run { [bench] in $0.replicated(through: bench.ledger.sequence, into: &$1) }
        while !bench.interests.isEmpty || bench.hasWorkLeft {
            if bench.interests.isEmpty { bench.turn() } else { bench.confirm() }
        }
        #expect(bench.lines(client) == ["resumed"])
        return client
    }

    @Test("end their backlogs over several turns")
    func backlogs() {
        closeConsumerWithBacklogs()
        var rounds = 0
        bench.run { shard, effects in
            while shard.freeClosedFeeds(into: &effects) { rounds += 1 }
        }
        #expect(rounds == 10)
    }

    @Test("get all their messages if they resume while their old backlogs end")
    func resumeWithBacklogs() {
        closeConsumerWithBacklogs()
        let client = resumeWithoutReading()
        var topics: Set<TopicName> = []
        var numbers: [UInt16] = []
        bench.onNotice = { _, notice in
            guard case .consumer(.delivery(let delivery)) = notice, let message = delivery.item.record.message else {
                return
            }
            topics.insert(message.topic)
            numbers.append(delivery.number)
        }
        bench.runUntilIdle()
        while let number = numbers.popLast() {
            bench.send(.consumer(.acknowledge(number)), from: client)
            bench.runUntilIdle()
        }
        #expect(topics.count == 1_000)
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
