import Broker
import Model
import Testing

/// A client can request far more data than it ever reads.
@Suite("What a client asks to read")
struct ReadingTurnTests {
    private let history = Command.history(Command.History(topic: topic("t")))

    @Test("is read a few requests at a time, and not before the client has room for it")
    func reads() {
        let bench = Bench()
        bench.create("t")
        bench.create("rows", kind: .table)
        bench.publish("t", "1")
        let client = bench.open(0)
        _ = bench.lines(client)
        let wanted = 1_000
        for number in 0..<wanted { bench.send(number % 2 == 0 ? history : .row(topic("rows"), key: "a"), from: client) }
        #expect(bench.reads.count == ShardSettings().reads.perConnection)
        bench.congest(client)
        while !bench.reads.isEmpty { bench.answerRead() }
        let answered = bench.lines(client).count
        #expect(answered == ShardSettings().reads.perConnection, "the others wait until it has read these")
        bench.drain(client)
        bench.runUntilIdle()
        #expect(bench.lines(client).count == wanted - answered)
        #expect(bench.shard.pendingCount(of: client) == 0)
    }

    @Test("is refused where the right to read it has ended while it waited")
    func rights() {
        let bench = Bench()
        bench.create("t")
        bench.create("gone")
        let client = bench.open(0)
        bench.congest(client)
        bench.send(history, from: client)
        bench.send(.history(Command.History(topic: topic("gone"))), from: client)
        bench.send(.destroyTopic(topic("gone")), from: bench.open(1))
        _ = bench.lines(client)
        bench.run { $0.setAccess(AccessPolicy(roles: [:]), into: &$1) }
        bench.drain(client)
        #expect(bench.reads.isEmpty)
        let heard = bench.lines(client)
        #expect(heard.count == 2 && heard[0].hasPrefix("refused PERMISSION_DENIED"), "\(heard)")
        #expect(heard.last?.hasPrefix("refused TOPIC_NOT_FOUND") == true, "\(heard)")
        #expect(bench.shard.pendingCount(of: client) == 0)
    }

    @Test("is looked for among the names of topics a part at a time, and others have their turn in between")
    func lists() {
        var settings = ShardSettings()
        settings.topics.namesPerTurn = 100
        let bench = Bench(settings: settings)
        let names = (1_000..<1_950).map { "t\($0)" }
        for name in names { bench.create(name) }
        let client = bench.open(0)
        let other = bench.open(1)
        _ = (bench.lines(client), bench.lines(other))
        // The first request checks all names and finds nothing.
        bench.send(.listTopics(.init(filter: filter("nothing/#"))), from: client)
        bench.send(.listTopics(.init(limit: 940)), from: client)
        bench.send(.ping, from: other)
        #expect(bench.lines(client).isEmpty && bench.lines(other) == ["pong"])
        #expect(bench.shard.nextDeadline <= bench.now.monotonic, "it goes on in the next turn")
        bench.wait(.zero)
        #expect(bench.lines(client) == ["topics ", "topics " + names.prefix(940).joined(separator: " ") + " …"])
        #expect(bench.shard.pendingCount(of: client) == 0)
        bench.congest(client)
        bench.send(.listTopics(.init(after: topic("t1947"))), from: client)
        bench.wait(.zero)
        #expect(bench.lines(client).isEmpty, "it has not read the answers before")
        bench.drain(client)
        bench.wait(.zero)
        #expect(bench.lines(client) == ["topics t1948 t1949"])
        bench.close(client)
        bench.close(other)
    }

    @Test("takes the same number of turns wherever a list begins and ends", arguments: ["0", "c", "z"], [1, 100])
    func listsInEqualTurns(after: String, limit: Int) {
        var settings = ShardSettings()
        settings.topics.namesPerTurn = 2
        let bench = Bench(settings: settings)
        for name in ["a", "b", "c", "d", "e", "f", "g"] { bench.create(name) }
        let client = bench.open(0)
        _ = bench.lines(client)
        bench.send(.listTopics(Command.ListTopics(limit: limit, after: topic(after))), from: client)
        for _ in 0..<3 {
            #expect(bench.lines(client).isEmpty)
            bench.run { $0.advance(to: bench.now, into: &$1) }
        }
        #expect(bench.lines(client).count == 1)
    }

    @Test("may begin at places in topics that are not known yet, but the node remembers so many of them only")
    func places() {
        var settings = ShardSettings()
        settings.connections.pendingCursorEntries = 10
        let bench = Bench(settings: settings)
        let client = bench.open(0)
        _ = bench.lines(client)
        let partition = Partition(origin: TestLedger.origin(2), generation: 1)
        func follow(_ text: String, _ count: Int) -> String? {
            let places = (0..<count).map { (topic("new/\($0)"), Cursor([partition: 5])) }
            bench.send(.follow(text, since: .cursors(Dictionary(uniqueKeysWithValues: places))), from: client)
            bench.runUntilIdle()
            return bench.lines(client).first { $0.hasPrefix("subscribed") || $0.hasPrefix("refused") }
        }
        #expect(follow("new/#", 5)?.hasPrefix("subscribed") == true)
        #expect(follow("new/+", 1)?.hasPrefix("refused INVALID_MESSAGE") == true)
        bench.create("new/0")
        _ = bench.lines(client)
        #expect(follow("new/+", 1)?.hasPrefix("subscribed") == true, "what has come is not waited for any more")
        bench.send(.unsubscribe([filter("new/#"), filter("new/+")]), from: client)
        _ = bench.lines(client)
        #expect(follow("#", 5)?.hasPrefix("subscribed") == true)
        bench.send(.unsubscribe([filter("#")]), from: client)
        _ = bench.lines(client)
        // An entry that covers all runs of a node uses as much memory as any other entry.
        let runs = (2..<12).map { (Partition(origin: TestLedger.origin($0), generation: 1), Cursor.completeOffset) }
        let place = Cursor(Dictionary(uniqueKeysWithValues: runs))
        bench.send(.follow("new/#", since: .cursors([topic("new/9"): place])), from: client)
        #expect(bench.lines(client).last?.hasPrefix("refused INVALID_MESSAGE") == true)
        bench.close(client)
    }

    @Test("holds back presence lists while the client does not read")
    func presenceLists() {
        let bench = Bench()
        bench.create("hall")
        let client = bench.open(0)
        _ = bench.lines(client)
        bench.congest(client)
        for _ in 0..<10 { bench.send(.presence(topic("hall")), from: client) }
        #expect(bench.lines(client).isEmpty)
        bench.drain(client)
        #expect(bench.lines(client).count == 10)
    }
}
