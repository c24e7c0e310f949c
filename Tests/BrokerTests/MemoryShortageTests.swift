import Broker
import Model
import Testing

@Suite("A shard on a node that is short of memory")
struct MemoryShortageTests {
    private final class Memory: GrowthMeter {
        var isShort = false
        /// The most bytes that the node can spare at once, even if it is not short of memory.
        var spareBytes = Int.max
        /// Whether each step of work takes more memory than the node can spare.
        var areStepsTooLarge = false
        /// Whether the receivers of a fan-out may take more memory.
        var hasAllowance = true

        func beginStep() -> Int { 0 }
        func endStep(_ mark: Int) -> Bool { !areStepsTooLarge }
        func endSharedStep(_ mark: Int) {}
        func allowsGrowth() -> Bool { hasAllowance }
    }

    private let memory = Memory()
    private let bench: Bench
    private let client: ConnectionID

    init() {
        bench = Bench(
            hasMemory: { [memory] bytes in !memory.isShort && bytes <= memory.spareBytes }, growthMeter: memory)
        client = bench.open(0)
        bench.create("old")
        bench.send(.follow("old", "t/#"), from: client)
        bench.runUntilIdle()
        _ = bench.lines(client)
    }

    /// Opens a connection that consumes the topic `old`.
    private func openConsumer(window: Int) -> ConnectionID {
        bench.run { [bench] in $0.startQueueGroups(at: bench.now, into: &$1) }
        let reader = bench.open(1)
        let options = ConsumerOptions(name: "c", resumes: true, expiry: .seconds(60), window: window)
        let wanted = ConsumerSubscription(.init(filter("old")), guarantee: .atLeastOnce)
        let commands: [ConsumerCommand] = [.open(options), .subscribe([wanted])]
        for command in commands {
            bench.send(.consumer(command), from: reader)
            bench.runUntilIdle()
            bench.run { $0.replicated(through: bench.ledger.sequence, into: &$1) }
            bench.runUntilIdle()
        }
        return reader
    }

    @Test("evicts a connection whose request took too much memory, and refuses the rest of its batch")
    func evictsAfterLargeStep() {
        memory.areStepsTooLarge = true
        let ping = Request(reference: RequestReference(id: nil, method: "ping"), command: .ping)
        let requests = [(connection: client, request: ping), (connection: client, request: ping)]
        bench.run { shard, effects in _ = shard.execute(requests, at: bench.now, into: &effects) }
        #expect(bench.closes == ["evicted"])
        #expect(bench.lines(client).last?.contains("short of memory") == true)
    }

    @Test("starts no more subscriptions for a connection that it has evicted")
    func stopsWorkAfterEviction() {
        bench.send(.follow("a/#"), from: client)
        memory.areStepsTooLarge = true
        bench.send(.ping, from: client)
        memory.areStepsTooLarge = false
        bench.send(.follow("b/#"), from: client)
        bench.runUntilIdle()
        #expect(bench.shard.subscriptionCount == 2)
        bench.close(client)
        #expect(bench.shard.subscriptionCount == 0)
    }

    @Test("lets an evicted consumer acknowledge and close, but sends it nothing more")
    func finishesAfterEviction() {
        let reader = openConsumer(window: 1)
        for payload in ["7", "8"] { bench.publish("old", payload) }
        bench.deliver()
        bench.runUntilIdle()
        memory.areStepsTooLarge = true
        bench.send(.ping, from: reader)
        memory.areStepsTooLarge = false
        #expect(bench.lines(reader).contains("#1 7"))

        bench.send(.consumer(.acknowledge(1)), from: reader)
        bench.send(.consumer(.close(expiry: nil, keepsWill: false)), from: reader)
        let unwanted = bench.lines(reader).filter { $0.hasPrefix("refused") || $0.hasPrefix("#") }
        #expect(unwanted.isEmpty)
        #expect(bench.closes == ["evicted"])
    }

    @Test("evicts even a small subscriber of a new topic once the loop has grown too much")
    func limitsNewFeeds() {
        memory.hasAllowance = false
        bench.create("t/0")
        #expect(bench.closes == ["evicted"])
        #expect(bench.lists.count == 1)
    }

    @Test("lets a consumer wait once the loop has grown too much, and loses no message")
    func postponesConsumers() {
        let reader = openConsumer(window: 1_000)
        _ = bench.lines(reader)

        memory.hasAllowance = false
        for payload in ["7", "8", "9"] { bench.publish("old", payload) }
        bench.deliver()
        bench.wait(.seconds(1))
        #expect(bench.lines(reader) == ["#1 7"])
        #expect(!bench.hasWorkLeft)

        memory.hasAllowance = true
        bench.wait(.seconds(1))
        bench.runUntilIdle()
        #expect(bench.lines(reader) == ["#2 8", "#3 9"])
        #expect(bench.closes.isEmpty)
    }

    @Test("evicts nobody for the memory that deleting a topic takes")
    func deletesTopics() {
        let admin = bench.open(1, Principal(user: "root", roles: ["admin"]))
        memory.areStepsTooLarge = true
        bench.send(.destroyTopic(topic("old")), from: admin)
        bench.runUntilIdle()
        #expect(bench.closes.isEmpty)
    }

    @Test("refuses new subscriptions until there is memory again, and keeps the existing ones")
    func refusesSubscriptions() {
        memory.isShort = true
        bench.send(.follow("a/#", "b/#"), from: client)
        bench.runUntilIdle()
        #expect(bench.lines(client).map { $0.contains("short of memory") } == [true, true])
        #expect(bench.shard.subscriptionCount == 2 && bench.closes.isEmpty)
        bench.publish("old", "1")
        bench.deliver()
        #expect(bench.lines(client).count == 1)

        memory.isShort = false
        bench.send(.follow("a/#"), from: client)
        bench.runUntilIdle()
        #expect(bench.shard.subscriptionCount == 3)
    }

    @Test("closes a connection if its wildcard needs much more memory for a new topic", arguments: [false, true])
    func closesGrowingConnections(isShort: Bool) {
        memory.isShort = isShort
        for number in 0..<4 { bench.create("t/\(number)") }
        #expect(bench.lists.count == 5 && bench.closes.isEmpty)
        for number in 4..<200 { bench.create("t/\(number)") }
        #expect(bench.closes.isEmpty == !isShort)
        // The client receives each topic, or its connection is closed.
        #expect(bench.lists.count + bench.closes.count == 201)
        #expect(bench.closes.allSatisfy { $0 == "evicted" })
    }

    @Test("evicts a connection if its new wildcard matches too many existing topics", arguments: [false, true])
    func evictsWhileGathering(isShort: Bool) {
        for number in 0..<200 { bench.create("u/\(number)") }
        if isShort { memory.spareBytes = 4_096 }
        bench.send(.follow("u/#"), from: client)
        bench.runUntilIdle()
        #expect(Set(bench.closes) == (isShort ? ["evicted"] : []))
        #expect((bench.lists.count == 201) == !isShort)
    }

    @Test("evicts a connection if the reply to its wildcard does not fit in memory", arguments: [false, true])
    func evictsBeforeLargeReply(isShort: Bool) {
        let padding = String(repeating: "x", count: 100)
        for number in 0..<700 { bench.create("t/\(padding)\(number)") }
        if isShort { memory.spareBytes = 4_096 }
        bench.send(.follow("t/+"), from: client)
        bench.runUntilIdle()
        #expect(Set(bench.closes) == (isShort ? ["evicted"] : []))
    }

    @Test("postpones cursor notices if their timers do not fit in memory", arguments: [false, true])
    func postponesCursorNotices(isShort: Bool) {
        let names: [String] = (0..<100).map { "u/\($0)" }
        for name in names { bench.create(name) }
        let readers: [ConnectionID] = (UInt32(1)...50).map { bench.open($0) }
        for reader in readers { bench.send(.follow("u/#", conditions: [.event("other")]), from: reader) }
        bench.runUntilIdle()
        for reader in readers { _ = bench.lines(reader) }

        func noticesAfterPublishing(to topics: [String]) -> Int {
            for name in topics {
                bench.publish(name, "1")
                bench.deliver()
            }
            bench.wait(.seconds(9))
            var count = 0
            for reader in readers { count += bench.lines(reader).count }
            return count
        }

        if isShort { memory.spareBytes = 4_096 }
        let first = noticesAfterPublishing(to: names)
        let expected: ClosedRange<Int> = isShort ? 1...4_096 : 5_000...5_000
        #expect(expected.contains(first))
        let second = noticesAfterPublishing(to: ["u/99"])
        #expect(second == 50)
        #expect(bench.closes.isEmpty)
    }

    @Test("returns retained messages one by one instead of collecting them", arguments: [false, true])
    func shortensRetainedPages(isShort: Bool) {
        for name in ["r/1", "r/2"] {
            bench.create(name)
            var publish = Command.Publish(topic: topic(name), payload: [49])
            publish.headers = [RetainedMessage.marker]
            bench.send(.publish(publish), from: client)
            bench.deliver()
            bench.runUntilIdle()
        }
        memory.isShort = isShort
        bench.send(.retained(filter("r/#"), after: nil), from: client)
        bench.runUntilIdle()
        let page = bench.lines(client).last ?? ""
        #expect(page.contains("r/1"))
        #expect(page.contains("r/2") == !isShort)
    }
}
