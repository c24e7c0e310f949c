import Broker
import Model
import Testing

@Suite("The shares of publishers during a write backlog")
struct PublishSharesTests {
    /// Publishes until a message must wait, and returns how many did not.
    private func fill(
        _ shares: inout PublishShares, bytes: Int, user: String = "eve", connection: UInt32 = 0,
        at now: MonotonicTime = .zero
    ) -> Int {
        var count = 0
        while count < 10_000, shares.allows(bytes, from: user, on: .number(connection), at: now) {
            shares.charge(bytes, to: user, on: .number(connection), at: now)
            count += 1
        }
        return count
    }

    @Test("give each user 1 MiB a second, on all connections together")
    func users() {
        var shares = PublishShares()
        let counts: [Int] = [
            fill(&shares, bytes: 64 << 10), fill(&shares, bytes: 64 << 10, connection: 1),
            fill(&shares, bytes: 64 << 10, user: "ann", connection: 2),
            fill(&shares, bytes: 64 << 10, at: .after(.seconds(1))),
        ]
        #expect(counts == [16, 0, 16, 16])
    }

    @Test("shrink to 64 KiB while the network stays saturated, and grow again afterwards")
    func slowNetwork() {
        var shares = PublishShares()
        let counts: [Int] = (0..<10).map { second in
            let now: MonotonicTime = .after(.seconds(second))
            shares.advance(to: now, isNetworkSaturated: second < 6)
            return fill(&shares, bytes: 64 << 10, at: now)
        }
        #expect(counts == [16, 8, 4, 2, 1, 1, 2, 4, 8, 16])
    }

    @Test("make a user pay off large messages while they are reduced, and leave other users their share")
    func debts() {
        var shares = PublishShares()
        var (large, other) = (0, 0)
        for second in 0..<30 {
            let now: MonotonicTime = .after(.seconds(second))
            shares.advance(to: now, isNetworkSaturated: true)
            large += fill(&shares, bytes: 1 << 20, at: now)
            if second >= 10 { other += fill(&shares, bytes: 32 << 10, user: "ann", connection: 1, at: now) }
        }
        #expect(large == 4, "the shares of 30 s add up to 3.5 MiB")
        #expect(other == 40)
    }

    @Test("are full again after a pause, even if the network is saturated before and after it")
    func pause() {
        var shares = PublishShares()
        for second in [0, 1, 2, 3, 4, 3_600] { shares.advance(to: .after(.seconds(second)), isNetworkSaturated: true) }
        let count: Int = fill(&shares, bytes: 64 << 10, at: .after(.seconds(3_600)))
        #expect(count == 16)
    }

    @Test("keep their size if replication catches up in every second")
    func fastNetwork() {
        var shares = PublishShares()
        let counts: [Int] = (0..<3).map { second in
            let now: MonotonicTime = .after(.seconds(second))
            shares.advance(to: now, isNetworkSaturated: true)
            let count: Int = fill(&shares, bytes: 64 << 10, at: now)
            shares.advance(to: now + .milliseconds(500), isNetworkSaturated: false)
            return count
        }
        #expect(counts == [16, 16, 16])
    }

    @Test("let the other connections of a heavy user publish a little, up to a total")
    func reserve() {
        var shares = PublishShares()
        let large = fill(&shares, bytes: 2 << 20)
        var counts: [Int] = []
        for connection: UInt32 in 1...65 { counts.append(fill(&shares, bytes: 1 << 10, connection: connection)) }
        let expected: [Int] = [Int](repeating: 16, count: 64) + [0]
        #expect(large == 1)
        #expect(counts == expected)
    }
}
