import Broker
import Model
import Testing

@Suite("An instruction to a user's connections")
struct UserInstructionTests {
    private let bench = Bench()
    private let instruction = UserInstruction(user: "mallory", dialect: "Live", payload: [])
    private let backend: ConnectionID

    init() {
        backend = bench.open(0, Principal(user: "backend", roles: ["admin"]))
        _ = bench.lines(backend)
        bench.run { [bench] in $0.peersChanged(LivingPeers(runs: [TestLedger.origin(2)]), at: bench.now, into: &$1) }
        bench.confirmsSending = false
    }

    @Test("fails if it did not fit into the queue to a peer, and succeeds when it is repeated")
    func lost() {
        let instruction = UserInstruction(user: "mallory", dialect: "Live", payload: [], mayRevoke: false)
        bench.send(.instruct(instruction), from: backend)
        #expect(bench.lines(backend) == [])
        bench.run { $0.lost(.instruction(instruction), at: bench.now, into: &$1) }
        bench.send(.instruct(instruction), from: backend)
        for _ in 0..<2 { bench.run { $0.sendingConfirmed(into: &$1) } }
        #expect(bench.lines(backend).map { $0.prefix { $0 != ":" } } == ["refused INTERNAL_ERROR", "instructed"])
        #expect(bench.shard.pendingCount(of: backend) == 0)
    }

    private func revoke() {
        bench.send(.instruct(instruction), from: backend)
        bench.run { $0.sendingConfirmed(into: &$1) }
        bench.turn()
    }

    private func setPeers(_ peers: LivingPeers) { bench.run { $0.peersChanged(peers, at: bench.now, into: &$1) } }

    private func replies() -> [String] { bench.lines(backend).map { line in String(line.prefix { $0 != ":" }) } }

    @Test("that revokes access succeeds only if the peer confirms it")
    func confirmation() {
        let peer = Bench(ledger: TestLedger(home: TestLedger.origin(2)))
        revoke()
        for sent in bench.peerMessages { peer.run { $0.route(sent.peerMessage, at: peer.now, into: &$1) } }
        revoke()
        #expect(replies() == [])
        for sent in peer.peerMessages { bench.run { $0.route(sent.peerMessage, at: bench.now, into: &$1) } }
        #expect(replies() == ["instructed"])
        bench.wait(.seconds(11))
        #expect(replies() == ["refused INTERNAL_ERROR"])
        #expect(bench.shard.pendingCount(of: backend) == 0)
    }

    @Test("that revokes access waits for a dead peer only while that peer is still heard")
    func deadPeer() {
        setPeers(LivingPeers(runs: [], stillHeard: [TestLedger.origin(2).node]))
        revoke()
        #expect(replies() == [])
        setPeers(LivingPeers(runs: []))
        bench.wait(.seconds(1))
        #expect(replies() == ["instructed"])
    }

    @Test("gets no reply if its sender has gone")
    func closed() {
        bench.send(.instruct(instruction), from: backend)
        bench.close(backend)
        let next = bench.open(0)
        bench.run { $0.sendingConfirmed(into: &$1) }
        #expect(bench.heard[next] == ["opened alice"] && bench.shard.pendingCount(of: next) == 0)
    }

    @Test("may use the reserve of the queue to a peer")
    func reserve() { #expect(PeerMessage.instruction(instruction).mayUseReserve) }
}
