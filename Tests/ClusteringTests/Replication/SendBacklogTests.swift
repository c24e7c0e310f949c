import Clustering
import Model
import Testing

@Suite("The backlog of records for a peer")
struct SendBacklogTests {
    private func time(_ seconds: Int) -> MonotonicTime { MonotonicTime.zero + .seconds(seconds) }

    @Test("slips for ten seconds and is then behind, as long as it makes progress")
    func states() {
        var backlog = SendBacklog()
        var states: [SendBacklog.State] = []
        let steps: [(Int, Bool, UInt64)] = [
            (0, false, 1), (1, true, 2), (2, true, 2), (6, true, 2), (7, true, 3), (11, true, 4),
        ]
        for (second, isLong, position) in steps {
            backlog.update(isLong: isLong, position: position, isConnected: true, at: time(second))
            states.append(backlog.state)
        }
        #expect(states == [.keepingUp, .slipping, .behind, .stuck, .slipping, .behind])
        backlog.update(isLong: false, position: 5, isConnected: false, at: time(12))
        #expect(backlog.state == .stuck)
    }

    @Test("slows publishers for a majority that can catch up, but not for a minority or during a partition")
    func majority() {
        func waits(_ states: SendBacklog.State...) -> Bool {
            SendBacklog.needsBackpressure(states, peersNeeded: states.count / 2)
        }
        #expect(waits(.keepingUp, .slipping))
        #expect(waits(.behind, .stuck))
        #expect(waits(.keepingUp, .behind, .behind, .stuck))
        #expect(!waits(.keepingUp, .behind))
        #expect(!waits(.stuck, .stuck))
        #expect(!waits(.behind, .stuck, .stuck, .stuck))
    }

    @Test("slows publishers until the records are sent")
    func catchingUp() throws {
        var bench = try LaneBench.flooded()
        let before = bench.left.replication.needsBackpressure
        bench.runUntilIdle()
        let after = bench.left.replication.needsBackpressure
        #expect(before && !after)
    }

    @Test("counts as a saturated network only if the peer receives slowly", arguments: [(10, false), (900, true)])
    func saturation(milliseconds: Int, isSaturated: Bool) throws {
        var bench = try LaneBench.flooded()
        let now = MonotonicTime.zero + .milliseconds(milliseconds)
        bench.deliverRight(at: now) { $0 >= 4 }
        bench.deliverLeft(at: now)
        let (waits, result) = (bench.left.replication.needsBackpressure, bench.left.replication.isNetworkSaturated)
        #expect(waits)
        #expect(result == isSaturated)
    }

    @Test("stops slowing publishers when the peer falls silent")
    func silence() throws {
        var bench = try LaneBench.flooded()
        var waits: [Bool] = []
        for second in [1, 3] {
            bench.left.advance(to: time(second))
            waits.append(bench.left.replication.needsBackpressure)
        }
        #expect(waits == [true, false])
    }
}
