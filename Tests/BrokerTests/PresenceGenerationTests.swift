import Broker
import Model
import Testing

@Suite("The presence of a deleted topic")
struct PresenceGenerationTests {
    private let bench = Bench()

    private func old(_ kind: PresenceScope.Kind) -> PresenceChange {
        .set(
            PresenceKey(kind, in: topic("room"), connection: "old"),
            PresenceEntry(user: "bob", since: WallTime(milliseconds: 1), generation: 1))
    }

    private func replaceTopic() {
        _ = bench.ledger.destroyTopic(topic("room"))
        bench.create("room")
    }

    @Test("does not reach the members of the next topic, in events or in lists")
    func hidden() {
        bench.create("room")
        replaceTopic()
        let client = bench.open(0)
        bench.send(.follow("room", presence: .member), from: client)
        _ = (bench.announced(), bench.lines(client))
        bench.tellPresence([old(.member), old(.typing)])
        bench.send(.presence(topic("room")), from: client)
        bench.tellPresence([.remove(old(.member).key), .remove(old(.typing).key)])
        #expect(bench.lines(client) == ["presence room 1: s0"])
    }

    @Test("still reaches a member that stays subscribed, and that member moves to the next topic")
    func staying() {
        bench.create("room")
        let client = bench.open(0)
        var subscribe = Command.Subscribe(filters: [filter("room")], presence: .member)
        subscribe.channel.missingTopic = .wait
        bench.send(.subscribe(subscribe), from: client)
        bench.runUntilIdle()
        bench.tellPresence([old(.member)])
        replaceTopic()
        _ = (bench.announced(), bench.lines(client))
        bench.tellPresence([.remove(old(.member).key)])
        bench.send(.presence(topic("room")), from: client)
        #expect(bench.lines(client) == ["left room old", "presence room 1: s0"])
    }
}
