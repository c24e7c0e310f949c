import Broker
import Model
import Testing

@Suite("The shares of publishers during a write backlog")
struct PublishSharesTests {
    /// Publishes until a message must wait, and returns how many did not.
    private func fill(
        _ shares: inout PublishShares, bytes: Int, user: String = "eve", connection: UInt32 = 0, loop: Int = 0,
        at now: MonotonicTime = .zero
    ) -> Int {
        let sender = PublishShares.Sender(user: user, connection: .number(connection), loop: loop)
        var count = 0
        while count < 10_000, shares.allows(bytes, from: sender, at: now) {
            shares.charge(bytes, to: sender, at: now)
            count += 1
        }
        return count
    }

    @Test("give each user 1 MiB a second, on all connections together")
    func users() {
        var shares = PublishShares.ofLoop
        let counts: [Int] = [
            fill(&shares, bytes: 64 << 10), fill(&shares, bytes: 64 << 10, connection: 1),
            fill(&shares, bytes: 64 << 10, user: "ann", connection: 2),
            fill(&shares, bytes: 64 << 10, at: .after(.seconds(1))),
        ]
        #expect(counts == [16, 0, 16, 16])
    }

    @Test("give each user 128 KiB a second of a saturated network, on all event loops together")
    func slowNetwork() {
        var shares = PublishShares.ofNetwork
        let counts: [Int] = [
            fill(&shares, bytes: 32 << 10), fill(&shares, bytes: 32 << 10, loop: 1),
            fill(&shares, bytes: 1 << 10), fill(&shares, bytes: 1 << 10, loop: 1),
            fill(&shares, bytes: 32 << 10, user: "ann", connection: 2),
        ]
        #expect(counts == [4, 0, 2, 2, 4])
    }

    @Test("make a large message on a saturated network wait until its user has saved enough")
    func savings() {
        var shares = PublishShares.ofNetwork
        let seconds: [Int] = (0..<20).filter { fill(&shares, bytes: 1 << 20, at: .after(.seconds($0))) > 0 }
        #expect(seconds == [7, 15])
    }

    @Test("lose their savings in a pause, or if the user gets through anyway", arguments: [false, true])
    func lostSavings(pauses: Bool) {
        var shares = PublishShares.ofNetwork
        for second in 0..<7 { _ = fill(&shares, bytes: 1 << 20, at: .after(.seconds(second))) }
        if !pauses { shares.dropSavings(of: PublishShares.Sender(user: "eve", connection: .number(3), loop: 1)) }
        let count: Int = fill(&shares, bytes: 1 << 20, at: .after(.seconds(pauses ? 8 : 7)))
        #expect(count == 0)
    }

    @Test("postpone only the large message on a saturated network, even if the loop has credit left")
    func shard() {
        let bench = Bench()
        bench.create("films")
        let client = bench.open(0)
        func runs(bytes: Int) -> Bool {
            let publish = Command.publish(.init(topic: topic("films"), payload: [UInt8](repeating: 49, count: bytes)))
            let request = Request(reference: RequestReference(id: nil, method: "test"), command: publish)
            var count = 0
            bench.run { count = $0.execute([(client, request)], mayStopEarly: true, at: bench.now, into: &$1) }
            return count == 1
        }
        #expect(runs(bytes: 1))
        (bench.ledger.hasWriteBacklog, bench.ledger.isNetworkSaturated) = (true, true)
        let saturated: [Bool] = [300_000, 100_000, 100_000, 1].map { runs(bytes: $0) }
        #expect(saturated == [false, true, false, true])
        bench.ledger.isNetworkSaturated = false
        #expect(runs(bytes: 300_000))
    }

    @Test("let the other connections of a heavy user publish a little, up to a total")
    func reserve() {
        var shares = PublishShares.ofLoop
        let large = fill(&shares, bytes: 2 << 20)
        var counts: [Int] = []
        for connection: UInt32 in 1...65 { counts.append(fill(&shares, bytes: 1 << 10, connection: connection)) }
        let expected: [Int] = [Int](repeating: 16, count: 64) + [0]
        #expect(large == 1)
        #expect(counts == expected)
    }
}
