import Broker
import Model
import Testing

@Suite("The search for the topics of a session's wildcards")
struct NameWalkTests {
    /// Names that sort between a parent and the names below it, or directly after them.
    private static let names: [String] = [
        "a", "a-b", "a-b/x", "a/b", "a/b/c", "a/b-c/d", "a/c", "a0", "a0/x", "b/x", "c", "caf\u{E9}/x", "d/x",
    ]

    private static let wildcards: [[String]] = [
        ["a/#"], ["a/+", "a/b/#", "a-b/+"], ["a/b/+", "a/b-c/+", "c/#", "none/+"], ["cafe\u{301}/+", "caf\u{E9}/x/#"],
        ["+/x", "a/b/#"], (0..<300).map { "e\($0)/+" } + ["d/+"],
    ]

    private func makeBench(topicsPerTurn: Int) -> Bench {
        var settings = ShardSettings()
        settings.topics.perTurn = topicsPerTurn
        return Bench(settings: settings)
    }

    private func follow(_ texts: [String], from client: ConnectionID, on bench: Bench) {
        bench.send(.subscribe(Command.Subscribe(filters: texts.map(filter))), from: client)
        bench.runUntilIdle()
    }

    /// Sends a command, and returns the number of turns until the shard is idle.
    private func turns(of command: Command, from client: ConnectionID, on bench: Bench) -> Int {
        bench.send(command, from: client)
        var count = 0
        while bench.workOnce() { count += 1 }
        return count
    }

    /// Publishes to all ``names``, and returns those that the client receives.
    private func received(by client: ConnectionID, on bench: Bench) -> [String] {
        _ = bench.lines(client)
        for name in Self.names { bench.publish(name, "1") }
        bench.deliver()
        bench.runUntilIdle()
        return bench.lines(client).map { String($0.split(separator: " ")[1]) }.sorted()
    }

    @Test("finds all of them after a change of rights, and after an unsubscribe", arguments: wildcards, [1, 256])
    func completeness(texts: [String], topicsPerTurn: Int) {
        let bench = makeBench(topicsPerTurn: topicsPerTurn)
        for name in Self.names { bench.create(name, mask: .ownerOnly) }
        let client = bench.open(0, Principal(user: "bob", roles: ["user"]))
        follow(texts, from: client, on: bench)
        #expect(received(by: client, on: bench) == [])

        _ = turns(of: .assume(Principal(user: "alice", roles: ["user"])), from: client, on: bench)
        let filters: [TopicFilter] = texts.map(filter)
        let matching: [String] = Self.names.filter { name in filters.contains { $0.matches(topic(name)) } }
        #expect(received(by: client, on: bench) == matching.sorted())

        follow(["b/+"], from: client, on: bench)
        _ = turns(of: .unsubscribe(filters), from: client, on: bench)
        #expect(received(by: client, on: bench) == ["b/x"])
    }

    @Test("skips the topics that no wildcard can match, or that the session does not follow")
    func unrelatedTopics() {
        let bench = makeBench(topicsPerTurn: 16)
        for number in 0..<2_000 { bench.create("rooms/\(number)") }
        let (narrow, broad) = (bench.open(0), bench.open(1))
        follow(["me/+", "you/+"], from: narrow, on: bench)
        let newRights: Int = turns(of: .assume(Principal(user: "bob", roles: ["user"])), from: narrow, on: bench)

        follow(["rooms/+/typing"], from: narrow, on: bench)
        let fewFeeds: Int = turns(of: .unsubscribe([filter("rooms/+/typing")]), from: narrow, on: bench)

        follow(["rooms/#", "me/+", "you/+"], from: broad, on: bench)
        let fewNames: Int = turns(of: .unsubscribe([filter("me/+"), filter("you/+")]), from: broad, on: bench)
        #expect(newRights < 5, "a visit to all rooms takes 125 turns")
        #expect(fewFeeds < 5)
        #expect(fewNames < 5)
    }
}
