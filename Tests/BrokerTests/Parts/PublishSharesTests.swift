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
