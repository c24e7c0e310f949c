import Broker
import Model
import Testing

@Suite("A subscription with channel options")
struct ChannelTests {
    private func follow(_ name: String, _ change: (inout ChannelOptions) -> Void) -> Command {
        var subscribe = Command.Subscribe(filters: [filter(name)])
        change(&subscribe.channel)
        return .subscribe(subscribe)
    }

    /// Sends commands, and returns whether each was refused.
    private func refusals(_ commands: [Command], from client: ConnectionID, on bench: Bench) -> [Bool] {
        commands.map { command in
            bench.send(command, from: client)
            return bench.lines(client).contains { $0.hasPrefix("refused") }
        }
    }

    @Test("gets the rights of an application's group on a user's topic only with a signed grant")
    func applicationGroup() {
        let bench = Bench()
        let settings = TopicSettings(permission: PermissionMask(guest: [], owner: .all, group: .read))
        for (name, owner) in [("news", "$app"), ("diary", "ann")] {
            _ = bench.ledger.createTopic(
                TopicCreation(
                    name: topic(name), kind: .stream, durability: .disk, owner: owner, groups: ["$app"],
                    settings: settings))
        }
        bench.deliver()
        let client = bench.open(0, Principal(user: "", groups: ["$app"], roles: []))
        let commands = [
            follow("news") { $0.grant = .read }, follow("diary") { $0.grant = .read },
            follow("diary") { $0.grant = [.read, .signed] },
        ]
        #expect(refusals(commands, from: client, on: bench) == [false, true, false])
    }

    @Test("has its grant for one topic and only while it lasts")
    func grants() {
        let bench = Bench()
        for name in ["room", "other"] { bench.create(name) }
        let oversized = MemberIdentity(user: "a", state: Array(repeating: 0x31, count: 2_000))
        let steps: [(command: Command, isRefused: Bool)] = [
            (follow("room") { $0.grant = .read }, false), (.say("room"), true),
            (follow("room") { $0.grant = [.read, .write] }, false), (.say("room"), false), (.say("other"), true),
            (.assume(Principal(user: "bob", roles: [])), false), (.say("room"), false),
            (.unsubscribe([filter("room")]), false), (.say("room"), true),
            (follow("room") { ($0.grant, $0.identity) = ([.read, .write], oversized) }, true), (.say("room"), true),
            (follow("missing") { $0.missingTopic = .wait }, true),
            (follow("missing") { ($0.grant, $0.missingTopic) = (.read, .create(TopicDefaults())) }, true),
        ]
        let client = bench.open(0, Principal(user: "", roles: []))
        #expect(refusals(steps.map(\.command), from: client, on: bench) == steps.map(\.isRefused))
    }

    @Test("does not inherit the grant of the subscription before it")
    func inheritedGrant() {
        let bench = Bench()
        bench.create("room")
        let commands = [follow("room") { $0.grant = .read }, follow("room") { _ in }]
        #expect(refusals(commands, from: bench.open(0, Principal(user: "bob", roles: [])), on: bench) == [false, true])
    }

    @Test("creates topics only up to the limit, and no system topics")
    func creates() {
        var settings = ShardSettings()
        settings.topics.limit = 2
        let bench = Bench(settings: settings)
        let commands = ["$a", "a", "b", "c", "a"].map { follow($0) { $0.missingTopic = .create(TopicDefaults()) } }
        #expect(refusals(commands, from: bench.open(0), on: bench) == [true, false, false, true, false])
    }

    @Test("creates only half as many topics with delegated rights")
    func createsWithDelegatedRights() {
        var settings = ShardSettings()
        settings.topics.limit = 2
        let bench = Bench(settings: settings)
        var visitor = Principal(user: "", roles: [])
        visitor.delegatedRights = [.read, .create]
        let commands = ["a", "b"].map { follow($0) { $0.missingTopic = .create(TopicDefaults()) } }
        #expect(refusals(commands, from: bench.open(0, visitor), on: bench) == [false, true])
        #expect(refusals(commands, from: bench.open(1), on: bench) == [false, false])
    }

    @Test("hears small counts at once, and large ones together")
    func counts() {
        let bench = Bench()
        bench.create("room")
        let client = bench.open(0)
        _ = refusals([follow("room") { $0.occupancy = .observesCount }], from: client, on: bench)
        let key = PresenceKey(.subscribers, in: topic("room"), connection: "0")
        let events = (99...150).map {
            PresenceEvent(.updated, key, PresenceEntry(subscribers: $0, since: bench.now.wall), node: "b", count: $0)
        }
        bench.run { $0.presenceChanged(events, at: bench.now, into: &$1) }
        #expect(bench.lines(client).count == 2)
        bench.wait(Occupancy.countDelay)
        #expect(bench.lines(client).map { $0.contains("150") } == [true])
    }
}
