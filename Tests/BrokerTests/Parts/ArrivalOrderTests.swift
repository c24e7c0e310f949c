import Broker
import Model
import Testing

@Suite("An arrival order")
struct ArrivalOrderTests {
    private let partitions = (1...3).map {
        Partition(origin: Origin(node: NodeID(rawValue: $0), epoch: Epoch(rawValue: 1)), generation: 1)
    }

    /// Reports random arrivals to a peer. Returns what the peer knows, and the true cursor of each number.
    private func report(_ count: Int, losing share: Double) throws -> (known: ArrivalOrder, truth: [Cursor]) {
        var chance = RandomSource(seed: 7)
        var (known, heads, truth) = (ArrivalOrder(from: Cursor()), Cursor(), [Cursor()])
        while truth.count <= count {
            var part = ArrivalOrder(from: heads)
            for _ in 0..<Int.random(in: 0...6, using: &chance) {
                let partition = partitions[Int.random(in: 0..<3, using: &chance)]
                heads.advance(partition, to: heads[partition] + 1)
                part.append(partition, through: heads[partition])
                truth.append(heads)
            }
            let sent = PeerMessage.numbering(.order(topic("room"), issuer: partitions[0], loop: 0, part))
            if Double.random(in: 0..<1, using: &chance) >= share,
                case .numbering(.order(_, _, _, let received)) = try PeerMessage(sent.encoded)
            {
                known.append(received)
            }
        }
        return (known, truth)
    }

    @Test("converts every number exactly if all reports arrive")
    func exact() throws {
        let (known, truth) = try report(200, losing: 0)
        #expect(truth.indices.map { known.cursor(through: UInt64($0)) } == truth)
        #expect(known.cursor(through: .max) == truth.last)
    }

    @Test("falls back to an earlier true cursor if reports are lost")
    func losses() throws {
        let (known, truth) = try report(300, losing: 0.4)
        for number in truth.indices {
            let cursor = try #require(known.cursor(through: UInt64(number)))
            #expect(cursor.messageCount <= number && cursor == truth[Int(cursor.messageCount)], "\(number)")
        }
    }

    @Test("forgets its oldest steps")
    func limit() throws {
        let (known, truth) = try report(2 * ArrivalOrder.stepLimit, losing: 0)
        #expect(known.cursor(through: 10) == nil)
        #expect(known.cursor(through: 8_000) == truth[8_000])
    }
}
