import Clustering
import Journal
import Model
import Testing

@Suite("Missing messages of a peer's memory topics")
struct MemoryTopicTests {
    private let topic: TopicName

    init() throws {
        topic = try TopicName("cursors")
    }

    /// Two nodes with a memory topic that has no messages yet.
    private func bench(_ settings: ReplicationSettings) -> LaneBench {
        var bench = LaneBench(settings)
        bench.runUntilIdle()
        bench.left.write { [topic] sequencer, wall, batch in
            _ = sequencer.create(
                topic, kind: .stream, durability: .memory, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch)
        }
        bench.runUntilIdle()
        return bench
    }

    private func place(_ bench: LaneBench) -> MemoryPartition {
        MemoryPartition(topic: topic, partition: Partition(origin: bench.left.ledger.origin, generation: 1))
    }

    /// Sends a frame from the left node that contains only a high watermark.
    private func tell(_ offset: UInt64, _ bench: inout LaneBench) {
        let head = HighWatermark(topic: topic, partition: place(bench).partition, offset: offset)
        let frame = LaneFrame(sequence: 0, received: 0, durable: 0, credit: 1 << 20, items: [.highWatermarks([head])])
        bench.right.act { [left = bench.left] in
            $0.applyFrame(frame.encode(), from: left.id, boot: left.boot, in: &$1)
        }
    }

    @Test("are requested, and reported as lost if no answer arrives in time")
    func timeout() {
        let settings = ReplicationSettings()
        var bench = bench(settings)
        tell(3, &bench)
        #expect(bench.right.replication.counters.fetches == 1)
        #expect(bench.right.ledger.highWatermark(of: place(bench)) == 0)
        bench.right.advance(to: .zero + settings.fetchTimeout)
        #expect(bench.right.ledger.highWatermark(of: place(bench)) == 3)
        #expect(bench.right.replication.counters.fetchesGivenUp == 1)
    }

    @Test("are reported as lost at once if the node that published them is dead")
    func dead() {
        var bench = bench(ReplicationSettings())
        tell(3, &bench)
        bench.right.act { [id = bench.left.id] replication, turn in
            replication.reachable(id, false, in: &turn)
        }
        bench.right.advance(to: .zero + .milliseconds(200))
        #expect(bench.right.ledger.highWatermark(of: place(bench)) == 3)
    }

    @Test("cause only a limited number of bytes to be buffered behind them, however large the gap is")
    func earlyBound() {
        var settings = ReplicationSettings()
        settings.earlyBytes = 10_000
        var bench = bench(settings)
        tell(1_000_000, &bench)
        let place = place(bench)
        for offset in 2...200 as ClosedRange<UInt64> {
            let message = Message(
                topic: topic, generation: 1, offset: offset, event: "new-message", key: nil, publisher: "", source: "",
                messageID: nil, expiry: nil, payload: [UInt8](repeating: 48, count: 1_000))
            let record = Record(
                origin: place.partition.origin, slot: Slot(of: topic), position: 0,
                time: HybridTime(milliseconds: 1_000, counter: UInt16(offset)), seen: 0, body: .message(message))
            let frame = LaneFrame(sequence: 0, received: 0, durable: 0, credit: 1 << 20, items: [.record(record)])
            bench.right.act { [left = bench.left] in
                $0.applyFrame(frame.encode(), from: left.id, boot: left.boot, in: &$1)
            }
        }
        let kept = bench.right.replication.earlyBytes(of: bench.left.id)
        #expect(kept > 5_000 && kept <= settings.earlyBytes)
        #expect(bench.right.ledger.highWatermark(of: place) == 0)
        // When the gap is given up, the messages are reported as lost, and the early records are dropped.
        bench.right.advance(to: .zero + settings.fetchTimeout)
        #expect(bench.right.replication.earlyBytes(of: bench.left.id) == 0)
        #expect(bench.right.ledger.highWatermark(of: place) == 1_000_000)
    }

    @Test("are reported as lost at once if too many topics have gaps")
    func bound() {
        var settings = ReplicationSettings()
        settings.maximumMemoryGaps = 0
        var bench = bench(settings)
        tell(3, &bench)
        #expect(bench.right.replication.counters.fetches == 0)
        #expect(bench.right.ledger.highWatermark(of: place(bench)) == 3)
    }

    @Test("are checked in steps, and all reported as lost before the next periodic check")
    func manyGaps() throws {
        let settings = ReplicationSettings()
        var bench = bench(settings)
        let partition = place(bench).partition
        let marks = try (0..<settings.maximumMemoryGaps).map {
            HighWatermark(topic: try TopicName("t\($0)"), partition: partition, offset: 1)
        }
        for start in stride(from: 0, to: marks.count, by: 256) {
            let item = LaneItem.highWatermarks(Array(marks[start..<start + 256]))
            let frame = LaneFrame(sequence: 0, received: 0, durable: 0, credit: 1 << 20, items: [item])
            bench.left.frames.append(frame.encode())
        }
        bench.deliverRight()
        var now = MonotonicTime.zero + settings.fetchTimeout
        let end = now + settings.tickInterval
        for _ in 0..<100 where now < end {
            let before = bench.right.ledger.lookups
            bench.right.advance(to: now)
            #expect(bench.right.ledger.lookups - before <= 1_024)
            now = bench.right.replication.nextDeadline(after: now)
        }
        #expect(bench.right.replication.counters.fetchesGivenUp == UInt64(marks.count))
    }
}
