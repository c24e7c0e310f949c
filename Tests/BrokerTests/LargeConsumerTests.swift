import Broker
import Model
import Testing

@Suite("A consumer that is saved, closed and resumed in steps")
struct LargeConsumerTests {
    private final class Node {
        var spareBytes = Int.max
        /// Whether the queue of announcements to other nodes is full.
        var hasBacklog = false
        /// The payloads that clients have received.
        var payloads: [String] = []
        /// The numbers of the deliveries that are not acknowledged yet.
        var numbers: [UInt16] = []
    }

    private static let perTurn = 8
    private let carol = Principal(user: "carol", roles: ["user"])
    private let node = Node()
    private let bench: Bench

    init() {
        var settings = ShardSettings()
        settings.topics.perTurn = Self.perTurn
        settings.cleanup.feedsPerRound = 4 * Self.perTurn
        bench = Bench(
            settings: settings, hasMemory: { [node] bytes in bytes <= node.spareBytes },
            hasBacklog: { [node] in node.hasBacklog })
        bench.run { [bench] in $0.startQueueGroups(at: bench.now, into: &$1) }
        bench.onNotice = { [node] _, notice in
            guard case .consumer(.delivery(let delivery)) = notice, let message = delivery.item.record.message else {
                return
            }
            node.payloads.append(String(decoding: message.payload, as: UTF8.self))
            node.numbers.append(delivery.number)
        }
    }

    /// Opens a consumer that has a cursor in each of `count` new topics below `name`.
    private func follow(_ name: String, topics count: Int, isWildcard: Bool = true, as index: UInt32 = 0)
        -> ConnectionID
    {
        let names: [String] = (0..<count).map { "\(name)/\($0)" }
        for name in names {
            bench.create(name)
            bench.publish(name, "old")
        }
        bench.deliver()
        let client = bench.openConsumer(index, as: carol, name: name)
        #expect(bench.consume(isWildcard ? ["\(name)/#"] : names, from: client))
        return client
    }

    /// Asks for a consumer, and lets the shard do nothing else.
    private func startOpening(_ name: String, as index: UInt32) -> ConnectionID {
        let client = bench.open(index, carol)
        _ = bench.lines(client)
        let options = ConsumerOptions(name: name, resumes: true, expiry: .seconds(600), window: 10)
        bench.send(.consumer(.open(options)), from: client)
        return client
    }

    private func confirmWrites() { bench.run { [bench] in $0.replicated(through: bench.ledger.sequence, into: &$1) } }

    /// Acknowledges deliveries until no more arrive, and returns their payloads, sorted.
    private func receiveAll(_ client: ConnectionID) -> [String] {
        bench.replicateAll()
        while let number = node.numbers.popLast() {
            bench.send(.consumer(.acknowledge(number)), from: client)
            bench.runUntilIdle()
        }
        defer { node.payloads = [] }
        return node.payloads.sorted()
    }

    @Test(
        "only copies its cursors in the first step of a save or a close",
        .enabled(if: InstructionCount.isOptimized, "instructions are counted in release builds"))
    func firstStep() {
        func costs(_ name: String, topics: Int) -> [Int?] {
            let client = follow(name, topics: topics)
            let save: Int? = bench.instructions {
                bench.send(.consumer(.setState([1])), from: client)
                bench.wait(.zero)
            }
            bench.replicateAll()
            let close: Int? = bench.instructions { bench.close(client) }
            bench.replicateAll()
            return [save, close]
        }
        _ = costs("first", topics: 50)
        for case (let few?, let many?) in zip(costs("few", topics: 50), costs("many", topics: 1_000)) {
            #expect((many - few) / 950 < 400)
        }
    }

    @Test("registers a limited number of subscriptions in each turn, and keeps them all")
    func manySubscriptions() {
        bench.close(follow("t", topics: 600, isWildcard: false))
        bench.replicateAll()
        for number in 0..<600 { bench.publish("t/\(number)", "\(number)") }
        bench.deliver()
        let client = startOpening("t", as: 1)
        confirmWrites()
        var counts: [Int] = [0, bench.shard.subscriptionCount]
        while bench.workOnce() { counts.append(bench.shard.subscriptionCount) }
        #expect(counts.last == 600 && zip(counts, counts.dropFirst()).allSatisfy { $1 - $0 <= Self.perTurn })
        #expect(receiveAll(client) == (0..<600).map { "\($0)" }.sorted())
    }

    @Test("stores the positions from the start of a save, so messages that arrive during the save are not lost")
    func messagesDuringSave() {
        let client = follow("t", topics: 2_000)
        bench.send(.consumer(.setState([1])), from: client)
        bench.turn()
        for number in 0..<10 { bench.publish("t/\(100 * number)", "\(number)") }
        bench.deliver()
        bench.replicateAll()
        #expect(node.payloads.count == 10)
        (node.payloads, node.numbers) = ([], [])
        // Without memory for the final snapshot, the consumer returns to the save above.
        node.spareBytes = 0
        bench.close(client)
        bench.replicateAll()
        node.spareBytes = .max
        #expect(receiveAll(startOpening("t", as: 1)) == (0..<10).map { "\($0)" })
    }

    @Test("loses and repeats nothing if a takeover interrupts it in any turn", arguments: [false, true])
    func takeovers(isWildcard: Bool) {
        var client = follow("t", topics: 40, isWildcard: isWildcard)
        for turns in 0..<30 {
            // This takeover starts a final save. The next one arrives during that save, or during the resume.
            let interrupted = startOpening("t", as: 1)
            for _ in 0..<turns {
                confirmWrites()
                bench.turn()
            }
            let successor = startOpening("t", as: turns.isMultiple(of: 2) ? 2 : 3)
            bench.publish("t/\(turns)", "\(turns)")
            bench.deliver()
            bench.close(client)
            bench.close(interrupted)
            #expect(receiveAll(successor) == ["\(turns)"])
            client = successor
        }
    }

    @Test("is saved before other closed consumers if a client waits for it")
    func awaitedFirst() {
        let clients: [ConnectionID] = [follow("large", topics: 1_000), follow("small", topics: 20, as: 1)]
        for client in clients { bench.close(client) }
        let small = startOpening("small", as: 1)
        for _ in 0..<25 {
            confirmWrites()
            bench.turn()
        }
        #expect(bench.lines(small) == ["resumed"] && bench.shard.isSavingClosedConsumers)
        bench.runUntilIdle()
        #expect(!bench.shard.isSavingClosedConsumers)
    }

    @Test(
        "keeps an enqueued message in its final save, and publishes its will only if asked", arguments: [false, true])
    func willAndEnqueued(keepsWill: Bool) throws {
        bench.create("will")
        bench.close(follow("t", topics: 2_000))
        let client = bench.openConsumer(1, as: carol, name: "t", will: "will")
        bench.create("other")
        bench.publish("other", "retained")
        bench.deliver()
        let item = try #require(bench.ledger.records.last)
        bench.send(.consumer(.enqueue(item, .atLeastOnce, tag: [1])), from: client)
        (node.payloads, node.numbers, node.spareBytes) = ([], [], 0)
        bench.send(.consumer(.close(expiry: nil, keepsWill: keepsWill)), from: client)
        #expect(bench.shard.isSavingClosedConsumers)
        bench.replicateAll()
        node.spareBytes = .max
        #expect(receiveAll(startOpening("t", as: 2)) == ["retained"])
        #expect(bench.ledger.records.count { $0.record.message?.topic == topic("will") } == (keepsWill ? 1 : 0))
    }

    @Test("is saved without further turns if the node must free memory")
    func freeing() {
        bench.close(follow("t", topics: 100))
        let before = bench.ledger.sequence
        bench.run { shard, effects in
            while shard.freeClosedFeeds(into: &effects) {}
        }
        #expect(bench.ledger.sequence == before + 1)
    }

    @Test("is refused if memory runs out while it is decoded, and keeps its state")
    func memoryWhileDecoding() {
        bench.close(follow("t", topics: 2_000))
        bench.replicateAll()
        bench.publish("t/7", "7")
        bench.deliver()
        let refused = startOpening("t", as: 1)
        bench.turn()
        node.spareBytes = 10_000
        bench.turn()
        #expect(bench.lines(refused).first?.contains("short of memory") == true)
        node.spareBytes = .max
        #expect(receiveAll(startOpening("t", as: 2)) == ["7"])
    }

    @Test("waits briefly if the queue of announcements fills up while it registers", arguments: [false, true])
    func backlogWhileRegistering(isLasting: Bool) {
        let first = bench.openConsumer(0, as: carol, name: "t")
        #expect(bench.consume((0..<40).map { "t/\($0)/#" }, from: first))
        bench.close(first)
        bench.replicateAll()
        bench.wait(.seconds(60))
        let client = startOpening("t", as: 1)
        confirmWrites()
        while bench.shard.subscriptionCount == 0, bench.workOnce() {}
        node.hasBacklog = true
        bench.replicateAll()
        #expect(bench.shard.subscriptionCount <= Self.perTurn && bench.lines(client).isEmpty)
        node.hasBacklog = isLasting
        bench.wait(.seconds(1))
        bench.replicateAll()
        #expect(bench.shard.subscriptionCount == (isLasting ? 0 : 40))
        #expect(bench.lines(client).first?.hasPrefix(isLasting ? "refused" : "resumed") == true)
    }
}
