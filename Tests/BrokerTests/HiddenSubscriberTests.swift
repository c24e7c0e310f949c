import Broker
import Model
import Testing

@Suite("A subscription to a wildcard that Ann already has")
struct HiddenSubscriberTests {
    private static let strangers: [Principal] = [
        Principal(user: "eve", roles: ["user"]),
        Principal(user: "eve", roles: ["guest"]),
        Principal(
            user: "eve", roles: ["admin"], narrowing: TopicNarrowing(read: [filter("news")], write: [], manage: [])),
    ]

    private let bench: Bench

    init() {
        var rule = TopicRule(filter("ann/#"))
        rule.owner = "ann"
        rule.permission = PermissionMask(rawValue: 127 << 7)
        var roles = AccessPolicy.standard.roles
        roles["guest"] = [Grant([.read], on: [filter("news")])]
        let bench = Bench(access: AccessPolicy(roles: roles, topicRules: [rule]))
        bench.run { $0.startQueueGroups(at: bench.now, into: &$1) }
        bench.send(.follow("ann/#"), from: bench.open(0, Principal(user: "ann", roles: ["user"])))
        bench.runUntilIdle()
        self.bench = bench
    }

    @Test("waits for the other nodes if the client may not read there", arguments: strangers, [false, true])
    func stranger(_ principal: Principal, isConsumer: Bool) throws {
        let client: ConnectionID = subscribe(as: principal, isConsumer: isConsumer)
        #expect(bench.lines(client).isEmpty)
        try #require(bench.interests.count == 1)
        bench.confirm()
        #expect(bench.lines(client).joined().contains("subscribed"))
    }

    @Test("starts after 2 s if the other nodes stay silent", arguments: [false, true])
    func silence(isConsumer: Bool) {
        let client: ConnectionID = subscribe(as: Self.strangers[0], isConsumer: isConsumer)
        bench.wait(.seconds(2))
        #expect(bench.lines(client).joined().contains("subscribed"))
    }

    @Test("starts at once if the client may read there", arguments: [false, true])
    func owner(isConsumer: Bool) {
        let client: ConnectionID = subscribe(as: Principal(user: "ann", roles: ["user"]), isConsumer: isConsumer)
        #expect(bench.lines(client).joined().contains("subscribed"))
    }

    private func subscribe(as principal: Principal, isConsumer: Bool) -> ConnectionID {
        let client = isConsumer ? bench.openConsumer(1, as: principal, expiry: .zero) : bench.open(1, principal)
        _ = bench.lines(client)
        let subscription = ConsumerSubscription(.init(filter("ann/#")), guarantee: .atLeastOnce)
        let command: Command = isConsumer ? .consumer(.subscribe([subscription])) : .follow("ann/#")
        bench.send(command, from: client)
        return client
    }
}
