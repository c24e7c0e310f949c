import Clustering
import Model
import Testing

/// One direction of a network that carries frames one after another, at a fixed speed.
private struct SlowLink {
    let bytesPerSecond: Int
    private var frames: [(bytes: [UInt8], arrival: MonotonicTime)] = []
    private var busyTime = Duration.zero

    init(bytesPerSecond: Int) { self.bytesPerSecond = bytesPerSecond }

    /// Takes the sender's new frames, and delivers those that have arrived. Reports a transfer as the bus does. Call
    /// it every 5 ms.
    mutating func carry(from sender: inout LaneEnd, to receiver: inout LaneEnd, at now: MonotonicTime) {
        for frame in exchange(&sender.frames, with: []) {
            let start: MonotonicTime = max(now, frames.last?.arrival ?? now)
            frames.append((frame, start + .microseconds(frame.count * 1_000_000 / bytesPerSecond)))
        }
        let (id, boot) = (sender.id, sender.boot)
        while let frame = frames.first, frame.arrival <= now {
            frames.removeFirst()
            receiver.act(at: now) { $0.applyFrame(frame.bytes, from: id, boot: boot, in: &$1) }
        }
        if !frames.isEmpty { busyTime += .milliseconds(5) }
        guard busyTime >= .milliseconds(100) else { return }
        let time: Duration = exchange(&busyTime, with: .zero)
        receiver.act(at: now) { $0.transferred(from: id, for: time, in: &$1) }
    }
}

extension LaneEnd {
    fileprivate mutating func sendMessages(_ count: Int, ofBytes size: Int, to peer: NodeID, at now: MonotonicTime) {
        let envelope = Envelope(to: peer, loop: 0, from: 0, [UInt8](repeating: 48, count: size))
        for _ in 0..<count { act(at: now) { $0.route(envelope, in: &$1) } }
    }
}

@Suite("A lane on a slow network")
struct SlowNetworkTests {
    private func time(_ milliseconds: Int) -> MonotonicTime { .zero + .milliseconds(milliseconds) }

    private func bench(rightVersions: WireVersions = .spoken) -> LaneBench {
        var bench = LaneBench(rightVersions: rightVersions)
        bench.runUntilIdle()
        return bench
    }

    @Test(
        "carries a flood without resending, and stays connected",
        arguments: [
            (3_000_000, 900_000, true), (1_000_000, 30_000, true), (200_000, 30_000, true), (200_000, 900_000, true),
            (200_000, 900_000, false),
        ] as [(Int, Int, Bool)])
    func flood(bytesPerSecond: Int, size: Int, isMutual: Bool) throws {
        var bench = bench()
        let (left, right, seconds) = (bench.left.id, bench.right.id, 16_000_000 / bytesPerSecond + 5)
        var rightward = SlowLink(bytesPerSecond: bytesPerSecond)
        var leftward = rightward
        // Each side offers 5 MB in the time that the network needs for 4 MB.
        let stepsPerBurst: Int = 4_000_000 * 200 / bytesPerSecond
        for milliseconds in stride(from: 0, to: seconds * 1_000, by: 5) {
            let now = time(milliseconds)
            if milliseconds / 5 % stepsPerBurst == 0 {
                bench.left.sendMessages(5_000_000 / size, ofBytes: size, to: right, at: now)
                if isMutual { bench.right.sendMessages(5_000_000 / size, ofBytes: size, to: left, at: now) }
            }
            if milliseconds % 125 == 0 {
                bench.left.advance(to: now)
                bench.right.advance(to: now)
            }
            rightward.carry(from: &bench.left, to: &bench.right, at: now)
            leftward.carry(from: &bench.right, to: &bench.left, at: now)
        }
        let reconnects: Int = bench.left.cycles + bench.right.cycles
        #expect(reconnects == 0)
        let resent: UInt64 = bench.left.replication.counters.framesResent
        #expect(resent == 0)
        let percentUsed: Int = 100 * bench.right.peerMessages.count * size / (seconds * bytesPerSecond)
        #expect(percentUsed >= 40)
        let status = try #require(bench.left.replication.lag(of: right, at: time(seconds * 1_000)))
        let inFlight: Int = status.unreceivedBytes
        #expect(inFlight <= max(bytesPerSecond, 600_000) + size, "the window has shrunk")
    }

    @Test("opens its whole window to a distant peer", arguments: [100, 480, 600])
    func longRoundTrip(milliseconds: Int) throws {
        var bench = LaneBench()
        let right = bench.right.id
        bench.left.sendMessages(250, ofBytes: 64_000, to: right, at: .zero)
        var mostInFlight = 0
        for round in 1...8 {
            let now = time(round * milliseconds)
            bench.deliverRight(at: now)
            bench.deliverLeft(at: now)
            mostInFlight = max(
                mostInFlight, try #require(bench.left.replication.lag(of: right, at: now)).unreceivedBytes)
        }
        #expect(mostInFlight >= 4 << 20)
    }

    @Test("resends large frames once, however many probes report their loss", arguments: 0..<3)
    func loss(index: Int) {
        var bench = bench()
        bench.left.sendMessages(3, ofBytes: 100_000, to: bench.right.id, at: .zero)
        bench.deliverRight { $0 == index }
        bench.runUntilIdle()
        for milliseconds in [250, 500, 750] { bench.left.advance(to: time(milliseconds)) }
        let resentEarly: UInt64 = bench.left.replication.counters.framesResent
        #expect(resentEarly == 0)
        bench.runUntilIdle(at: time(750))
        let (delivered, resent) = (bench.right.peerMessages.count, Int(bench.left.replication.counters.framesResent))
        #expect(delivered == 3)
        #expect(resent == 3 - index)
    }

    @Test("repeats a lost probe, and resends without a probe to an old peer", arguments: [19, 20] as [UInt8])
    func lostProbe(version: UInt8) {
        var bench = bench(rightVersions: WireVersions(2...version))
        bench.left.sendMessages(1, ofBytes: 100_000, to: bench.right.id, at: .zero)
        bench.left.advance(to: time(250))
        bench.left.frames = []
        bench.left.advance(to: time(500))
        bench.runUntilIdle(at: time(500))
        let (delivered, malformed) = (bench.right.peerMessages.count, bench.right.replication.counters.framesMalformed)
        #expect(delivered == 1)
        #expect(malformed == 0)
    }

    @Test("still reconnects if large frames arrive but its own are lost")
    func oneDirection() {
        var bench = bench()
        let (left, right) = (bench.left.id, bench.right.id)
        bench.left.sendMessages(1, ofBytes: 10, to: right, at: .zero)
        for milliseconds in stride(from: 125, through: 7_000, by: 125) {
            let now = time(milliseconds)
            bench.right.sendMessages(1, ofBytes: 125_000, to: left, at: now)
            let hasSent: Bool = bench.right.frames.contains { $0.count > 125_000 }
            bench.right.advance(to: now)
            bench.deliverLeft(at: now)
            // The right node gets no acknowledgements, so its transfers end when its window is full.
            if hasSent { bench.left.act(at: now) { $0.transferred(from: right, for: .milliseconds(125), in: &$1) } }
            bench.left.advance(to: now)
            bench.left.frames = []
        }
        #expect(bench.left.cycles > 0)
    }
}
