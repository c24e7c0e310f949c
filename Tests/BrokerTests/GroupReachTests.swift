import Broker
import Model
import Testing

// A living node can still be unreachable from this one.

extension GroupTests {
    /// Creates a group whose only member is on another node. That node is alive.
    private func afar() -> (Bench, peer: Origin) {
        let bench = bench()
        let peer = TestLedger.origin(2)
        bench.create("work")
        bench.peersAre([peer])
        let founder = join(bench, 0, acknowledges: true)
        bench.tellPresence([far("far", acknowledges: true)])
        bench.close(founder.client)
        _ = bench.announced()
        return (bench, peer)
    }

    private func attempts(_ bench: Bench) -> [Int] {
        defer { bench.peerMessages = [] }
        return bench.peerMessages.compactMap { if case .work(let work) = $0.peerMessage { work.attempt } else { nil } }
    }

    @Test("count no attempt that was not handed over to the member's node")
    func notHandedOver() {
        let (bench, _) = afar()
        bench.publish("work", "1")
        bench.deliver()
        for _ in 0..<20 {
            guard case .work(let work)? = bench.peerMessages.last?.peerMessage else { break }
            #expect(attempts(bench) == [1])
            bench.run { $0.lost(.work(work), at: bench.now, into: &$1) }
            bench.wait(.milliseconds(6_400))  // the longest pause
        }
        #expect(attempts(bench) == [1])
        bench.wait(.seconds(30))
        #expect(attempts(bench) == [2])
        #expect(bench.ledger.registry.topic(topic("$dead/work")) == nil)
    }

    @Test("give nothing to members on a node that cannot be reached, until it can be")
    func unreachable() {
        let (bench, peer) = afar()
        bench.peersAre([peer], unreachable: [peer.node])
        for number in 1...3 { bench.publish("work", "\(number)") }
        bench.deliver()
        bench.wait(.seconds(300))
        #expect(attempts(bench).isEmpty)
        // A member joins on the unreachable node, and this node hears about it through other nodes.
        bench.tellPresence([far("further", acknowledges: true)])
        #expect(attempts(bench).isEmpty)
        bench.peersAre([peer])
        bench.wait(.zero)
        bench.runUntilIdle()
        #expect(attempts(bench) == [1, 1, 1])
    }
}
