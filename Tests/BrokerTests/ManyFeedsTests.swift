import Broker
import Model
import Testing

/// A single wildcard can give a session a feed for each topic of the node.
@Suite("A session with very many feeds")
struct ManyFeedsTests {
    private let bob = Principal(user: "bob", roles: ["user"])

    /// A shard that handles four topics in each turn, and a client that follows `count` topics through a wildcard.
    private func makeBench(feeds count: Int, mask: (Int) -> PermissionMask) -> (Bench, ConnectionID) {
        var settings = ShardSettings()
        settings.topics.perTurn = 4
        let bench = Bench(settings: settings)
        for number in 0..<count { bench.create("t/\(number)", mask: mask(number)) }
        let client = bench.open(0)
        bench.send(.follow("t/#"), from: client)
        bench.runUntilIdle()
        return (bench, client)
    }

    /// For three inputs that affect all feeds, the number of instructions before the shard takes its first break.
    private func firstSteps(feeds count: Int) -> [Int?] {
        let (bench, client) = makeBench(feeds: count) { _ in .standard }
        bench.send(.follow("a/+", "b/+"), from: client)
        bench.runUntilIdle()
        let inputs: [() -> Void] = [
            { bench.send(.unsubscribe([filter("a/+"), filter("b/+")]), from: client) },
            { bench.send(.assume(bob), from: client) },
            { bench.close(client) },
        ]
        return inputs.map { input in
            defer { bench.runUntilIdle() }
            return bench.instructions(input)
        }
    }

    @Test("does not list them all in one step when it unsubscribes, changes its rights or closes")
    func boundedSteps() {
        // A closing session with fewer feeds is removed at once.
        let count = 17_000
        for case (let few?, let many?) in zip(firstSteps(feeds: count), firstSteps(feeds: 2 * count)) {
            #expect(many - few < count)
        }
    }

    @Test(
        "loses exactly the forbidden ones, although new tokens keep restarting the check", arguments: [40, 100, 2_000])
    func restartedCheck(count: Int) {
        let (bench, client) = makeBench(feeds: count) { $0.isMultiple(of: 5) ? .standard : .ownerOnly }
        for round in 0..<count {
            bench.send(.assume(Principal(user: "guest\(round)", roles: ["user"])), from: client)
            bench.turn()
        }
        let liveCount: Int = bench.lists.values.reduce(0) { $0 + $1.count }
        #expect(liveCount == count / 5)
    }

    @Test("rechecks none of them in a branch if the connection only renews its token")
    func renewedBranch() {
        let (bench, client) = makeBench(feeds: 100) { _ in .standard }
        let branch = bench.branch(1, of: client)
        bench.send(.follow("t/#"), from: branch)
        bench.runUntilIdle()
        let expiry = WallTime(milliseconds: bench.now.wall.milliseconds + 3_600_000)
        bench.send(.assume(Principal(user: "alice", roles: ["user"], expiry: expiry)), from: client)
        bench.run { $0.adopt(branch, from: client, into: &$1) }
        #expect(!bench.hasWorkLeft)
    }
}
