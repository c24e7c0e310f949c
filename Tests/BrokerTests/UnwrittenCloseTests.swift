import Broker
import Model
import Testing

@Suite("A consumer that closes while its node cannot write")
struct UnwrittenCloseTests {
    private let bench = Bench.withConsumers()
    private let carol = Principal(user: "carol", roles: ["user"])

    init() {
        for name in ["a", "will"] { bench.create(name) }
    }

    private var willCount: Int { bench.ledger.records.count { $0.record.message?.topic == topic("will") } }

    /// Closes a consumer while the ledger refuses its record and its will, and lets a few retries fail.
    private func closeDuringOutage(_ client: ConnectionID, expiry: Duration? = nil, keepsWill: Bool = false) {
        bench.ledger.fullTopics = [.consumers, topic("will")]
        bench.send(.consumer(.close(expiry: expiry, keepsWill: keepsWill)), from: client)
        waitForRetries()
        bench.ledger.fullTopics = []
    }

    private func waitForRetries() {
        for _ in 0..<5 { bench.wait(.seconds(1)) }
    }

    /// The same node after a restart. It knows only what was written.
    private func restarted() -> Bench {
        bench.ledger.home = Origin(node: bench.ledger.home.node, epoch: Epoch(rawValue: 2 << 16))
        let next = Bench(ledger: bench.ledger)
        next.now = bench.now
        next.run { $0.startQueueGroups(at: next.now, into: &$1) }
        next.replicateAll()
        return next
    }

    @Test("publishes its will only if it has kept it", arguments: [0, 600], [false, true])
    func will(expiry: Int, keepsWill: Bool) {
        let client = bench.openConsumer(0, as: carol, expiry: .seconds(expiry), will: "will")
        closeDuringOutage(client, keepsWill: keepsWill)
        #expect(willCount == 0)
        waitForRetries()
        #expect(willCount == (keepsWill ? 1 : 0))
    }

    @Test("does not publish a withdrawn will if its client returns before the retry")
    func earlyReturn() {
        closeDuringOutage(bench.openConsumer(0, as: carol, will: "will"))
        #expect(bench.lines(bench.openConsumer(1, as: carol)) == ["resumed"])
        waitForRetries()
        #expect(willCount == 0)
    }

    @Test("writes its end later, even if a temporary consumer has taken its name")
    func temporarySuccessor() {
        closeDuringOutage(bench.openConsumer(0, as: carol, expiry: .zero, will: "will"))
        let before = bench.ledger.sequence
        #expect(bench.lines(bench.openConsumer(1, as: carol, expiry: .zero)) == ["created"])
        waitForRetries()
        #expect(bench.ledger.sequence == before + 1 && willCount == 0)
    }

    @Test("writes its last acknowledgement later", arguments: [false, true])
    func progress(keepsWill: Bool) {
        let client = bench.openConsumer(0, as: carol, will: "will")
        #expect(bench.consume(["a"], from: client))
        for payload in ["7", "8"] { bench.publish("a", payload) }
        bench.deliver()
        bench.send(.consumer(.acknowledge(1)), from: client)
        closeDuringOutage(client, keepsWill: keepsWill)
        waitForRetries()
        let next = restarted()
        #expect(next.lines(next.openConsumer(1, as: carol)) == ["resumed", "#2 8 again"])
    }

    @Test("keeps its tombstone for a while, even after a long outage")
    func tombstone() {
        let client = bench.openConsumer(0, as: carol)
        let before = bench.ledger.sequence
        (bench.ledger.fullTopics, bench.ledger.unavailableReason) = ([.consumers], "the disk is full")
        bench.send(.consumer(.close(expiry: .zero, keepsWill: false)), from: client)
        bench.wait(.seconds(60))
        (bench.ledger.fullTopics, bench.ledger.unavailableReason) = ([], nil)
        waitForRetries()
        #expect(bench.ledger.sequence == before + 1)
        bench.wait(.seconds(30))
        #expect(bench.ledger.sequence == before + 2)
    }

    @Test("ends if its client has asked for that")
    func expiry() {
        closeDuringOutage(bench.openConsumer(0, as: carol), expiry: .zero)
        #expect(bench.lines(bench.openConsumer(1, as: carol)) == ["created"])
    }
}
