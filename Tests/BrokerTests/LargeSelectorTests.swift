import Broker
import Model
import Testing

@Suite("Subscribers whose filters are slow to check")
struct LargeSelectorTests {
    private let bench = Bench(receiversPerStep: 256)
    /// Every message meets these 1,000 conditions. Checking them counts as about 130 deliveries.
    private let large = [Command.Condition](repeating: .field("k", equals: Array("1".utf8)), count: 1_000)

    init() { bench.create("t") }

    private func subscribe(_ index: UInt32, _ conditions: [Command.Condition]) -> ConnectionID {
        let client = bench.open(index)
        bench.send(.follow("t", conditions: conditions), from: client)
        bench.runUntilIdle()
        _ = bench.lines(client)
        return client
    }

    private func publish(_ count: Int, padding: Int = 0) {
        let text = String(repeating: "x", count: padding)
        for number in 0..<count { bench.publish("t", #"{"k":1,"text":"\#(text)","n":\#(number)}"#) }
    }

    private func step() { bench.run { $0.deliverStep(takingAtMost: 512, at: bench.now, into: &$1) } }

    private func deliverBacklog() { repeat { step() } while bench.shard.isBehind }

    /// The numbers that a client has received since the last call.
    private func received(_ client: ConnectionID) -> [Int] {
        bench.lines(client).filter { $0.contains(#""n":"#) }.compactMap { line in
            line.split { !$0.isNumber }.last.flatMap { Int($0) }
        }
    }

    @Test("get few live messages in one delivery step")
    func liveDelivery() {
        let client = subscribe(0, large)
        publish(20)
        step()
        let first = received(client)
        #expect(first == [0, 1])
        deliverBacklog()
        #expect(first + received(client) == Array(0..<20))
    }

    @Test("catch up in small pages, even if all missed messages are in memory", arguments: [200, 600])
    func catchingUp(count: Int) {
        let client = subscribe(0, large)
        bench.congest(client)
        publish(count)
        deliverBacklog()
        bench.drain(client)
        var portions = [received(client)]
        for _ in 0..<100 where !bench.reads.isEmpty {
            bench.answerRead()
            portions.append(received(client))
        }
        // The last page is followed by the rest from memory.
        #expect(portions.allSatisfy { $0.count <= 128 })
        #expect(Array(portions.joined()) == Array(0..<count))
    }

    @Test("catch up over several rounds if each must check or parse much", arguments: [false, true])
    func manySubscribers(hasLargeMessages: Bool) {
        let conditions = hasLargeMessages ? Array(large.prefix(1)) : large
        let clients = (0..<20).map { subscribe($0, conditions) }
        for client in clients { bench.congest(client) }
        publish(20, padding: hasLargeMessages ? 10_000 : 0)
        deliverBacklog()
        for client in clients { bench.drain(client) }
        let early = clients.map(received)
        #expect(early.count(where: { !$0.isEmpty }) < 10)
        bench.runUntilIdle()
        #expect(zip(early, clients).allSatisfy { $0 + received($1) == Array(0..<20) })
    }
}
