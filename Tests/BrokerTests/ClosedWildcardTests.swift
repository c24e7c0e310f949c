import Broker
import Model
import Testing

@Suite("Sessions with wildcards that close together")
struct ClosedWildcardTests {
    private let bench = Bench()

    /// Closes five sessions that each have the same 200 filters.
    init() {
        var clients: [ConnectionID] = []
        for index in 0..<5 { clients.append(bench.open(UInt32(index))) }
        for client in clients {
            for number in 0..<200 {
                bench.send(.follow("t/\(number)/#"), from: client)
                bench.runUntilIdle()
            }
        }
        for client in clients { bench.close(client) }
    }

    @Test("lose their wildcards over several turns")
    func paced() {
        #expect(bench.shard.sessionCount == 0 && bench.shard.subscriptionCount == 744)
        bench.turn()
        #expect(bench.shard.subscriptionCount == 488)
        bench.runUntilIdle()
        #expect(bench.shard.subscriptionCount == 0 && bench.announced.isEmpty)
    }

    @Test("can be freed without waiting for further turns")
    func freedAtOnce() {
        bench.run { shard, effects in
            while shard.freeClosedFeeds(into: &effects) {}
        }
        #expect(bench.shard.subscriptionCount == 0)
    }

    @Test("make the error for a full quota temporary, but only for their own user", arguments: [true, false])
    func quota(closesOwnSession: Bool) {
        func follow(_ filter: String, from client: ConnectionID) -> String {
            bench.send(.follow(filter), from: client)
            bench.runUntilIdle()
            return bench.lines(client).last ?? ""
        }
        func filter(levels: Int) -> String { String(repeating: "a/", count: levels - 1) + "+" }
        bench.runUntilIdle()
        let stranger = bench.open(5, Principal(user: "eve", roles: ["user"]))
        let (earlier, next) = (bench.open(6), bench.open(7))
        for number in 0..<2_000 { _ = follow("t/\(number)/#", from: stranger) }
        for levels in 100..<118 { _ = follow(filter(levels: levels), from: earlier) }
        bench.close(stranger)
        if closesOwnSession { bench.close(earlier) }
        let reply: String = follow(filter(levels: 120), from: next)
        guard closesOwnSession else {
            #expect(reply.hasPrefix("refused INVALID_MESSAGE"))
            return
        }
        #expect(reply == Words.of(Reply.refused(.loopIsBehind)))
        _ = follow(filter(levels: 120), from: next)
        #expect(bench.shard.subscriptionCount == 1)
    }

    @Test("pass no wildcard on to a session that reuses an index")
    func reusedIndex() {
        _ = bench.open(4)
        bench.create("t/0/a")
        #expect(bench.lists.isEmpty)
    }

    @Test("give up a wildcard for each new one, and leave the new one alone")
    func bounded() {
        let next = bench.open(4)
        bench.send(.follow("t/0/#"), from: next)
        #expect(bench.shard.subscriptionCount == 744)
        bench.runUntilIdle()
        bench.create("t/0/a")
        #expect(bench.shard.subscriptionCount == 1)
        #expect(Array(bench.lists.values) == [[next]])
    }
}
