import Broker
import Model
import Testing

@Suite("The cost of wildcards")
struct WildcardCostTests {
    /// Filters that start with six levels of `a` or `+`. Each number below 64 gives another shape.
    private func shapes(_ numbers: Range<Int>, tail: String = "#") -> [TopicFilter] {
        numbers.map { (number: Int) -> TopicFilter in
            let levels: [String] = (0..<6).map { (bit: Int) -> String in (number >> bit) & 1 == 1 ? "+/" : "a/" }
            return filter(levels.joined() + tail)
        }
    }

    /// Subscribes to filters, and returns the refusals.
    @discardableResult
    private func subscribe(_ filters: [TopicFilter], from client: ConnectionID, on bench: Bench) -> [String] {
        for each in filters { bench.send(.follow(each.text), from: client) }
        bench.runUntilIdle()
        return bench.lines(client).filter { $0.hasPrefix("refused") }
    }

    @Test("does not grow with the number of matches if one match is enough")
    func firstMatch() {
        let name = topic("a/a/a/a/a/a/a")
        let costs = [1, 64].map { (count: Int) -> Int? in
            let tree = FilterTree(shapes(0..<count))
            var isFound = false
            let cost = InstructionCount.ofSecondRun { isFound = tree.hasMatch(for: name) }
            #expect(isFound)
            return cost
        }
        guard let one = costs[0], let many = costs[1] else { return }
        #expect(many < one * 2)
    }

    @Test("of one more session does not grow with the levels of a new topic")
    func oneSearch() {
        func cost(sessions: UInt32, levels: Int) -> Int? {
            let (rehearsal, bench) = (Bench(), Bench())
            for each in [rehearsal, bench] {
                for index in 0..<sessions { subscribe([filter("a/#")], from: each.open(index), on: each) }
                each.create("a/first")
            }
            let name = "a" + String(repeating: "/b", count: levels)
            // Swift sets up types and globals at their first use. That work must not be counted.
            rehearsal.create(name)
            return bench.instructions { bench.create(name) }
        }
        guard let short = cost(sessions: 1, levels: 1), let long = cost(sessions: 1, levels: 100),
            let shortForMany = cost(sessions: 5, levels: 1), let longForMany = cost(sessions: 5, levels: 100)
        else { return }
        #expect(longForMany - shortForMany < (long - short) * 2)
    }

    @Test("is limited for peers, which are told only the first levels")
    func peers() {
        let bench = Bench()
        let (first, second) = (bench.open(0), bench.open(1))
        subscribe([filter("a/+/a/a/a/a/+/x"), filter("a/+/a/a/a/a/x/+/+")], from: first, on: bench)
        subscribe([filter("a/+/a/a/a/a/y/y")], from: second, on: bench)
        #expect(bench.announced == [filter("a/+/a/a/a/a/#")])
        bench.close(first)
        bench.runUntilIdle()
        #expect(bench.announced == [filter("a/+/a/a/a/a/#")])
        bench.close(second)
        bench.runUntilIdle()
        #expect(bench.announced.isEmpty)
    }

    @Test(
        "is limited for peers without hiding a topic from them",
        arguments: [
            ("a/+/c/+", "a/+/#"), ("a/b/c/+/e", "a/b/c/#"), ("+/b/", "+/b/"), ("a/b/c/d", "a/b/c/d"), ("/+//", "/+/#"),
            ("e\u{301}/+/c/d", "e\u{301}/+/#"), ("a/+/e\u{301}/d", "a/+/#"), ("+/\u{F73}/\u{301}/d", "+/\u{F73}/#"),
        ])
    func widening(text: String, expected: String) {
        let widened = filter(text).widened(afterLevels: 2)
        #expect(widened == filter(expected) && widened.covers(filter(text)))
        #expect(Array(widened.text.utf8) == Array(expected.utf8))
    }

    @Test("loses all but 16 of its literal levels on the way to a peer")
    func deepLiterals() {
        let deep = filter("a" + String(repeating: "/", count: 200) + "#")
        let expected = filter("a" + String(repeating: "/", count: 16) + "#")
        #expect(deep.widened(afterLevels: 6) == expected)
    }

    @Test("of a session reduces the number of topics that one turn subscribes it to")
    func pacing() {
        let bench = Bench()
        for number in 0..<100 { bench.create("b/\(number)") }
        let client = bench.open(0)
        subscribe(shapes(0..<63), from: client, on: bench)
        subscribe([filter("b/+")], from: client, on: bench)
        #expect(bench.lists.count == 100 && bench.mostChangesOfLists <= 20)
    }

    @Test("is limited by the levels of the deep shapes on all connections of a user")
    func deepShapes() {
        let bench = Bench()
        // Each filter has 128 levels, so 16 shapes fill the quota.
        let deep = shapes(0..<17, tail: String(repeating: "/", count: 121) + "+")
        let (first, second) = (bench.open(0), bench.open(1))
        #expect(subscribe(Array(deep[..<16]), from: first, on: bench).isEmpty)
        #expect(subscribe([deep[16]], from: second, on: bench).first?.contains("use fewer levels") == true)
        #expect(subscribe([deep[0], filter("+/b/#")], from: second, on: bench).isEmpty)
        let other = bench.open(2, Principal(user: "bob", roles: ["user"]))
        #expect(subscribe([deep[16]], from: other, on: bench).isEmpty)
        bench.close(first)
        #expect(subscribe([deep[16]], from: second, on: bench).isEmpty)
    }

    @Test("in memory grows with their levels")
    func memoryOfLevels() throws {
        let sizes = try [1, 240].map { (levels: Int) -> Int in
            let bench = Bench()
            let client = bench.open(0)
            subscribe([filter("a" + String(repeating: "/", count: levels) + "#")], from: client, on: bench)
            return try #require(bench.shard.memory(of: client, branches: [])).bytes
        }
        #expect(sizes[1] - sizes[0] >= 240 * 8)
    }

    @Test("is limited by the number of a user's connections that have many shapes")
    func extraShapes() {
        let bench = Bench()
        // Each connection has 32 shapes more than are free, so 32 connections fill the quota.
        let clients = (0..<32).map { (index: UInt32) in bench.open(index) }
        for client in clients { #expect(subscribe(shapes(0..<48), from: client, on: bench).isEmpty) }
        let late = bench.open(32)
        #expect(subscribe(shapes(0..<16), from: late, on: bench).isEmpty)
        #expect(subscribe(shapes(16..<17), from: late, on: bench).first?.contains("too many of") == true)
        bench.close(clients[0])
        #expect(subscribe(shapes(16..<17), from: late, on: bench).isEmpty)
    }
}
