import Clustering
import Journal
import Model
import Testing

@Suite("The receiver of messages")
struct DelayedAcknowledgementTests {
    /// Two connected nodes. The right one has received three messages, each in its own frame.
    private func bench(size: Int = 1, losing isLost: (Int) -> Bool = { _ in false }) throws -> LaneBench {
        let topic = try TopicName("chat")
        var bench = LaneBench()
        bench.left.write {
            _ = $0.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: .init(), at: $1, into: &$2)
        }
        bench.runUntilIdle()
        let draft = Draft(
            topic: topic, event: "e", key: nil, publisher: "", source: "s", messageID: nil, timeToLive: nil,
            payload: [UInt8](repeating: 49, count: size))
        for _ in 0..<3 { bench.left.write { _ = $0.publish(draft, at: $1, into: &$2) } }
        bench.left.sync()
        bench.deliverRight(losing: isLost)
        return bench
    }

    @Test("reports their arrival and their sync in one frame")
    func oneFrame() throws {
        var bench = try bench()
        bench.right.sync()
        #expect(bench.right.frames.count == 1)
        bench.deliverLeft()
        #expect(bench.left.replicatedThrough == 4)
    }

    @Test("reports their arrival long before the sender would resend, even if the sync is slow")
    func slowSync() throws {
        var bench = try bench()
        let tick = bench.right.replication.nextDeadline(after: .zero)
        #expect(tick - .zero < ReplicationSettings().resendInterval / 10)
        bench.right.advance(to: tick)
        bench.deliverLeft(at: tick)
        #expect(bench.left.replication.lag(of: bench.right.id, at: tick)?.unreceivedBytes == 0)
        #expect(bench.left.replicatedThrough == 0)
    }

    @Test("answers at once if many bytes are unacknowledged, or if a frame is missing")
    func atOnce() throws {
        #expect(try bench(size: ReceiveWindow.delayLimit.bytes / 2).right.frames.count == 1)
        #expect(try bench(losing: { $0 == 1 }).right.frames.count == 1)
    }
}
