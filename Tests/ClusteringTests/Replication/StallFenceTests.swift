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
