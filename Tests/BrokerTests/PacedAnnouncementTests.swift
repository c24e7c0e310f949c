import Broker
import Model
import Testing

@Suite("A shard whose clients join or leave thousands of channels")
struct PacedAnnouncementTests {
    private let bench = Bench()
    /// How many announcements of one kind are made at once. The rest follows in batches.
    private let burst = 2_000
    private let batch = 500
    private let interval = Duration.milliseconds(25)

    private func names(_ prefix: String, _ count: Int) -> [TopicFilter] {
        (0..<count).map { filter("\(prefix)/\($0)") }
    }

    private func join(
        _ filters: [TopicFilter], from client: ConnectionID, _ occupancy: OccupancyOptions = .counted,
        presence: Command.PresenceOptions = .none
    ) {
        var subscribe = Command.Subscribe(filters: filters, presence: presence)
        (subscribe.channel.missingTopic, subscribe.channel.occupancy) = (.wait, occupancy)
        subscribe.channel.grant = .read
        bench.send(.subscribe(subscribe), from: client)
        bench.runUntilIdle()
    }

    /// Returns the presence changes since the last call.
    private func announced() -> [String] { bench.announced(echoing: false) }

    /// Makes three connections members of 1,000 topics each, and closes them together.
    private func closeMembers() {
        let clients = (0..<3).map { bench.open($0) }
        for client in clients {
            join(names("\(client.index)", 1_000), from: client, presence: .member)
            bench.wait(.seconds(1))
        }
        #expect(announced().count == 6_000)
        for client in clients { bench.close(client) }
    }

    @Test("announces all departures from a deleted topic at once, while other departures wait")
    func deletedTopic() {
        bench.create("room")
        let (early, owner) = (bench.open(8), bench.open(9))
        for client in [early, owner] { bench.send(.follow("room", presence: .member), from: client) }
        #expect(announced() == ["set member room s8", "set member room s9"])
        closeMembers()
        bench.close(early)
        #expect(!announced().contains("remove member room s8"))
        bench.send(.destroyTopic(topic("room")), from: owner)
        #expect(announced() == ["remove member room s8", "remove member room s9"])
        for _ in 0..<3 { bench.wait(interval) }
        let later = announced().filter { $0.hasPrefix("remove member") }
        #expect(later.count == 1_000, "only the departures from other topics were still waiting")
    }

    @Test("announces at once the departure of a waiting member that may not read the new topic")
    func refusedWaitingMember() {
        let guest = bench.open(8, Principal(user: "bob", roles: ["user"]))
        bench.create("room")
        var subscribe = Command.Subscribe(filters: [filter("room")], presence: .member)
        subscribe.channel.missingTopic = .wait
        bench.send(.subscribe(subscribe), from: guest)
        bench.runUntilIdle()
        _ = bench.ledger.destroyTopic(topic("room"), authorizedBy: nil)
        bench.deliver()
        bench.runUntilIdle()
        // The second announcement detaches the member from the deleted topic.
        #expect(announced() == ["set member room s8", "set member room s8"])
        closeMembers()
        bench.create("room", mask: .ownerOnly)
        #expect(announced().contains("remove member room s8"))
    }

    @Test("announces the end of closed connections in batches")
    func closing() {
        closeMembers()
        for expected in [burst, batch, batch, 0] {
            let changes = announced()
            #expect(changes.count { $0.hasPrefix("remove member") } == expected)
            #expect(changes.count { $0.hasPrefix("remove subscribers") } == expected)
            #expect(bench.interests.flatMap(\.removed).count == expected)
            bench.interests = []
            bench.wait(interval)
        }
        #expect(bench.announced.isEmpty, "no topic is still forwarded")
    }

    @Test("keeps a channel that gets a new subscriber before its end is announced, and makes room for new ones")
    func returning() {
        closeMembers()
        (_, bench.interests) = (announced(), [])
        join([filter("2/999"), filter("new")], from: bench.open(3), presence: .member)
        #expect(announced().count { $0.hasPrefix("remove member") } == 2)
        #expect(bench.announced.count == 1_000)
        bench.wait(.seconds(1))
        #expect(Set(bench.announced) == [filter("2/999"), filter("new")])
        #expect(announced().filter { $0.hasPrefix("set") }.count == 2)
    }

    @Test("sends counts at a limited rate, ends with the latest ones, and does not delay presence events")
    func notices() {
        let (clients, channels) = ((0..<50).map { bench.open($0) }, names("a", 20))
        for client in clients { join(channels, from: client, .observesCount) }
        let observer = bench.open(50)
        join([filter("room")], from: observer, [], presence: .observer)
        for client in clients + [observer] { _ = bench.lines(client) }
        let events = (1...30).flatMap { count in
            channels.compactMap(\.exact).map { name in
                let entry = PresenceEntry(subscribers: count, since: bench.now.wall)
                return PresenceEvent(
                    .updated, PresenceKey(.subscribers, in: name, connection: "0"), entry, node: "b", count: count)
            }
        }
        bench.run { $0.presenceChanged(events, at: bench.now, into: &$1) }
        #expect(clients.flatMap(bench.lines).count == burst)
        let member = PresenceEntry(user: "bob", since: bench.now.wall)
        bench.tellPresence([.set(PresenceKey(.member, in: topic("room"), connection: "b"), member)])
        #expect(bench.lines(observer).count == 1)
        for expected in [channels[..<10], channels[10...], channels[..<0]] {
            bench.wait(interval)
            for client in clients { #expect(bench.lines(client) == expected.map { "count \($0) 30" }) }
        }
    }

    @Test("announces only the latest counts above the rate, and does not delay private or presence channels")
    func churn() {
        let (flooder, other) = (bench.open(0), bench.open(1))
        join(names("a", burst + 100), from: flooder)
        // The subscriptions take several turns, and the rate allows a few more announcements in that time.
        let waitingCount = burst + 100 - announced().count
        #expect((90...100).contains(waitingCount))
        for _ in 0..<3 {
            join(names("b", 100), from: flooder)
            bench.send(.unsubscribe(names("b", 100)), from: flooder)
        }
        join([filter("$private")], from: other)
        join([filter("room")], from: other, [.counted, .observesUsers], presence: .member)
        let expected = ["set subscribers $private", "set subscribers room", "set member room"]
        #expect(announced().map { $0.split(separator: " ").prefix(3).joined(separator: " ") } == expected)
        bench.wait(interval)
        #expect(announced().map { $0.hasPrefix("set subscribers a/") } == Array(repeating: true, count: waitingCount))
    }
}
