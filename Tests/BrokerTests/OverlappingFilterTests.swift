import Broker
import Model
import Testing

@Suite("A subscribe command with a start and overlapping filters")
struct OverlappingFilterTests {
    let bench = Bench()
    let history = ["event o/1 A:1 1", "event o/1 A:2 2"]

    init() {
        bench.create("o/1")
        bench.publish("o/1", "1")
        bench.publish("o/1", "2")
        bench.deliver()
    }

    private func events(_ client: ConnectionID) -> [String] { bench.lines(client).filter { $0.hasPrefix("event") } }

    /// Subscribes, and lets one filter catch up while the other still waits for its start position.
    private func subscribeHalfway(_ first: String, _ second: String, _ client: ConnectionID) {
        bench.send(.follow(first, second, since: .start(.beginning)), from: client)
        while !bench.interests.isEmpty { bench.confirm() }
        let delayed = bench.reads.removeLast()
        bench.runUntilIdle()
        #expect(events(client) == history)
        bench.reads.append(delayed)
    }

    @Test("delivers each message once", arguments: ["o/1", "o/+"], ["o/1", "o/#"])
    func once(first: String, second: String) {
        let client = bench.open(0)
        subscribeHalfway(first, second, client)
        bench.runUntilIdle()
        let replies = bench.lines(client)
        #expect(replies.count == 1 && replies[0].hasSuffix("{}"))
        bench.publish("o/1", "3")
        bench.deliver()
        #expect(events(client) == ["event o/1 A:3 3"])
    }

    @Test("sends a topic's messages and cursor once if it comes in parts", arguments: ["o/1", "o/+"], ["o/1", "o/#"])
    func parts(first: String, second: String) {
        let client = bench.open(0)
        func subscribe(to text: String) {
            var command = Command.Subscribe(filters: [filter(text)], since: .start(.beginning))
            command.isPart = true
            bench.send(.subscribe(command), from: client)
            bench.runUntilIdle()
        }
        subscribe(to: first)
        #expect(events(client) == history)
        subscribe(to: second)
        let replies = bench.lines(client)
        #expect(replies == ["subscribed \(second) "])
        bench.publish("o/1", "3")
        bench.deliver()
        #expect(events(client) == ["event o/1 A:3 3"])
    }

    @Test("counts the memory of each filter, however short it is")
    func memory() {
        let filters = [TopicFilter](repeating: filter("a"), count: 1_000)
        let least: Int = 1_000 * MemoryLayout<TopicFilter>.stride
        #expect(Command.Subscribe(filters: filters).memorySize > least)
    }

    @Test("does not keep a later command from rewinding")
    func laterCommand() {
        let client = bench.open(0)
        for _ in 0..<2 {
            bench.send(.follow("o/1", "o/#", since: .start(.beginning)), from: client)
            bench.runUntilIdle()
            #expect(events(client) == history)
        }
    }

    @Test("loses nothing if the first filter ends before the second is active", arguments: [false, true])
    func interrupted(keepsFeed: Bool) {
        let client = bench.open(0)
        if keepsFeed { bench.send(.follow("o/+", conditions: [.anyEvent(["other"])]), from: client) }
        bench.runUntilIdle()
        subscribeHalfway("o/1", "o/#", client)
        bench.send(.unsubscribe([filter("o/1")]), from: client)
        bench.publish("o/1", "3")
        bench.deliver()
        #expect(events(client).isEmpty)
        bench.runUntilIdle()
        #expect(events(client).last == "event o/1 A:3 3")
    }
}
