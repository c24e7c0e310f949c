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
        bench.send(.instruct(instruction), from: backend)
        #expect(bench.lines(backend) == [])
        bench.run { $0.lost(.instruction(instruction), at: bench.now, into: &$1) }
        bench.send(.instruct(instruction), from: backend)
        for _ in 0..<2 { bench.run { $0.sendingConfirmed(into: &$1) } }
        #expect(bench.lines(backend).map { $0.prefix { $0 != ":" } } == ["refused INTERNAL_ERROR", "instructed"])
        #expect(bench.shard.pendingCount(of: backend) == 0)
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
