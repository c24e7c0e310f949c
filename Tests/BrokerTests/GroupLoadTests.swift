import Broker
import Model
import Testing

// One user can make a loop dispatch messages for hundreds of groups.

extension GroupTests {
    /// Creates 100 groups with one member each, on another node. Publishes 20 messages, but does not deliver them yet.
    private func crowd(settings: ShardSettings = ShardSettings()) -> Bench {
        let bench = Bench(settings: settings, receiversPerStep: 256)
        bench.create("work")
        for number in 0..<100 { bench.tellPresence([far("far\(number)", group: "g\(number)")]) }
        bench.settle()
        for number in 1...20 { bench.publish("work", "\(number)") }
        return bench
    }

    /// The deliveries to other nodes since the last call.
    private func sent(_ bench: Bench) -> [GroupDelivery] {
        defer { bench.peerMessages = [] }
        return bench.peerMessages.compactMap { if case .work(let work) = $0.peerMessage { work } else { nil } }
    }

    /// Delivers the messages, and reports that none has reached its member. Then waits until the groups try again.
    private func loseAll(_ bench: Bench) {
        bench.deliver()
        for work in sent(bench) { bench.run { $0.lost(.work(work), at: bench.now, into: &$1) } }
        bench.wait(.milliseconds(200))
    }

    @Test("count towards the work limit of a delivery step")
    func workOfStep() {
        let bench = crowd()
        bench.run { $0.deliverStep(takingAtMost: .max, at: bench.now, into: &$1) }
        let first = sent(bench).count
        #expect((1...300).contains(first) && bench.shard.isBehind)
        bench.deliver()
        #expect(first + sent(bench).count == 2_000)
    }

    @Test("spread a large round over several turns")
    func workOfRound() {
        let bench = crowd()
        loseAll(bench)
        let first = sent(bench).count
        #expect((1...1_100).contains(first))
        for _ in 0..<5 { bench.wait(.milliseconds(1)) }
        #expect(first + sent(bench).count == 2_000)
    }
}
