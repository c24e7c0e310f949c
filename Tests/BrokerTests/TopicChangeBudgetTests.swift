import Broker
import Model
import Testing

@Suite("A shard with many wildcard subscribers")
struct TopicChangeBudgetTests {
    @Test("stops a batch of requests after a few topics were created or deleted")
    func stopsEarly() {
        var settings = ShardSettings()
        settings.subscriptionUpdatesPerTurn = 25
        let bench = Bench(settings: settings)
        for index: UInt32 in 1...10 { bench.send(.follow("rooms/#"), from: bench.open(index)) }
        bench.settle()
        let (client, names) = (bench.open(0), (0..<20).map { topic("rooms/\($0)") })
        func processed(_ commands: [Command]) -> Int {
            let reference = RequestReference(id: nil, method: "test")
            let requests = commands.map { (connection: client, request: Request(reference: reference, command: $0)) }
            var count = 0
            bench.run { count = $0.execute(requests, mayStopEarly: true, at: bench.now, into: &$1) }
            return count
        }
        #expect(processed(names.map { .createTopic(.init(name: $0)) }) == 3)
        #expect(processed(names.map { _ in .publish(.init(topic: names[0], payload: [49])) }) == 20)
        #expect(bench.shard.needsPause)
        #expect(processed([.ping, .destroyTopic(names[0])]) == 1)
        #expect(processed([.publish(.init(topic: names[19], payload: [49]))]) == 0)
        bench.shard.loopPaused()
        #expect(processed(names.map { .destroyTopic($0) }) == 3)
        bench.shard.loopPaused()
        #expect(bench.shard.wildcardCount == 10)

        // The limit also holds for changes that arrive in separate batches, as those of HTTP calls do.
        #expect(names.prefix(5).map { processed([.createTopic(.init(name: $0))]) } == [1, 1, 1, 0, 0])
        bench.shard.loopPaused()

        bench.ledger.hasTopicChangeBacklog = true
        #expect(processed([.publish(.init(topic: names[0], payload: [49])), .destroyTopic(names[0])]) == 1)
    }
}
