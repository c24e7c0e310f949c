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

    /// Publishes to `films`, and returns false if the message must wait.
    private func publishes(bytes: Int, isRetained: Bool = false, from client: ConnectionID, on bench: Bench) -> Bool {
        var publish = Command.Publish(topic: topic("films"), payload: [UInt8](repeating: 49, count: bytes))
        if isRetained { publish.headers = [RetainedMessage.marker] }
        let request = Request(reference: RequestReference(id: nil, method: "test"), command: .publish(publish))
        var count = 0
        bench.run { count = $0.execute([(client, request)], mayStopEarly: true, at: bench.now, into: &$1) }
        return count == 1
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

    @Test("make a large message on a saturated network wait until enough has been saved")
    func savings() {
        var shares = PublishShares.ofNetwork
        let seconds: [Int] = (0..<20).filter { fill(&shares, bytes: 1 << 20, at: .after(.seconds($0))) > 0 }
        #expect(seconds == [8, 16])
    }

    @Test("save for a large message even if the user's other connections use up the share")
    func savingsInFlood() {
        var shares = PublishShares.ofNetwork
        var (seconds, smallCounts): ([Int], Set<Int>) = ([], [])
        for second in 0..<20 {
            let now = MonotonicTime.after(.seconds(second))
            smallCounts.insert(fill(&shares, bytes: 32 << 10, connection: 1, at: now))
            if fill(&shares, bytes: 512 << 10, at: now) > 0 { seconds.append(second) }
        }
        #expect(seconds == [8, 16])
        #expect(smallCounts == [4])
    }

    @Test("let a user's large messages take turns, whichever connection tries first")
    func turns() {
        var shares = PublishShares.ofNetwork
        var order: [UInt32] = []
        for second in 0...14 {
            for connection: UInt32 in 0..<3 {
                let (bytes, now) = (Int(connection + 2) << 17, MonotonicTime.after(.seconds(second)))
                if fill(&shares, bytes: bytes, connection: connection, at: now) > 0 { order.append(connection) }
            }
        }
        #expect(order == [0, 1, 2, 0, 1])
    }

    @Test("skip the large messages of connections that have closed, and save for each user separately")
    func abandonedTurns() {
        var shares = PublishShares.ofNetwork
        for connection: UInt32 in 1...100 { _ = fill(&shares, bytes: 1 << 20, connection: connection) }
        var firstSeconds: [String: Int] = [:]
        for second in 0..<5 {
            for user in ["ann", "eve"] where firstSeconds[user] == nil {
                if fill(&shares, bytes: 256 << 10, user: user, at: .after(.seconds(second))) > 0 {
                    firstSeconds[user] = second
                }
            }
        }
        #expect(firstSeconds == ["ann": 2, "eve": 3])
    }

    @Test("do not keep a turn for a connection whose large messages are allowed, but then refused")
    func refusedMessages() {
        var shares = PublishShares.ofNetwork
        let refused = PublishShares.Sender(user: "eve", connection: .number(1), loop: 0)
        let second: Int? = (0..<20).first {
            _ = shares.allows(256 << 10, from: refused, at: .after(.seconds($0)))
            return fill(&shares, bytes: 256 << 10, at: .after(.seconds($0))) > 0
        }
        #expect(second == 4)
    }

    @Test("lose their savings in a pause, or if the user gets through anyway", arguments: [false, true])
    func lostSavings(pauses: Bool) {
        var shares = PublishShares.ofNetwork
        for second in 0..<8 { _ = fill(&shares, bytes: 1 << 20, at: .after(.seconds(second))) }
        if !pauses { shares.dropSavings(of: PublishShares.Sender(user: "eve", connection: .number(3), loop: 1)) }
        let count: Int = fill(&shares, bytes: 1 << 20, at: .after(.seconds(pauses ? 9 : 8)))
        #expect(count == 0)
    }

    @Test("postpone only the large message on a saturated network, even if the loop has credit left")
    func shard() {
        let bench = Bench()
        bench.create("films")
        let client = bench.open(0)
        func runs(bytes: Int) -> Bool { publishes(bytes: bytes, from: client, on: bench) }
        #expect(runs(bytes: 1))
        (bench.ledger.hasWriteBacklog, bench.ledger.isNetworkSaturated) = (true, true)
        let saturated: [Bool] = [300_000, 100_000, 100_000, 1].map { runs(bytes: $0) }
        #expect(saturated == [false, true, false, true])
        bench.ledger.isNetworkSaturated = false
        #expect(runs(bytes: 300_000))
    }

    @Test("count both copies of a retained message")
    func retainedMessages() {
        let bench = Bench()
        bench.create("films")
        let client = bench.open(0)
        (bench.ledger.hasWriteBacklog, bench.ledger.isNetworkSaturated) = (true, true)
        // This uses up the loop's credit.
        #expect(!publishes(bytes: 300_000, from: bench.open(1), on: bench))
        let results: [Bool] = (0..<3).map { _ in publishes(bytes: 40_000, isRetained: true, from: client, on: bench) }
        #expect(results == [true, false, false])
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
