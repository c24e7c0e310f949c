import Clustering
import Journal
import Model
import Testing

@Suite("The records of ended processes")
struct EndedRunTests {
    /// Two members that know each other. The right one has restarted.
    private func restarted() -> LaneBench {
        var bench = LaneBench()
        bench.left.write { sequencer, wall, batch in sequencer.introduce(name: "left", at: wall, into: &batch) }
        bench.right.write { sequencer, wall, batch in sequencer.introduce(name: "right", at: wall, into: &batch) }
        bench.runUntilIdle()
        bench.left.sync()
        bench.right.sync()
        bench.runUntilIdle()
        bench.upgradeRight()
        bench.runUntilIdle()
        return bench
    }

    private func pass(_ seconds: ClosedRange<Double>, on bench: inout LaneBench, isCut: Bool = false) {
        for time in stride(from: seconds.lowerBound, to: seconds.upperBound, by: 0.25) {
            let now = MonotonicTime.zero + .milliseconds(Int64(time * 1_000))
            bench.left.advance(to: now)
            bench.right.advance(to: now)
            if isCut { (bench.left.frames, bench.right.frames) = ([], []) } else { bench.runUntilIdle(at: now) }
        }
    }

    private func completeRun(of bench: LaneBench) -> Epoch? {
        bench.left.replication.livingPeers.ended.complete[bench.right.id]
    }

    @Test("are complete once all members have reported the same records for five seconds")
    func agreement() {
        var bench = restarted()
        pass(0.25...4, on: &bench)
        #expect(completeRun(of: bench) == nil)
        pass(4...8, on: &bench)
        #expect(completeRun(of: bench) == Epoch(rawValue: 200))
    }

    @Test("are not complete while a member is cut off")
    func cutOff() {
        var bench = restarted()
        pass(0.25...2, on: &bench)
        pass(2...12, on: &bench, isCut: true)
        #expect(completeRun(of: bench) == nil)
    }

    @Test("are not complete while a member has unsynced records")
    func unsynced() {
        var bench = restarted()
        bench.right.write { sequencer, wall, batch in sequencer.introduce(name: "right", at: wall, into: &batch) }
        bench.runUntilIdle()
        bench.left.sync()
        pass(0.25...12, on: &bench)
        #expect(completeRun(of: bench) == nil)
        bench.right.sync()
        pass(12...20, on: &bench)
        #expect(completeRun(of: bench) == Epoch(rawValue: 200))
    }
}
