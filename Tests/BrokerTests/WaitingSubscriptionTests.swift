import Broker
import Model
import Testing

@Suite("Subscriptions that wait for the other nodes")
struct WaitingSubscriptionTests {
    enum Role: CaseIterable { case responder, groupMember, presenceMember }
    enum Limit: CaseIterable { case connection, loop }

    @Test("cannot exceed a limit on presence entries together", arguments: Role.allCases, Limit.allCases)
    func sharedRoom(role: Role, limit: Limit) {
        var settings = ShardSettings()
        switch limit {
        case .connection: settings.presence.perConnection = 2
        case .loop: settings.presence.perLoop = 2
        }
        let bench = Bench(settings: settings)
        for name in ["a", "b", "c", "d"] { bench.create(name, durability: .memory) }
        let client = bench.open(0)
        let command = Command.follow(
            "a", "b", "c", "d", presence: role == .presenceMember ? .member : .none, responds: role == .responder,
            group: role == .groupMember ? Command.GroupOptions(name: "g") : nil)
        bench.send(command, from: client)
        #expect(bench.announced(echoing: false).isEmpty, "a memory topic waits until the other nodes forward it")
        bench.runUntilIdle()
        let refusals: [String] = bench.lines(client).filter { $0.hasPrefix("refused CONNECTION_LIMIT") }
        #expect(refusals.count == 2)
        #expect(bench.announced(echoing: false).count == 2)
    }
}
