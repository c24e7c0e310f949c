import Broker
import Model
import Testing

@Suite("A shard with many wildcard subscribers")
struct TopicChangeBudgetTests {
    @Test("counts a check for each connection that is setting up a responder", arguments: [1, 30])
    func pendingResponders(connections: Int) {
        let bench = Bench(receiversPerStep: 25)
        bench.create("work")
        let responders = (1...connections).map { bench.open(UInt32($0)) }
        // The other nodes never confirm, so these subscriptions stay unfinished.
        for number in 0..<60 { bench.send(.follow("work", responds: true), from: responders[number % connections]) }
        let (client, reference) = (bench.open(0), RequestReference(id: nil, method: "test"))
        let requests = [PermissionMask.ownerOnly, .standard, .ownerOnly, .standard].map { mask in
            let change = Command.changeTopic(topic("work"), retention: nil, permission: mask)
            return (connection: client, request: Request(reference: reference, command: change))
        }
        var count = 0
        bench.run { count = $0.execute(requests, mayStopEarly: true, at: bench.now, into: &$1) }
        // With 30 connections, the first change uses up the step. The second is written, but not applied yet.
        #expect(count == (connections == 1 ? 4 : 2))
    }

    @Test("stops a batch of requests after a few topics were created or deleted")
    func stopsEarly() {
        let bench = Bench(receiversPerStep: 25)
        for index: UInt32 in 1...10 { bench.send(.follow("rooms/#"), from: bench.open(index)) }
        bench.runUntilIdle()
        let (client, names) = (bench.open(0), (0..<20).map { topic("rooms/\($0)") })
        func processed(_ commands: [Command]) -> Int {
            let reference = RequestReference(id: nil, method: "test")
            let requests = commands.map { (connection: client, request: Request(reference: reference, command: $0)) }
            var count = 0
            bench.run { count = $0.execute(requests, mayStopEarly: true, at: bench.now, into: &$1) }
            return count
        }
        func finishDelivery() {
            for _ in 0..<100 { bench.run { $0.deliverStep(takingAtMost: 512, at: bench.now, into: &$1) } }
        }
        // Three creations use up the step. The fourth is written, but not applied yet.
        #expect(processed(names.map { .createTopic(.init(name: $0)) }) == 4)
        #expect(processed([.ping]) == 0)
        finishDelivery()
        #expect(processed(names.map { _ in .publish(.init(topic: names[0], payload: [49])) }) == 20)
        finishDelivery()
        #expect(processed(names.map { .destroyTopic($0) }) == 4)
        finishDelivery()
        #expect(bench.shard.wildcardCount == 10)

        #expect(processed([.createTopic(.init(name: names[0]))]) == 1)
        bench.ledger.hasTopicChangeBacklog = true
        #expect(processed([.publish(.init(topic: names[0], payload: [49])), .destroyTopic(names[0])]) == 1)
    }
}
