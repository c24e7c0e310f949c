import Clustering
import Model
import Testing

@Suite("Records that a node's log has lost")
struct RepairTests {
    private let topic: TopicName

    init() throws {
        topic = try TopicName("orders")
    }

    /// Two members that both have three messages from the left one.
    private func bench(_ settings: ReplicationSettings = ReplicationSettings()) -> LaneBench {
        var bench = LaneBench(settings)
        bench.left.write { $0.introduce(name: "left", at: $1, into: &$2) }
        bench.right.write { $0.introduce(name: "right", at: $1, into: &$2) }
        bench.left.write { [topic] sequencer, wall, batch in
            _ = sequencer.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch)
            for number in 0..<3 {
                _ = sequencer.publish(
                    Draft(
                        topic: topic, event: "new-message", key: nil, publisher: "", source: "", messageID: nil,
                        timeToLive: nil, payload: Array("\(number)".utf8)), at: wall, into: &batch)
            }
        }
        bench.runUntilIdle()
        return bench
    }

    private func run(_ bench: LaneBench, _ positions: ClosedRange<UInt64>) -> AbsentRange {
        AbsentRange(
            origin: bench.left.ledger.origin, slot: Slot(of: topic), from: positions.lowerBound,
            to: positions.upperBound)
    }

    private func record(_ bench: LaneBench, _ position: UInt64) -> Record {
        let message = Message(
            topic: topic, generation: 1, offset: position, event: "new-message", key: nil, publisher: "", source: "",
            messageID: nil, expiry: nil, payload: Array("\(position)".utf8))
        return Record(
            origin: bench.left.ledger.origin, slot: Slot(of: topic), position: position,
            time: HybridTime(milliseconds: 1_000, counter: UInt16(position)), seen: 2, body: .message(message))
    }

    @Test("are requested from a peer and passed only to the log, and are given up if the peer lacks them too")
    func asked() throws {
        var bench = bench()
        let lost = run(bench, 2...3)
        let held = bench.right.ledger.vector
        bench.right.act { $0.repair([lost], in: &$1) }
        #expect(bench.right.resolved.isEmpty)
        bench.runUntilIdle()
        let (purpose, read) = try #require(bench.left.reads.last)
        #expect(purpose == .repair(bench.right.id, boot: bench.right.boot) && read.run == lost)
        let chunk = JournalChunk(items: [.record(record(bench, 2))], next: 9, isAtEnd: true, needsSnapshot: false)
        bench.left.act { $0.chunk(chunk, for: purpose, in: &$1) }
        bench.runUntilIdle()
        #expect(bench.right.recovered.map(\.position) == [2])
        #expect(bench.right.resolved.map(\.run) == [lost] && bench.right.resolved.map(\.outcome) == [.answered])
        #expect(bench.right.ledger.vector == held && bench.right.replication.repairRequestCount == 0)
    }

    @Test("are reported as unavailable while a peer is unreachable, and requested when the peer returns")
    func unavailable() {
        let settings = ReplicationSettings()
        var bench = bench(settings)
        let lost = run(bench, 1...3)
        let (peer, boot) = (bench.left.id, bench.left.boot)
        bench.right.act { replication, turn in
            replication.reachable(peer, false, in: &turn)
        }
        bench.right.act { $0.repair([lost], in: &$1) }
        bench.right.advance(to: .zero + (settings.repairReportDelay - .milliseconds(1)))
        #expect(bench.right.resolved.isEmpty)
        bench.right.advance(to: .zero + settings.repairReportDelay)
        #expect(
            bench.right.resolved.map(\.outcome) == [.unavailable] && bench.right.replication.repairRequestCount == 1)
        bench.right.act(at: .zero + settings.repairReportDelay) { replication, turn in
            replication.reachable(peer, true, in: &turn)
            replication.opened(peer, boot: boot, in: &turn)
        }
        bench.right.advance(to: .zero + settings.repairReportDelay + .milliseconds(200))
        #expect(bench.right.replication.counters.repairRequests == 1)
    }

    @Test("are given up at once on a node without peers")
    func alone() {
        var end = LaneEnd(node: 7)
        end.write { $0.introduce(name: "alone", at: $1, into: &$2) }
        let lost = AbsentRange(origin: end.ledger.origin, slot: .system, from: 1, to: 1)
        end.act { $0.repair([lost], in: &$1) }
        #expect(end.resolved.map(\.outcome) == [.answered])
    }

    @Test("are not checked for frames that have nothing to do with them")
    func otherFrames() throws {
        var bench = bench()
        let lost = run(bench, 2...3)
        bench.right.act { $0.repair([lost], in: &$1) }
        let before = bench.right.ledger.rosterReads
        for _ in 0..<10 {
            try bench.left.publishKilobytes(1)
            bench.runUntilIdle()
        }
        #expect(bench.right.ledger.rosterReads == before && bench.right.replication.repairRequestCount == 1)
    }

    @Test("are checked in steps, also on a node without peers")
    func manyRanges() {
        var end = LaneEnd(node: 7)
        let lost = (1...3_000 as ClosedRange<UInt64>).map {
            AbsentRange(origin: end.ledger.origin, slot: .system, from: $0, to: $0)
        }
        end.act { $0.repair(Array(lost[..<2_000]), in: &$1) }
        var counts = [end.resolved.count]
        end.act { $0.repair(Array(lost[2_000...]), in: &$1) }
        counts.append(end.resolved.count)
        let next = end.replication.nextDeadline(after: .zero)
        if next != .distantFuture { end.advance(to: next) }
        #expect(counts == [1_024, 2_048] && end.resolved.map(\.run) == lost)
        #expect(end.replication.nextDeadline(after: next) == .distantFuture)
    }
}
