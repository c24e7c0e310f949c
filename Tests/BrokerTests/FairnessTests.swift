import Broker
import Model
import Testing

@Suite("A shard with a greedy client")
struct FairnessTests {
    private let eve = Principal(user: "eve", roles: ["user"])

    /// Sends commands, and returns how many were refused.
    private func refusals(_ commands: [Command], from client: ConnectionID, on bench: Bench) -> Int {
        for command in commands { bench.send(command, from: client) }
        bench.runUntilIdle()
        return bench.lines(client).count { $0.hasPrefix("refused") }
    }

    @Test("limits a user's presence changes per second", arguments: [(1, 100), (25, 2_000)])
    func presenceChanges(rooms: Int, limit: Int) {
        let bench = Bench()
        let client = bench.open(0, eve)
        for room in 0..<rooms {
            bench.create("\(room)")
            bench.send(.follow("\(room)", presence: .member), from: client)
        }
        let changes = (0...(rooms + limit)).map { Command.setPresence(topic("\($0 % rooms)"), state: [49]) }
        #expect(refusals(changes, from: client, on: bench) == 1)

        let join = [Command.follow("0", presence: .member)]
        #expect(refusals(join, from: bench.open(1, eve), on: bench) == 1)
        #expect(refusals(join, from: bench.open(2), on: bench) == 0)
        bench.send(.authenticate(token: "t"), from: client)
        let (reference, other) = (bench.verifications[0].reference, Principal(user: "other", roles: ["user"]))
        bench.run { $0.verified(client, reference, .success(other), at: bench.now, into: &$1) }
        #expect(refusals([], from: client, on: bench) == 1)

        bench.wait(.seconds(1))
        #expect(refusals([changes[0]] + join, from: client, on: bench) == 0)
    }

    @Test("applies the presence limit to subscriptions that are set up together")
    func pendingMembers() {
        var settings = ShardSettings()
        settings.presence.perConnection = 1
        let bench = Bench(settings: settings)
        for name in ["a", "b"] { bench.create(name, durability: .memory) }
        #expect(refusals([.follow("a", "b", presence: .member)], from: bench.open(0), on: bench) == 1)
    }

    @Test("keeps some topics for other users and for admins", arguments: [false, true])
    func topics(onFirstUse: Bool) {
        var settings = ShardSettings()
        settings.topics.limit = 40
        let bench = Bench(settings: settings)
        func created(by client: ConnectionID) -> Int {
            let before = bench.ledger.registry.liveCount
            for number in 0..<60 {
                var publish = Command.Publish(topic: topic("\(client.index)/\(number)"), payload: [49])
                publish.createsTopic = TopicDefaults()
                bench.send(onFirstUse ? .publish(publish) : .createTopic(.init(name: publish.topic)), from: client)
            }
            return bench.ledger.registry.liveCount - before
        }
        let alice = bench.open(0)
        #expect(created(by: bench.open(1, eve)) == 40)
        #expect(created(by: alice) == 2)
        bench.send(.destroyTopic(topic("0/0")), from: alice)
        #expect(created(by: alice) == 1)
        #expect(created(by: bench.open(2, Principal(user: "", roles: ["admin"]))) == (onFirstUse ? 8 : 60))
    }

    @Test("keeps some public channels for other addresses")
    func channels() {
        let bench = Bench()
        // With this many loops, each has room for 100 public channels.
        let location = ShardLocation(origin: bench.ledger.home, loops: ShardSettings().presence.countedTopics / 200)
        bench.shard = Shard(access: .standard, ledger: bench.ledger, location: location)
        func subscribed(_ index: UInt32, from address: AddressKey) -> Int {
            let client = ConnectionID(index: index, generation: 1)
            bench.run { $0.open(client, session: "\(index)", principal: eve, from: address, at: bench.now, into: &$1) }
            var subscribe = Command.Subscribe(filters: (0..<150).map { filter("\(index)/\($0)") })
            (subscribe.channel.missingTopic, subscribe.channel.occupancy) = (.wait, .counted)
            return 150 - refusals([.subscribe(subscribe)], from: client, on: bench)
        }
        #expect([subscribed(0, from: 1), subscribed(1, from: 1), subscribed(2, from: 2)] == [100, 0, 5])
        bench.close(ConnectionID(index: 2, generation: 1))
        #expect(subscribed(3, from: 2) == 5)
    }
}
