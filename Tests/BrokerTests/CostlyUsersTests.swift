import Broker
import Model
import Testing

@Suite("A shard that is far behind with its deliveries")
struct CostlyUsersTests {
    private let bench = Bench(receiversPerStep: 256)
    private let eve = Principal(user: "eve", roles: ["user"])
    private let filtered = Command.follow("t", conditions: [.event("never")])

    init() { bench.create("t") }

    /// Sends `command` on 100 sessions, and returns them.
    @discardableResult
    private func subscribe(
        _ command: Command, from first: UInt32 = 0, on open: (UInt32) -> ConnectionID
    ) -> [ConnectionID] {
        (first..<first + 100).map { index in
            let session = open(index)
            bench.send(command, from: session)
            bench.settle()
            _ = bench.lines(session)
            return session
        }
    }

    /// Opens one connection that has 100 subscriptions with a filter.
    private func subscribeOneConnection(of principal: Principal) {
        let connection = bench.open(1_000, principal)
        subscribe(filtered) { bench.branch($0, of: connection) }
    }

    private func deliverBurst(of count: Int) {
        for _ in 0..<count { bench.publish("t", "1") }
        repeat { bench.run { $0.deliverStep(takingAtMost: 512, at: bench.now, into: &$1) } } while bench.shard.isBehind
    }

    @Test("disconnects the user whose filters cause the work, and serves the others")
    func filters() {
        subscribeOneConnection(of: eve)
        let bystander = bench.open(100)
        bench.send(.follow("t", conditions: [.event("new-message")]), from: bystander)
        bench.settle()
        _ = bench.lines(bystander)
        deliverBurst(of: 16_000)
        #expect(Set(bench.closes) == ["1013 your subscriptions delay the node's other clients"])
        #expect(bench.lines(bystander).count == 16_000)
    }

    @Test("forgets a user's work when it has caught up")
    func separateBursts() {
        subscribeOneConnection(of: eve)
        for _ in 0..<2 { deliverBurst(of: 8_000) }
        #expect(bench.closes.isEmpty)
    }

    @Test("acts sooner if its mailbox fills up, and stops the deliveries before the connection ends")
    func copiesForOneConnection() {
        bench.ledger.isMailboxFilling = true
        let connection = bench.open(100, eve)
        let branches = subscribe(.follow("t")) { bench.branch($0, of: connection) }
        deliverBurst(of: 2_000)
        #expect(!bench.closes.isEmpty)
        // Four copies for a connection are no extra work, so four branches stay live until the connection ends.
        #expect(branches.count { bench.lines($0).count == 2_000 } == 4)
    }

    @Test("blames nobody for many connections with one subscription each", arguments: [nil, "new-message", "never"])
    func largeAudience(event: String?) {
        bench.ledger.isMailboxFilling = true
        subscribe(.follow("t", conditions: event.map { [.event($0)] } ?? [])) { bench.open($0, eve) }
        deliverBurst(of: 2_000)
        #expect(bench.closes.isEmpty)
    }

    @Test("does not blame a user for the members of a queue group")
    func queueGroup() {
        bench.ledger.isMailboxFilling = true
        for index: UInt32 in 0..<100 {
            bench.send(.follow("t", group: Command.GroupOptions(name: "g")), from: bench.open(index, eve))
            bench.replicate()
            _ = bench.announced()
            bench.settle()
        }
        #expect(bench.shard.subscriptionCount == 100)
        deliverBurst(of: 2_000)
        #expect(bench.closes.isEmpty)
    }

    @Test("does not blame anonymous clients")
    func anonymous() {
        bench.ledger.isMailboxFilling = true
        subscribeOneConnection(of: Principal(user: "", roles: ["user"]))
        #expect(bench.shard.subscriptionCount == 100)
        deliverBurst(of: 2_000)
        #expect(bench.closes.isEmpty)
    }

    @Test("does not blame a user who causes only half of the work")
    func half() {
        bench.ledger.isMailboxFilling = true
        subscribeOneConnection(of: eve)
        subscribe(.follow("t"), from: 100) { bench.open($0) }
        deliverBurst(of: 1_000)
        #expect(bench.closes.isEmpty)
    }
}
