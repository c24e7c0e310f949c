import Broker
import Model
import Testing

@Suite("Delivery")
struct DeliveringTests {
    let bench = Bench()

    @Test("tells conditional subscribers of what they were not shown, before the next event")
    func conditions() {
        bench.create("t")
        let client = bench.open(0)
        bench.send(
            .follow("t", conditions: [.field("colour", equals: Array(#""red""#.utf8))]), from: client)
        for colour in ["red", "blue", "blue", "red", "green"] { bench.publish("t", #"{"colour":"\#(colour)"}"#) }
        bench.deliver()
        #expect(
            bench.lines(client) == [
                "opened alice", "subscribed t {}", #"event t A:1 {"colour":"red"}"#, "cursor t {A:3}",
                #"event t A:4 {"colour":"red"}"#,
            ])
        bench.wait(.seconds(10))
        #expect(bench.lines(client) == ["cursor t {A:5}"])
        bench.wait(.seconds(10))
        #expect(bench.lines(client) == [])
    }

    @Test("keeps the offsets of topics without subscribers, and delivers the messages between theirs")
    func unread() {
        bench.create("t")
        bench.create("unread")
        let (client, late) = (bench.open(0), bench.open(1))
        bench.send(.follow("t"), from: client)
        for name in ["unread", "unread", "t", "unread", "unread", "t", "unread", "unread"] { bench.publish(name, "7") }
        bench.deliver()
        #expect(bench.lines(client).dropFirst(2) == ["event t A:1 7", "event t A:2 7"])
        bench.send(.follow("unread"), from: late)
        bench.publish("unread", "8")
        bench.deliver()
        #expect(bench.lines(late).dropFirst() == ["subscribed unread {A:6}", "event unread A:7 8"])
    }

    @Test("compares fields as JSON values and takes a payload that is no object for one without fields")
    func equality() {
        bench.create("t")
        let client = bench.open(0)
        let wanted = Array(#"{"b": 1.0, "a": [true]}"#.utf8)
        bench.send(.follow("t", conditions: [.event("new-message"), .field("k", equals: wanted)]), from: client)
        for payload in [#"{"k":{"a":[true],"b":1}}"#, #"{"k":{"a":[true]}}"#, "7", #"{"j":1}"#] {
            bench.publish("t", payload)
        }
        bench.deliver()
        #expect(bench.lines(client).dropFirst(2) == [#"event t A:1 {"k":{"a":[true],"b":1}}"#])
    }

    @Test("lets events of any of the named types pass, and no other")
    func events() {
        bench.create("t")
        let (client, other) = (bench.open(0), bench.open(1))
        bench.send(.follow("t", conditions: [.anyEvent(["sale", "new-message"])]), from: client)
        bench.send(.follow("t", conditions: [.anyEvent(["sale", "refund"])]), from: other)
        bench.publish("t", "7")
        bench.deliver()
        #expect(bench.lines(client).dropFirst(2) == ["event t A:1 7"])
        #expect(bench.lines(other).dropFirst(2) == [])
        let twice = Command.follow("t", conditions: [.event("sale"), .anyEvent(["refund"])])
        bench.send(twice, from: client)
        #expect(bench.lines(client) == ["refused INVALID_MESSAGE: a filter names the event twice; name it once"])
    }

    @Test("refuses filters that are too long, alone or with those that the connection has, and counts equal ones once")
    func tooLong() {
        var settings = ShardSettings()
        (settings.connections.selectorBytesPerSubscription, settings.connections.selectorBytes) = (1_000, 2_500)
        let bench = Bench(settings: settings)
        for number in 0..<20 { bench.create("t\(number)") }
        let client = bench.open(0)
        func follow(_ topic: Int, _ letter: String, _ count: Int) -> String {
            let text = "\"" + String(repeating: letter, count: count) + "\""
            bench.send(.follow("t\(topic)", conditions: [.field("k", equals: Array(text.utf8))]), from: client)
            return bench.lines(client).last ?? ""
        }
        #expect(
            follow(0, "a", 998)
                == "refused INVALID_MESSAGE: the subscription's filters have 1001 bytes; they may have at most 1000")
        for topic in 0..<10 { #expect(follow(topic, "a", 900) == "subscribed t\(topic) {}") }
        #expect(follow(10, "b", 900) == "subscribed t10 {}")
        #expect(follow(11, "c", 900).contains("together they may take at most 2500: unsubscribe from something first"))
        #expect(follow(11, "a", 900) == "subscribed t11 {}")
        bench.send(.unsubscribe([filter("t10")]), from: client)
        #expect(follow(11, "c", 900) == "subscribed t11 {}")
        // The new filter has replaced one that other subscriptions still use, so no memory was freed.
        #expect(follow(12, "d", 900).hasPrefix("refused"))
    }

    @Test("lets a branch's filters count with those of its connection")
    func branches() {
        var settings = ShardSettings()
        settings.connections.selectorBytes = 200
        let bench = Bench(settings: settings)
        bench.create("t")
        let client = bench.open(0)
        let (first, second) = (bench.branch(1, of: client), bench.branch(2, of: client))
        bench.send(.follow("t", conditions: [.event(String(repeating: "a", count: 100))]), from: first)
        bench.send(.follow("t", conditions: [.event(String(repeating: "b", count: 100))]), from: second)
        #expect(bench.lines(first) == ["subscribed t {}"] && bench.lines(second).last?.hasPrefix("refused") == true)
        bench.close(first)
        bench.send(.follow("t", conditions: [.event(String(repeating: "b", count: 100))]), from: second)
        #expect(bench.lines(second) == ["subscribed t {}"])
    }

    @Test("compares values with up to 8 levels, and refuses a deeper condition")
    func deepCondition() {
        func nested(_ depth: Int) -> String {
            String(repeating: "[", count: depth) + "1" + String(repeating: "]", count: depth)
        }
        bench.create("t")
        let client = bench.open(0)
        bench.send(.follow("t", conditions: [.field("k", equals: Array(nested(9).utf8))]), from: client)
        #expect(bench.lines(client).last?.hasSuffix("is nested too deeply; at most 8 levels work") == true)
        bench.send(.follow("t", conditions: [.field("k", equals: Array(nested(8).utf8))]), from: client)
        for depth in [8, 9] { bench.publish("t", #"{"k":\#(nested(depth))}"#) }
        bench.deliver()
        #expect(bench.lines(client) == ["subscribed t {}", #"event t A:1 {"k":\#(nested(8))}"#])
    }

    @Test("refuses a condition that is no JSON")
    func badCondition() {
        bench.create("t")
        let client = bench.open(0)
        bench.send(.follow("t", conditions: [.field("k", equals: Array("{".utf8))]), from: client)
        #expect(
            bench.lines(client).last?.hasPrefix("refused INVALID_MESSAGE: the filter on \"k\" is not valid JSON")
                == true)
    }

    @Test("tells list receivers of silent messages before the next event, or at the end of the batch")
    func silent() {
        bench.create("t")
        let client = bench.open(0)
        bench.send(.follow("t"), from: client)
        bench.ledger.publishRemotely(topic("t"), "1", isSilent: true)
        bench.ledger.publishRemotely(topic("t"), "2", isSilent: true)
        bench.publish("t", "3")
        bench.ledger.publishRemotely(topic("t"), "4", isSilent: true)
        bench.deliver()
        #expect(bench.lines(client).dropFirst(2) == ["cursor t {B:2}", "event t A:1 3", "cursor t {B:3}"])
    }

    @Test("tells everybody of a jump in a live partition as a gap")
    func jump() {
        bench.create("t")
        let (listed, choosy) = (bench.open(0), bench.open(1))
        bench.send(.follow("t"), from: listed)
        bench.send(.follow("t", conditions: [.event("new-message")]), from: choosy)
        bench.ledger.publishRemotely(topic("t"), "1")
        bench.ledger.publishRemotely(topic("t"), "4", lost: 2)
        bench.deliver()
        for client in [listed, choosy] {
            #expect(bench.lines(client).dropFirst(2) == ["event t B:1 1", "gap t B:2-3 lost", "event t B:4 4"])
        }
    }

    @Test("is one effect for a topic and message, whatever the number of receivers")
    func fanOut() {
        bench.create("t")
        let clients = (0..<100).map { bench.open($0) }
        for client in clients { bench.send(.follow("t"), from: client) }
        bench.publish("t", "1")
        var effects: [ShardEffect] = []
        bench.shard.deliverStep(takingAtMost: .max, at: bench.now, into: &effects)
        #expect(effects.count == 1)
        #expect(bench.shard.counters[.delivered] == 100)
    }

    @Test(
        "to a congested connection comes from the log if the buffers of all topics together are too large",
        arguments: [(1_000_000, false), (1_000, true)], [false, true])
    func bufferLimit(buffers: (limit: Int, needsLog: Bool), isShortOfMemory: Bool) {
        let (limit, needsLog) = buffers
        var settings = ShardSettings()
        settings.reads.totalRecentBytes = isShortOfMemory ? 16 * limit : limit
        let bench = Bench(settings: settings)
        bench.run { $0.setShortOfMemory(isShortOfMemory, at: bench.now, into: &$1) }
        let client = bench.open(0)
        let names = (0..<10).map { "t/\($0)" }
        for name in names {
            bench.create(name)
            bench.send(.follow(name), from: client)
        }
        bench.runUntilIdle()
        bench.congest(client)
        for name in names { bench.publish(name, "1") }
        bench.deliver()
        _ = bench.lines(client)
        bench.drain(client)
        #expect(bench.reads.isEmpty != needsLog)
        bench.runUntilIdle()
        #expect(bench.lines(client).sorted() == names.map { "event \($0) A:1 1" })
    }

    @Test("to a congested connection comes from the log, in pages, and joins the list again when level")
    func congested() {
        var settings = ShardSettings()
        settings.reads.pageMessages = 2
        settings.reads.recentMessages = 1
        let bench = Bench(settings: settings)
        bench.create("t")
        let client = bench.open(0)
        bench.send(.follow("t"), from: client)
        bench.publish("t", "1")
        bench.deliver()
        bench.congest(client)
        for number in 2...5 { bench.publish("t", "\(number)") }
        bench.deliver()
        #expect(bench.lines(client).dropFirst(2) == ["event t A:1 1"])
        #expect(bench.reads.isEmpty && bench.lists.isEmpty)
        bench.drain(client)
        bench.answerRead()
        #expect(bench.lines(client) == ["event t A:2 2", "event t A:3 3"])
        bench.congest(client)
        bench.runUntilIdle()
        #expect(bench.lines(client) == [])
        bench.drain(client)
        bench.runUntilIdle()
        bench.publish("t", "6")
        bench.deliver()
        #expect(bench.lines(client) == ["event t A:4 4", "event t A:5 5", "event t A:6 6"])
        #expect(bench.lists.values.map(\.count) == [1])
    }

    @Test("to a congested connection that missed nothing goes on without a read")
    func idle() {
        bench.create("t")
        let client = bench.open(0)
        bench.send(.follow("t"), from: client)
        bench.congest(client)
        bench.drain(client)
        #expect(bench.reads.isEmpty && bench.lists.values.map(\.count) == [1])
    }

    @Test("reads for a connection only as many topics at once as it may")
    func reads() {
        var settings = ShardSettings()
        settings.reads.perConnection = 2
        let bench = Bench(settings: settings)
        for name in ["a", "b", "c"] {
            bench.create(name)
            bench.publish(name, "1")
        }
        bench.deliver()
        let client = bench.open(0)
        bench.send(.follow("a", "b", "c", since: .start(.beginning)), from: client)
        #expect(bench.reads.count == 2)
        bench.runUntilIdle()
        #expect(
            Set(bench.lines(client).filter { $0.hasPrefix("event") }) == [
                "event a A:1 1", "event b A:1 1", "event c A:1 1",
            ])
    }

    @Test("applies each subscriber's own filters to a page that they share")
    func sharedPage() throws {
        bench.create("t")
        for number in [0, 1, 0, 2] { bench.publish("t", #"{"k":\#(number)}"#) }
        bench.deliver()
        let clients = (0..<2).map { bench.open($0) }
        for (number, client) in clients.enumerated() {
            let condition = Command.Condition.field("k", equals: Array("\(number)".utf8))
            bench.send(.follow("t", conditions: [condition], since: .start(.beginning)), from: client)
        }
        // These reads only find out where the subscribers start.
        for _ in clients { bench.answerRead() }
        let reads = exchange(&bench.reads, with: [])
        try #require(reads.count == 2 && reads[0].read == reads[1].read)
        for client in clients { _ = bench.lines(client) }

        let page = bench.ledger.read(reads[0].read)
        for (id, _) in reads { bench.answer(id, .success(page)) }
        bench.wait(ShardSettings().cursorNoticeDelay)

        let (zero, one) = (#"{"k":0}"#, #"{"k":1}"#)
        #expect(
            bench.lines(clients[0]) == [
                "event t A:1 \(zero)", "cursor t {A:2}", "event t A:3 \(zero)", "cursor t {A:4}",
            ])
        #expect(bench.lines(clients[1]) == ["cursor t {A:1}", "event t A:2 \(one)", "cursor t {A:4}"])
    }

    @Test("ends a subscription whose log cannot be read, and says why")
    func failedRead() {
        bench.create("t")
        bench.publish("t", "1")
        bench.deliver()
        let client = bench.open(0)
        bench.send(.follow("t", since: .start(.beginning)), from: client)
        bench.answerRead()
        bench.answer(bench.reads.removeFirst().id, .failure(.internal("the disk does not answer")))
        #expect(bench.lines(client).last == "ended t INTERNAL_ERROR")
        #expect(bench.shard.subscriptionCount == 0)
    }

    @Test("of a restarted shard goes on after the heads that it was given")
    func restart() {
        bench.create("t")
        bench.publish("t", "1")
        bench.deliver()
        let restarted = Bench(ledger: bench.ledger)
        let client = restarted.open(0)
        restarted.send(.follow("t", since: .start(.beginning)), from: client)
        restarted.runUntilIdle()
        restarted.publish("t", "2")
        restarted.deliver()
        #expect(restarted.lines(client) == ["opened alice", "subscribed t {}", "event t A:1 1", "event t A:2 2"])
    }
}
