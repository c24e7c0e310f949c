import Clustering
import Model
import Testing

@Suite("A node that is short of memory")
struct MemoryReportTests {
    private var now = MonotonicTime.zero

    /// Lets both nodes run for some seconds.
    private mutating func run(_ bench: inout LaneBench, seconds: Int, losingFramesOfRight isLost: Bool = false) {
        for _ in 0..<8 * seconds {
            now = now + .milliseconds(125)
            bench.left.advance(to: now)
            bench.right.advance(to: now)
            bench.deliverRight(at: now)
            if isLost { bench.right.frames = [] } else { bench.runUntilIdle(at: now) }
        }
    }

    @Test("limits its peers until it has recovered or falls silent", arguments: [false, true])
    mutating func reports(fallsSilent: Bool) {
        var bench = LaneBench()
        run(&bench, seconds: 1)
        #expect(bench.left.shortages.isEmpty)
        bench.right.ledger.isShortOfMemory = true
        run(&bench, seconds: 20)
        #expect(bench.left.shortages == [[bench.right.id]])
        bench.right.ledger.isShortOfMemory = fallsSilent
        run(&bench, seconds: 6, losingFramesOfRight: fallsSilent)
        #expect(bench.left.shortages == [[bench.right.id], []])
        #expect(bench.right.shortages.isEmpty)
    }

    @Test("lets a peer send less at once", arguments: [(false, 4 << 20), (true, 512 << 10)] as [(Bool, UInt64)])
    mutating func credit(isShort: Bool, expected: UInt64) throws {
        var bench = LaneBench()
        bench.right.ledger.isShortOfMemory = isShort
        run(&bench, seconds: 1)
        bench.right.advance(to: now + .milliseconds(500))
        #expect(try LaneFrame.decode(try #require(bench.right.frames.last)).credit == expected)
    }

    @Test("stops limiting its last peer after it is removed from the cluster")
    mutating func removed() throws {
        var bench = LaneBench()
        bench.right.ledger.isShortOfMemory = true
        run(&bench, seconds: 1)
        let peer = bench.right.id
        bench.left.act(at: now) { $0.depart([peer], in: &$1) }
        let deadline = bench.left.replication.nextDeadline(after: now)
        try #require(deadline <= now + .seconds(5))
        bench.left.advance(to: deadline)
        #expect(bench.left.shortages == [[peer], []])
        #expect(bench.left.replication.nextDeadline(after: deadline) == .distantFuture)
    }

    @Test("causes one long shortage if it hovers around its limit")
    mutating func hovers() {
        var bench = LaneBench()
        for _ in 0..<10 {
            bench.right.ledger.isShortOfMemory.toggle()
            run(&bench, seconds: 2)
        }
        #expect(bench.left.shortages == [[bench.right.id]])
    }

    @Test("reports each change of the severity, if the peer can read it", arguments: [17, 18] as [UInt8])
    mutating func severity(version: UInt8) {
        var bench = LaneBench(rightVersions: WireVersions(2...version))
        bench.left.ledger.isShortOfMemory = true
        let series: [ShortageSeverity] = [.low, .medium, .extreme, .high, .low]
        for severity in series {
            bench.left.ledger.shortageSeverity = severity
            run(&bench, seconds: 1)
        }
        #expect(bench.right.severities == (version == 18 ? series : [.low]))
        #expect(bench.right.replication.counters.framesMalformed == 0)
    }

    @Test("does not tell a peer that is too old to read the report")
    mutating func oldPeer() {
        var bench = LaneBench(rightVersions: WireVersions(2...16))
        bench.left.ledger.isShortOfMemory = true
        run(&bench, seconds: 1)
        #expect(bench.right.shortages.isEmpty)
        #expect(bench.right.replication.counters.framesMalformed == 0)
    }
}
