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
        let (waits, result) = (bench.left.replication.needsBackpressure, bench.left.replication.networkRoom.bytes < 0)
        #expect(waits)
        #expect(result == isSaturated)
    }

    @Test("includes the records in flight")
    func inFlight() throws {
        var bench = try LaneBench.flooded()
        bench.runUntilIdle()
        var rooms: [Int] = []
        // The first slow delivery shrinks the window. The second record is sent at once, but exceeds that window.
        for second in [2, 4] {
            try bench.left.publishKilobytes(1, each: 900)
            rooms.append(bench.left.replication.networkRoom.bytes)
            bench.deliverRight(at: time(second))
            bench.deliverLeft(at: time(second))
        }
        rooms.append(bench.left.replication.networkRoom.bytes)
        #expect(rooms == [.max, -1, 512 << 10])
    }

    @Test("counts as a saturated network if only a few bytes were fast, or before a late frame is acknowledged")
    func earlySaturation() throws {
        var bench = try LaneBench.flooded()
        var rooms: [Int] = [bench.left.replication.networkRoom.bytes]
        bench.runUntilIdle()
        // The peer delays its last acknowledgement until it has synced.
        bench.right.sync()
        bench.runUntilIdle()
        try bench.left.publishKilobytes(1, each: 900)
        for milliseconds in [400, 600] {
            bench.left.advance(to: .zero + .milliseconds(milliseconds))
            rooms.append(bench.left.replication.networkRoom.bytes)
        }
        #expect(rooms == [-1, .max, -1])
    }

    @Test("leaves the room of the fastest majority, from a saturation until a minute after its backlog")
    func room() {
        var room = NetworkRoom()
        func update(_ rooms: Int..., hasBacklog: Bool, second: Int) -> Int {
            room.update(rooms: rooms, peersNeeded: 1, hasBacklog: hasBacklog, at: time(second))
            return room.bytes
        }
        #expect(update(500, -9, hasBacklog: true, second: 0) == .max, "only a minority is slow")
        #expect(update(-9, -9, hasBacklog: true, second: 1) < 0)
        #expect(update(500, -9, hasBacklog: true, second: 2) < 0)
        #expect(update(400, 500, hasBacklog: false, second: 3) == 500)
        #expect(update(.max, -9, hasBacklog: true, second: 4) == .max, "one lane is fast")
        #expect(update(hasBacklog: false, second: 5) == .max, "no majority is in reach")
        #expect(update(400, 500, hasBacklog: false, second: 61) == 500)
        #expect(update(400, 500, hasBacklog: false, second: 62) == .max)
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
