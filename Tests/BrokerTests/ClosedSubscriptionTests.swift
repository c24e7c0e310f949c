import Broker
import Model
import Testing

@Suite("Closed sessions with many subscriptions")
struct ClosedSubscriptionTests {
    private static let topicCount = 1_000
    private static let round: Int = ShardSettings().cleanup.subscriptionsPerRound
    private let bench = Bench()

    /// The names `prefix/0`, `prefix/1` and so on.
    private func names(_ prefix: String, count: Int = Self.topicCount) -> [String] {
        (0..<count).map { "\(prefix)/\($0)" }
    }

    /// Opens a session, and skips its greeting.
    private func open(_ index: UInt32) -> ConnectionID {
        let client = bench.open(index)
        _ = bench.lines(client)
        return client
    }

    /// Opens a session that follows all topics under `rooms`. Call ``createRooms()`` first.
    private func follower(_ index: UInt32) -> ConnectionID {
        let client = open(index)
        for name in names("rooms") { bench.send(.follow(name), from: client) }
        _ = bench.lines(client)
        return client
    }

    private func createRooms() { for name in names("rooms") { bench.create(name) } }

    /// Subscribes to a topic that need not exist.
    private func wait(for name: String, presence: Command.PresenceOptions = .none, from client: ConnectionID) {
        guard case .subscribe(var command) = Command.follow(name, presence: presence) else { return }
        command.channel.missingTopic = .wait
        bench.send(.subscribe(command), from: client)
    }

    @Test("share the limit of one turn, however many close together")
    func paced() {
        createRooms()
        let clients: [ConnectionID] = [follower(0), follower(1), follower(2)]
        for client in clients { bench.close(client) }
        #expect(bench.shard.sessionCount == 0)
        #expect(bench.shard.subscriptionCount == 3 * Self.topicCount - Self.round)
        #expect(bench.lists.count == Self.topicCount && bench.mostChangesOfLists == 1)
        bench.turn()
        #expect(bench.shard.subscriptionCount == 3 * Self.topicCount - 2 * Self.round)
        bench.runUntilIdle()
        #expect(bench.shard.subscriptionCount == 0 && bench.lists.isEmpty && bench.freed == clients)
    }

    @Test("do not delay the removal of a session with few subscriptions")
    func smallSession() {
        createRooms()
        let (large, small) = (follower(0), open(1))
        for name in names("rooms", count: 64) { bench.send(.follow(name), from: small) }
        bench.close(large)
        bench.close(small)
        #expect(bench.shard.subscriptionCount == Self.topicCount - Self.round)
        #expect(!bench.shard.keepsIndex(of: small))
    }

    @Test("do not hold up the wildcards and filters of a small branch")
    func smallBranch() {
        createRooms()
        let (large, client) = (follower(0), open(1))
        let empty: Int? = bench.shard.memory(of: client, branches: [])?.bytes
        let branch = bench.branch(2, of: client)
        bench.send(.follow("other/#", conditions: [.event("e")]), from: branch)
        bench.runUntilIdle()
        #expect(bench.shard.memory(of: client, branches: [])?.bytes != empty)
        bench.close(large)
        bench.close(branch)
        #expect(bench.shard.wildcardCount == 1 && bench.shard.memory(of: client, branches: [])?.bytes == empty)
        bench.turn()
        #expect(bench.shard.wildcardCount == 0 && bench.shard.subscriptionCount > 0)
    }

    @Test("make the error for too many counted topics temporary")
    func countedTopics() {
        var settings = ShardSettings()
        // Ordinary topics may use half of this limit.
        settings.presence.countedTopics = 2 * Self.topicCount
        settings.cleanup.subscriptionsPerRound = 1
        let bench = Bench(settings: settings)
        func follow(_ name: String, from client: ConnectionID) -> String? {
            guard case .subscribe(var command) = Command.follow(name) else { return nil }
            command.channel.occupancy = .counted
            bench.send(.subscribe(command), from: client)
            return bench.lines(client).last
        }
        for name in names("rooms") + ["extra"] { bench.create(name) }
        let (first, second, next) = (bench.open(0), bench.open(1), bench.open(2))
        for name in names("rooms") { _ = (follow(name, from: first), follow(name, from: second)) }
        #expect(follow("extra", from: next) == Words.of(Reply.refused(.presenceLimit(Self.topicCount))))
        bench.close(first)
        bench.close(second)
        #expect(follow("extra", from: next) == Words.of(Reply.refused(.loopIsBehind)))
        bench.runUntilIdle()
        bench.wait(.seconds(10))
        #expect(follow("extra", from: next)?.hasPrefix("subscribed") == true)
    }

    @Test("give up a subscription and a feed for each new subscription")
    func bounded() {
        createRooms()
        let first = follower(0)
        bench.close(first)
        let next = follower(1)
        #expect(bench.shard.subscriptionCount == Self.topicCount)
        #expect(bench.lists.count == Self.topicCount && bench.lists.values.allSatisfy { $0 == [next] })
        #expect(bench.freed.isEmpty)
        bench.runUntilIdle()
        #expect(bench.freed == [first])
    }

    @Test("leave their presence lists at once")
    func members() {
        let client = open(0)
        for name in names("missing", count: 500) {
            wait(for: name, presence: .member, from: client)
            bench.runUntilIdle()
        }
        #expect(bench.announced().count == 500)
        bench.close(client)
        #expect(bench.announced(echoing: false).count { $0.hasPrefix("remove") } == 500)
    }

    @Test("do not follow a topic that is created meanwhile")
    func awaitedTopics() {
        let client = open(0)
        for name in names("missing") { wait(for: name, from: client) }
        bench.runUntilIdle()
        bench.close(client)
        let successor = open(0)
        for name in names("missing") { bench.create(name) }
        #expect(bench.shard.subscriptionCount == Self.topicCount - Self.round && bench.lists.isEmpty)
        bench.runUntilIdle()
        #expect(bench.shard.subscriptionCount == 0 && bench.announced.isEmpty && bench.lines(successor).isEmpty)
    }

    @Test("cancel their unconfirmed subscriptions over several turns, and activate none of them")
    func unconfirmed() {
        let client = open(0)
        for name in names("live") {
            bench.create(name, durability: .memory)
            bench.send(.follow(name), from: client)
        }
        bench.close(client)
        let successor = open(0)
        #expect(bench.announced.count == Self.topicCount)
        bench.turn()
        #expect(bench.announced.count == Self.topicCount - Self.round)
        while !bench.interests.isEmpty { bench.confirm() }
        bench.runUntilIdle()
        #expect(bench.announced.isEmpty && bench.shard.subscriptionCount == 0 && bench.lists.isEmpty)
        #expect(bench.lines(client).isEmpty && bench.lines(successor).isEmpty)
    }

    @Test("give up an unconfirmed subscription for each new one")
    func boundedUnconfirmed() {
        for name in names("a") + names("b") { bench.create(name, durability: .memory) }
        let (first, next) = (open(0), open(1))
        for name in names("a") { bench.send(.follow(name), from: first) }
        bench.close(first)
        for name in names("b") { bench.send(.follow(name), from: next) }
        #expect(Set(bench.announced.map(\.text)) == Set(names("b")))
    }

    @Test("return the room for the filters of a branch to its connection", arguments: [true, false])
    func branch(isConfirmed: Bool) {
        let client = open(0)
        let branch = bench.branch(1, of: client)
        let empty: Int? = bench.shard.memory(of: client, branches: [])?.bytes
        for name in names("live") {
            bench.create(name, durability: .memory)
            bench.send(.follow(name, conditions: [.event(name)]), from: branch)
        }
        if isConfirmed { bench.runUntilIdle() }
        #expect(bench.shard.memory(of: client, branches: [])?.bytes != empty)
        bench.close(branch)
        bench.runUntilIdle()
        #expect(bench.shard.memory(of: client, branches: [])?.bytes == empty)
    }
}
