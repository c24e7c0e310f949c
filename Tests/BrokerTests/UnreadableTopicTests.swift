import Broker
import Model
import Testing

@Suite("Consumers whose wildcard matches a topic that they may not read")
struct UnreadableTopicTests {
    private let bench = Bench(receiversPerStep: 256)
    private let clients: [ConnectionID]

    init() {
        bench.run { [bench] in $0.startQueueGroups(at: bench.now, into: &$1) }
        bench.create("t", mask: .ownerOnly)
        clients = (0..<20).map { [bench] (index: UInt32) in
            let client = bench.openConsumer(index, as: Principal(user: "eve", roles: ["user"]), name: "c\(index)")
            bench.consume(["+"], from: client)
            return client
        }
    }

    private func step() { bench.run { $0.deliverStep(takingAtMost: 512, at: bench.now, into: &$1) } }

    private func publish(_ number: Int) {
        bench.publish("t", "\(number)")
        bench.deliver()
        bench.replicateAll()
    }

    /// The numbers that a client has received since the last call.
    private func received(_ client: ConnectionID) -> [Int] {
        bench.lines(client).filter { $0.hasPrefix("#") }.compactMap { line in
            line.split(separator: " ").last.flatMap { Int($0) }
        }
    }

    @Test("are not visited for every message")
    func skipped() {
        for number in 0..<400 { bench.publish("t", "\(number)") }
        // Visiting 20 consumers would end the step after 13 messages.
        step()
        #expect(!bench.shard.isBehind)
        #expect(clients.allSatisfy { received($0).isEmpty })
    }

    enum Change: CaseIterable { case permission, newTopic, token, newConsumer }

    @Test("get the first message that they may read", arguments: Change.allCases)
    func newRight(change: Change) {
        publish(1)
        var client = clients[0]
        switch change {
        case .permission: _ = bench.ledger.changeTopic(topic("t"), retention: nil, permission: .standard)
        case .newTopic:
            _ = bench.ledger.destroyTopic(topic("t"))
            bench.create("t")
        case .token:
            bench.send(.authenticate(token: "admin"), from: client)
            bench.verify(Principal(user: "eve", roles: ["admin"]))
        case .newConsumer:
            client = bench.openConsumer(20, as: Principal(user: "alice", roles: ["user"]))
            bench.consume(["t"], from: client)
        }
        publish(2)
        #expect(received(client) == [2])
    }

    @Test("get the first message that a new access policy or a grant lets them read", arguments: [false, true])
    func withoutRole(isGranted: Bool) {
        _ = bench.ledger.changeTopic(topic("t"), retention: nil, permission: .standard)
        bench.run { $0.setAccess(AccessPolicy(roles: [:]), into: &$1) }
        publish(1)
        if isGranted {
            var subscribe = Command.Subscribe(filters: [filter("t")])
            subscribe.channel.grant = .read
            bench.send(.subscribe(subscribe), from: clients[0])
        } else {
            bench.run { $0.setAccess(.standard, into: &$1) }
        }
        publish(2)
        #expect(received(clients[0]) == [2])
    }
}
