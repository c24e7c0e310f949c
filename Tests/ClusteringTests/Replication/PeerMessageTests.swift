import Clustering
import Model
import Testing

@Suite("Peer messages on a lane")
struct PeerMessageTests {
    private func bench(
        _ settings: ReplicationSettings = ReplicationSettings(), rightVersions: WireVersions = .spoken
    ) -> LaneBench {
        var bench = LaneBench(settings, rightVersions: rightVersions)
        let (left, right) = (bench.left.id, bench.right.id)
        bench.left.act { $0.reachable(right, true, in: &$1) }
        bench.right.act { $0.reachable(left, true, in: &$1) }
        bench.runUntilIdle()
        return bench
    }

    private func envelope(_ text: String, to node: NodeID, returnPolicy: ReturnPolicy = .never) -> Envelope {
        Envelope(to: node, loop: 5, from: 1, returnPolicy: returnPolicy, Array(text.utf8))
    }

    private func responder(_ connection: String) throws -> PresenceChange {
        .set(
            PresenceKey(.responder, in: try TopicName("work"), connection: connection),
            PresenceEntry(user: "", since: WallTime(milliseconds: 1)))
    }

    @Test("reach a peer that grants no credit only if they skip the queue")
    func withoutCredit() {
        var bench = bench()
        let (right, now) = (bench.right.id, MonotonicTime.zero + .seconds(1))
        bench.right.replication.isAccepting = false
        bench.right.advance(to: now)
        bench.runUntilIdle(at: now)
        let urgent = Envelope(to: right, loop: 0, from: 0, skipsQueue: true, Array("urgent".utf8))
        for message in [envelope("queued", to: right), urgent] {
            bench.left.act(at: now) { $0.route(message, in: &$1) }
        }
        bench.runUntilIdle(at: now)
        #expect(bench.right.peerMessages == ["urgent"])
    }

    @Test("reach a peer that cannot write if they hand over a consumer and fit into a frame")
    func handoverWithoutCredit() {
        var bench = bench()
        let right = bench.right.id
        bench.right.replication.isAccepting = false
        var now = MonotonicTime.zero
        for round in 0..<12 {
            if round == 2 {
                // The peer grants no credit, but does not count as unwritable yet.
                let early = Envelope(to: right, loop: 0, from: 0, isHandover: true, Array("early".utf8))
                bench.left.act(at: now) { $0.route(early, in: &$1) }
            }
            now = now + .milliseconds(250)
            bench.right.advance(to: now)
            bench.left.advance(to: now)
            bench.runUntilIdle(at: now)
        }
        let inquiry = Envelope(to: right, loop: 0, from: 0, isHandover: true, Array("inquiry".utf8))
        let huge = Envelope(to: right, loop: 0, from: 0, isHandover: true, [UInt8](repeating: 0, count: 3 << 20))
        for message in [envelope("queued", to: right), inquiry, huge] {
            bench.left.act(at: now) { $0.route(message, in: &$1) }
        }
        bench.runUntilIdle(at: now)
        #expect(bench.right.peerMessages == ["early", "inquiry"])
        #expect(bench.left.lost.count == 1)
    }

    @Test("arrive once and in order, whichever frames are lost")
    func order() {
        var bench = bench()
        let right = bench.right.id
        for number in 0..<100 {
            bench.left.act { [self] in
                $0.route(envelope("\(number)", to: right), in: &$1)
            }
        }
        bench.deliverRight { $0 % 3 == 1 }
        for round in 1...10 {
            let now = MonotonicTime.zero + .milliseconds(300 * round)
            bench.left.advance(to: now)
            bench.right.advance(to: now)
            bench.runUntilIdle(at: now)
        }
        #expect(bench.right.peerMessages == (0..<100).map { "\($0)" } && bench.left.lost.isEmpty)
    }

    @Test("do not hold back a record until a flood of them has ended")
    func flood() throws {
        var settings = ReplicationSettings()
        settings.windowBytes = 2 * LaneFrame.targetBytes
        var bench = bench(settings)
        let message = envelope(String(repeating: "x", count: LaneFrame.targetBytes), to: bench.right.id)
        for _ in 0..<30 { bench.left.act { $0.route(message, in: &$1) } }
        let topic = try TopicName("vault")
        bench.left.write {
            _ = $0.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: .init(), at: $1, into: &$2)
        }
        for _ in 0..<4 {
            bench.deliverRight()
            bench.deliverLeft()
        }
        #expect(bench.right.ledger.registry.entries[topic] != nil && bench.right.peerMessages.count < 30)
    }

    @Test("can use a reserve, which a flood of other messages cannot fill")
    func reserve() {
        var settings = ReplicationSettings()
        settings.windowBytes = 2 * LaneFrame.targetBytes
        settings.peerMessageBytes = LaneFrame.targetBytes
        settings.reservedPeerMessageBytes = 4
        var bench = bench(settings)
        let right = bench.right.id
        let flood = envelope(String(repeating: "x", count: LaneFrame.targetBytes), to: right)
        for _ in 0..<10 { bench.left.act { $0.route(flood, in: &$1) } }
        #expect(!bench.left.lost.isEmpty)
        for (text, mayUseReserve) in [("a", false), ("stop", true), ("b", true)] {
            let message = Envelope(to: right, loop: 0, from: 0, mayUseReserve: mayUseReserve, Array(text.utf8))
            bench.left.act { $0.route(message, in: &$1) }
        }
        #expect(bench.left.lost.suffix(2).map { String(decoding: $0.bytes, as: UTF8.self) } == ["a", "b"])
        bench.runUntilIdle()
        #expect(bench.right.peerMessages.last == "stop")
    }

    @Test("can use half of the reserve to hand over a consumer, and then overtake the flood")
    func handoverReserve() {
        var settings = ReplicationSettings()
        settings.windowBytes = 2 * LaneFrame.targetBytes
        settings.peerMessageBytes = LaneFrame.targetBytes
        settings.reservedPeerMessageBytes = 8
        var bench = bench(settings)
        let right = bench.right.id
        let flood = envelope(String(repeating: "x", count: LaneFrame.targetBytes), to: right)
        for _ in 0..<10 { bench.left.act { $0.route(flood, in: &$1) } }
        let messages: [Envelope] = [
            Envelope(to: right, loop: 0, from: 0, isHandover: true, Array("move".utf8)),
            Envelope(to: right, loop: 0, from: 0, isHandover: true, Array("b".utf8)),
            Envelope(to: right, loop: 0, from: 0, mayUseReserve: true, Array("stop".utf8)),
        ]
        for message in messages { bench.left.act { $0.route(message, in: &$1) } }
        #expect(bench.left.lost.last?.bytes == Array("b".utf8))
        bench.runUntilIdle()
        let last: [String] = bench.right.peerMessages.suffix(3).map { String($0.prefix(4)) }
        #expect(last == ["move", "xxxx", "stop"])
    }

    @Test("are not held back for long by a flood of handovers")
    func handoverFlood() {
        var settings = ReplicationSettings()
        settings.windowBytes = 2 * LaneFrame.targetBytes
        var bench = bench(settings)
        let right = bench.right.id
        let large = [UInt8](repeating: 0x78, count: LaneFrame.targetBytes)
        let flood = Envelope(to: right, loop: 0, from: 0, isHandover: true, large)
        for _ in 0..<20 { bench.left.act { $0.route(flood, in: &$1) } }
        let request = envelope("request", to: right)
        bench.left.act { $0.route(request, in: &$1) }
        bench.runUntilIdle()
        let position: Int = bench.right.peerMessages.firstIndex(of: "request") ?? .max
        #expect(position <= 4)
        #expect(bench.right.peerMessages.count == 21)
    }

    @Test("are dropped if an earlier message of their series was returned")
    func series() {
        var settings = ReplicationSettings()
        settings.peerMessageBytes = 8
        var bench = bench(settings)
        let right = bench.right.id
        for (text, series) in [("first", 1), ("too large", 1), ("last", 1), ("ok", 2)] {
            bench.left.act {
                $0.route(Envelope(to: right, loop: 0, from: 0, series: series, Array(text.utf8)), in: &$1)
            }
        }
        bench.runUntilIdle()
        #expect(bench.left.lost.map { String(decoding: $0.bytes, as: UTF8.self) } == ["too large"])
        #expect(bench.right.peerMessages == ["first", "ok"])
    }

    @Test("are dropped if an earlier message of their series was dropped while the peer seemed dead")
    func seriesAfterDeath() {
        var settings = ReplicationSettings()
        settings.windowBytes = 2 * LaneFrame.targetBytes
        var bench = bench(settings)
        let right = bench.right.id
        func route(_ text: String, series: Int) {
            let envelope = Envelope(to: right, loop: 0, from: 0, series: series, Array(text.utf8))
            bench.left.act { $0.route(envelope, in: &$1) }
        }
        // The send window has no room for the last of these messages.
        for _ in 0..<10 { route(String(repeating: "x", count: LaneFrame.targetBytes), series: 1) }
        for isReachable in [false, true] { bench.left.act { $0.reachable(right, isReachable, in: &$1) } }
        route("last", series: 1)
        route("ok", series: 2)
        bench.runUntilIdle()
        #expect(bench.right.peerMessages.filter { $0.utf8.count < 10 } == ["ok"])
    }

    @Test("are returned if the peer is unknown, unreachable or too old, or if the buffer is full")
    func lost() {
        var settings = ReplicationSettings()
        settings.peerMessageBytes = 8
        var bench = bench(settings)
        let right = bench.right.id
        func route(_ text: String, to node: NodeID, on bench: inout LaneBench) {
            bench.left.act { [self] in
                $0.route(envelope(text, to: node), in: &$1)
            }
        }
        route("1", to: NodeID(rawValue: 9), on: &bench)
        route("123456789", to: right, on: &bench)
        bench.left.act { $0.reachable(right, false, in: &$1) }
        route("3", to: right, on: &bench)
        #expect(bench.left.lost.map { String(decoding: $0.bytes, as: UTF8.self) } == ["1", "123456789", "3"])
        var old = self.bench(rightVersions: WireVersions(3...3))
        route("4", to: right, on: &old)
        #expect(old.left.lost.count == 1)
    }

    @Test("rely on responder announcements, which are confirmed once every peer has them")
    func confirmation() throws {
        var bench = bench()
        let changes = [try responder("a")]
        bench.left.act {
            $0.announced(changes, in: &$1)
        }
        bench.left.act {
            $0.confirmAnnouncements(loop: 0, id: 7, in: &$1)
        }
        #expect(bench.left.confirmed.isEmpty)
        bench.runUntilIdle()
        #expect(bench.left.confirmed == [7] && bench.right.shifts.map(\.key.connection) == ["a"])
        // Id 8 is confirmed at once, because nothing new was announced. Id 9 is confirmed when the only peer becomes
        // unreachable.
        bench.left.act {
            $0.confirmAnnouncements(loop: 0, id: 8, in: &$1)
        }
        let right = bench.right.id
        let more = [try responder("b")]
        bench.left.act {
            $0.announced(more, in: &$1)
        }
        bench.left.act {
            $0.confirmAnnouncements(loop: 0, id: 9, in: &$1)
        }
        bench.left.act { $0.reachable(right, false, in: &$1) }
        #expect(bench.left.confirmed == [7, 8, 9])
    }

    @Test("rely on responder announcements, which wait for a living but unconnected peer until an outage is reported")
    func confirmationWithoutLane() throws {
        var node = LaneEnd(node: 1)
        let changes = [try responder("a")]
        node.act {
            $0.reachable(NodeID(rawValue: 2), true, in: &$1)
            $0.announced(changes, in: &$1)
            $0.confirmAnnouncements(loop: 0, id: 7, in: &$1)
        }
        node.advance(to: .zero)
        #expect(node.confirmed.isEmpty)
        node.advance(to: .zero + ReplicationSettings().outageInterval)
        #expect(node.confirmed == [7])
    }

    @Test("have no responder announcements for an older peer, which still receives all other presence changes")
    func earlierVersion() throws {
        var bench = bench(rightVersions: WireVersions(3...3))
        let room = try TopicName("room")
        func member(_ connection: String) -> PresenceChange {
            .set(
                PresenceKey(.member, in: room, connection: connection),
                PresenceEntry(user: "", since: WallTime(milliseconds: 1)))
        }
        for changes in [[member("a")], [try responder("x")], [member("b"), try responder("y")], [member("c")]] {
            bench.left.act {
                $0.announced(changes, in: &$1)
            }
            bench.runUntilIdle()
        }
        #expect(bench.right.replication.counters.framesMalformed == 0)
        #expect(bench.right.replication.members(of: room).map(\.connection).sorted() == ["a", "b", "c"])
        #expect(bench.right.shifts.map(\.key.connection) == ["a", "b", "c"])
    }

    /// Advances both nodes in steps of 125 ms. `losingRight` drops the frames to the right node, `losingLeft` those to
    /// the left one.
    private func pass(
        _ bench: inout LaneBench, from start: Duration, to end: Duration, losingRight: Bool = false,
        losingLeft: Bool = false
    ) {
        for time in stride(from: start.milliseconds, through: end.milliseconds, by: 125) {
            let now = MonotonicTime.zero + .milliseconds(time)
            bench.left.advance(to: now)
            bench.right.advance(to: now)
            if losingRight { bench.left.frames = [] }
            if losingLeft { bench.right.frames = [] }
            bench.runUntilIdle(at: now)
        }
    }

    @Test("that outlast an outage wait for a dead peer up to a limit, and do not fail once it is given up")
    func keptDuringOutage() {
        var settings = ReplicationSettings()
        settings.outagePeerMessageBytes = 2
        var bench = bench(settings)
        let right = bench.right.id
        func route(_ text: String, at time: Duration) {
            let message = Envelope(to: right, loop: 0, from: 0, outlastsOutage: true, Array(text.utf8))
            bench.left.act(at: .zero + time) { $0.route(message, in: &$1) }
        }
        bench.left.act { $0.reachable(right, false, in: &$1) }
        for text in ["a", "too long"] { route(text, at: .zero) }
        #expect(bench.left.lost.count == 1)
        pass(&bench, from: .milliseconds(125), to: .seconds(9), losingRight: true, losingLeft: true)
        for text in ["b", "c"] { route(text, at: .seconds(9)) }
        #expect(bench.left.lost.count == 1)
        bench.left.act(at: .zero + .seconds(9)) { $0.reachable(right, true, in: &$1) }
        pass(&bench, from: .milliseconds(9_125), to: .seconds(11))
        #expect(bench.right.peerMessages == ["a", "b"])
    }

    @Test("may be expected from a restarted peer before its epoch is known")
    func restartedPeer() {
        var bench = bench()
        let right = bench.right.id
        bench.upgradeRight()
        #expect(bench.left.replication.livingPeers.runs.isEmpty)
        #expect(bench.left.replication.livingPeers.stillHeard == [right])
        bench.runUntilIdle()
        #expect(bench.left.replication.livingPeers.runs.count == 1)
        #expect(bench.left.replication.livingPeers.stillHeard.isEmpty)
    }

    @Test("may be expected from a dead peer for as long as its frames arrive")
    func deadButHeard() {
        var bench = bench()
        let (left, right) = (bench.left.id, bench.right.id)
        bench.left.act { $0.reachable(right, false, in: &$1) }
        bench.right.act { $0.reachable(left, false, in: &$1) }
        pass(&bench, from: .milliseconds(125), to: .seconds(5))
        #expect(bench.left.replication.livingPeers.stillHeard == [right])
        pass(&bench, from: .milliseconds(5_125), to: .seconds(12), losingRight: true, losingLeft: true)
        #expect(bench.left.replication.livingPeers.stillHeard == [right], "a stalled peer needs time to fence itself")
        pass(&bench, from: .milliseconds(12_125), to: .seconds(14), losingRight: true, losingLeft: true)
        #expect(bench.left.replication.livingPeers.stillHeard.isEmpty)
    }

    @Test(
        "to a silent peer are returned if their sender asked for that, and otherwise arrive later",
        arguments: [true, false])
    func removeReturnable(isHeard: Bool) {
        var bench = bench()
        let right = bench.right.id
        func route(_ text: String, _ returnPolicy: ReturnPolicy, at time: Duration) {
            bench.left.act(at: .zero + time) { [self] in
                $0.route(envelope(text, to: right, returnPolicy: returnPolicy), in: &$1)
            }
        }
        func lost() -> [String] { bench.left.lost.map { String(decoding: $0.bytes, as: UTF8.self) } }
        // The right node receives nothing more from the left one. It makes no difference whether the left node still
        // receives frames.
        for (text, returnPolicy) in [("a", .never), ("b", .unsent), ("c", .unconfirmed)] as [(String, ReturnPolicy)] {
            route(text, returnPolicy, at: .milliseconds(10))
        }
        bench.left.frames = []
        pass(&bench, from: .milliseconds(125), to: .milliseconds(1_750), losingRight: true, losingLeft: !isHeard)
        #expect(lost().isEmpty && bench.left.replication.livingPeers.unreachable.isEmpty)
        pass(&bench, from: .milliseconds(1_875), to: .seconds(3), losingRight: true, losingLeft: !isHeard)
        #expect(lost() == ["c"] && bench.left.replication.livingPeers.unreachable == [right])
        for (text, returnPolicy) in [("d", .never), ("e", .unsent), ("f", .unconfirmed)] as [(String, ReturnPolicy)] {
            route(text, returnPolicy, at: .seconds(3))
        }
        bench.left.frames = []
        #expect(lost() == ["c", "e", "f"])
        pass(&bench, from: .milliseconds(3_125), to: .seconds(5))
        #expect(bench.right.peerMessages == ["a", "b", "d"])
        #expect(lost() == ["c", "e", "f"] && bench.left.replication.livingPeers.unreachable.isEmpty)
        // The window no longer counts the bytes of the removed peer messages.
        #expect(bench.left.replication.lag(of: right, at: .zero + .seconds(5))?.unreceivedBytes == 0)
    }

    @Test("that are unconfirmed are returned before the presence entries of their peer are removed")
    func death() throws {
        var bench = bench()
        let right = bench.right.id
        let changes = [try responder("a")]
        bench.right.act {
            $0.announced(changes, in: &$1)
        }
        bench.runUntilIdle()
        bench.left.act { [self] in
            $0.route(envelope("work", to: right, returnPolicy: .unconfirmed), in: &$1)
        }
        bench.left.act { replication, turn in
            replication.reachable(right, false, in: &turn)
            let order = turn.effects.compactMap { effect in
                switch effect {
                case .peerMessageReturned: "lost"
                case .presence: "gone"
                default: nil
                }
            }
            #expect(order == ["lost", "gone"])
        }
    }
}
