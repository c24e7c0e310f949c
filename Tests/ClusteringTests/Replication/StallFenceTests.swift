import Clustering
import Model
import Testing

@Suite("The fence of a node")
struct StallFenceTests {
    /// Runs both nodes during these seconds. Returns whether the left node is fenced after each tick.
    private func run(_ bench: inout LaneBench, _ seconds: Range<Int>, isCutOff: Bool = false) -> [Bool] {
        var fenced: [Bool] = []
        for tick in (seconds.lowerBound * 8)..<(seconds.upperBound * 8) {
            let now = MonotonicTime(nanoseconds: Int64(tick) * 125_000_000)
            bench.left.advance(to: now)
            bench.right.advance(to: now)
            if isCutOff { (bench.left.frames, bench.right.frames) = ([], []) }
            bench.runUntilIdle(at: now)
            fenced.append(bench.left.replication.renewLease(from: now, at: now) <= now)
        }
        return fenced
    }

    @Test("stays open after a short stall, and in a partition")
    func staysOpen() {
        var bench = LaneBench()
        _ = run(&bench, 0..<1)
        let fenced = run(&bench, 6..<30, isCutOff: true)
        #expect(!fenced.contains(true))
    }

    @Test("opens after a long stall once the peer has reported, or has stayed silent", arguments: [false, true])
    func opens(isCutOff: Bool) {
        var bench = LaneBench()
        _ = run(&bench, 0..<1)
        let fenced = run(&bench, 10..<(isCutOff ? 20 : 14), isCutOff: isCutOff)
        #expect(fenced.first == true)
        #expect(fenced.last == false)
    }

    /// The right node has a registry record of its previous run. It never sends it, because the bench reads no log.
    private func benchWithPeerAhead() -> LaneBench {
        var bench = LaneBench()
        bench.right.write { sequencer, wall, batch in sequencer.introduce(name: "right", at: wall, into: &batch) }
        bench.upgradeRight()
        _ = run(&bench, 0..<1)
        return bench
    }

    @Test("stays closed for as long as a connected peer is ahead")
    func peerAhead() {
        var bench = benchWithPeerAhead()
        let during = run(&bench, 10..<400)
        #expect(!during.contains(false))
        let after = run(&bench, 400..<415, isCutOff: true)
        #expect(after.last == false)
    }

    @Test("does not wait for a run that the peer reports, but that its log has forgotten")
    func forgottenRun() {
        var bench = benchWithPeerAhead()
        let during = run(&bench, 10..<15)
        #expect(during.last == true)
        var chunk = JournalChunk(next: 2)
        chunk.isAtEnd = true
        for second in 15..<20 {
            let reads = bench.right.reads
            bench.right.reads = []
            for (purpose, _) in reads {
                bench.right.act(at: .zero + .seconds(second)) { $0.chunk(chunk, for: purpose, in: &$1) }
            }
            _ = run(&bench, second..<(second + 1))
        }
        let after = run(&bench, 20..<21)
        #expect(after.last == false)
    }

    @Test("does not wait for changes that were made long after the stall")
    func movingTarget() {
        var bench = benchWithPeerAhead()
        let old = bench.right.ledger.vector.origins[0]
        _ = run(&bench, 10..<30)
        var third = LaneEnd(node: 3)
        third.write { sequencer, wall, batch in sequencer.introduce(name: "third", at: wall, into: &batch) }
        let (later, ledger) = (third.sequenced.map { $0.record }, bench.right.ledger)
        bench.right.act(at: .zero + .seconds(30)) { _, _ in _ = ledger.admit(later, isSyncDeferred: false) }
        let sequence = bench.right.ledger.sequencer.sequence
        bench.right.act(at: .zero + .seconds(30)) { $0.synced(through: sequence, in: &$1) }
        let during = run(&bench, 30..<35)
        #expect(during.last == true)
        _ = bench.left.ledger.skip(AbsentRange(origin: old, slot: .system, from: 1, to: 1))
        let after = run(&bench, 35..<36)
        #expect(after.last == false)
    }

    @Test("stays closed while the peer is heard, but takes the node for dead")
    func lostGossip() {
        var bench = LaneBench()
        let left = bench.left.id
        _ = run(&bench, 0..<1)
        bench.right.act { $0.reachable(left, false, in: &$1) }
        let during = run(&bench, 10..<400)
        #expect(!during.contains(false))
        bench.right.act { $0.reachable(left, true, in: &$1) }
        let after = run(&bench, 400..<405)
        #expect(after.last == false)
    }
}
