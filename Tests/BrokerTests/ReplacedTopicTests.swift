import Broker
import Model
import Testing

@Suite("A publish to a topic that a peer has replaced")
struct ReplacedTopicTests {
    enum Situation: CaseIterable { case concurrent, lagging, cutOff, reconnected }

    private let bench = Bench()
    private let peer = TestLedger(home: TestLedger.origin(2))

    private func setPeer(isAlive: Bool) {
        let runs: [Origin] = isAlive ? [peer.home] : []
        bench.run { $0.peersChanged(LivingPeers(runs: runs), at: bench.now, into: &$1) }
    }

    @Test("is confirmed only if it was concurrent with the replacement", arguments: Situation.allCases)
    func confirmation(situation: Situation) {
        setPeer(isAlive: true)
        peer.replaceTopic(topic("a"), owner: "alice")
        bench.ledger.replicate(from: peer)
        peer.replaceTopic(topic("a"), owner: "alice")
        // Each record advances the ledger's clock by 1 ms.
        if situation == .lagging { for _ in 0..<1_100 { bench.publish("a", "0") } }
        bench.deliver()
        bench.runUntilIdle()
        if situation == .cutOff || situation == .reconnected { setPeer(isAlive: false) }
        let client = bench.open(0)
        bench.send(.say("a", "1", .replicated), from: client)
        if situation == .reconnected { setPeer(isAlive: true) }
        bench.ledger.replicate(from: peer)
        bench.run { $0.replicated(through: bench.ledger.sequence, into: &$1) }
        let reply: String = bench.lines(client).last ?? ""
        #expect(reply.hasPrefix(situation == .concurrent ? "published" : "refused NOT_REPLICATED"))
    }
}
