import Broker
import Model
import Testing

@Suite("A shard that delivers a burst to many receivers")
struct DeliveryBacklogTests {
    private let bench = Bench()
    private let readers: [ConnectionID]
    private let publisher: ConnectionID
    private let bystander: ConnectionID
    private let burst = (1...30).map { Command.publish(.init(topic: topic("t"), payload: Array("\($0)".utf8))) }

    init() {
        let bench = self.bench
        bench.create("t")
        bench.create("quiet")
        readers = (0..<100).map { bench.open($0) }
        (publisher, bystander) = (bench.open(100), bench.open(101))
        for reader in readers {
            bench.send(.follow("t"), from: reader)
            bench.settle()
            _ = bench.lines(reader)
        }
    }

    /// Submits commands as an event loop does, and returns how many of them ran.
    @discardableResult
    private func submit(_ commands: [Command], from client: ConnectionID, mayStopEarly: Bool = true) -> Int {
        let reference = RequestReference(id: nil, method: "test")
        let requests = commands.map { (connection: client, request: Request(reference: reference, command: $0)) }
        var count = 0
        bench.run { count = $0.execute(requests, mayStopEarly: mayStopEarly, inSteps: true, at: bench.now, into: &$1) }
        return count
    }

    private func step() { bench.run { $0.deliverStep(takingAtMost: 512, at: bench.now, into: &$1) } }

    private func finish() {
        for _ in 0..<100 where bench.shard.isBehind { step() }
        #expect(!bench.shard.isBehind)
    }

    /// The payloads that the first reader has received since the last call.
    private func received() -> [Int] {
        bench.lines(readers[0]).compactMap { $0.split(separator: " ").last.flatMap { Int($0) } }
    }

    @Test("delivers a few messages in each step, in order, even after many cheap ones")
    func steps() {
        let cheap = Array(repeating: Command.publish(.init(topic: topic("quiet"), payload: [49])), count: 600)
        #expect(submit(cheap + burst, from: publisher) == 630)
        #expect(received() == [1, 2, 3])
        step()
        #expect(received() == [4, 5, 6])
        bench.publish("t", "31")
        finish()
        #expect(received() == Array(7...31))
    }

    @Test("makes the publisher wait, but not other clients")
    func publisherWaits() {
        #expect(submit(burst + [.ping], from: publisher) == 30)
        #expect(submit(burst, from: publisher) == 0)
        #expect(submit([.ping, .publish(.init(topic: topic("quiet"), payload: [49]))], from: bystander) == 2)
        #expect(received() == [1, 2, 3])
        finish()
        #expect(submit([.ping], from: publisher) == 1)
    }

    @Test("counts the messages of a batch together, even if other requests separate them")
    func interleaved() {
        #expect(submit(burst.flatMap { [$0, .ping] }, from: publisher) == 7)
        #expect(received() == [1, 2, 3])
    }

    @Test("lets no request overtake a change to a topic")
    func topicChange() {
        submit(burst, from: publisher)
        _ = bench.ledger.destroyTopic(topic("quiet"))
        #expect(submit([.ping], from: bystander) == 0)
        #expect(received() == [1, 2, 3])
        finish()
        #expect(submit([.ping], from: bystander) == 1)
    }

    @Test("lets a subscription wait only for the messages that were there before it")
    func noStarvation() {
        submit(burst, from: publisher)
        #expect(submit([.follow("t")], from: bystander) == 0)
        for number in 31...60 { bench.publish("t", "\(number)") }
        for _ in 0..<9 { step() }
        #expect(bench.shard.isBehind)
        #expect(submit([.follow("t")], from: bystander) == 1)
        bench.settle()
        finish()
        #expect(received() == Array(1...60))
    }

    @Test("delivers the publisher's messages at once if its next request cannot be postponed")
    func cannotWait() {
        #expect(submit(burst + [.ping], from: publisher, mayStopEarly: false) == 31)
        #expect(received() == Array(1...30))
        #expect(!bench.shard.isBehind)
    }
}
