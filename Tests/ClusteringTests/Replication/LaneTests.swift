import Clustering
import Journal
import Model
import Testing

@Suite("A lane")
struct LaneTests {
    private let topic: TopicName

    init() throws {
        topic = try TopicName("news")
    }

    private func draft(_ size: Int = 10) -> Draft {
        Draft(
            topic: topic, event: "new-message", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: [UInt8](repeating: 49, count: size))
    }

    private func bench(_ settings: ReplicationSettings = ReplicationSettings()) -> LaneBench {
        var bench = LaneBench(settings)
        bench.runUntilIdle()
        bench.left.write { [topic] sequencer, wall, batch in
            _ = sequencer.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch)
        }
        bench.runUntilIdle()
        return bench
    }

    private func publish(_ count: Int, size: Int = 10, on end: inout LaneEnd) {
        for _ in 0..<count {
            end.write { [draft = draft(size)] sequencer, wall, batch in
                _ = sequencer.publish(draft, at: wall, into: &batch)
            }
        }
    }

    private func vectorsAreEqual(_ bench: LaneBench) -> Bool { bench.left.ledger.vector == bench.right.ledger.vector }

    @Test("sends the last value of a deleted row only to peers whose wire version supports it")
    func formerRows() throws {
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let end = Message(
            topic: topic, generation: 1, offset: 1, event: "delete", key: "a", publisher: "", source: "",
            messageID: nil,
            expiry: nil, payload: Message.null, row: RowVersion(revision: 2), formerPayload: Array("1".utf8))
        let record = Record(
            origin: origin, slot: Slot(of: topic), position: 1, time: .zero, seen: 0, body: .message(end))
        for (version, former) in [(4 as UInt8, nil as [UInt8]?), (5, Array("1".utf8))] {
            let frame = LaneFrame(
                version: version, sequence: 1, received: 0, durable: 0, credit: 0, items: [.record(record)])
            guard case .record(let read) = try LaneFrame.decode(frame.encode()).items.first else {
                Issue.record("a record comes out")
                return
            }
            #expect(read.message == end && read.message?.formerPayload == former)
        }
    }

    @Test("resends from the first lost frame on, and delivers nothing twice")
    func goBackN() {
        for lost in 0..<5 {
            var bench = bench()
            publish(5, on: &bench.left)
            #expect(bench.left.frames.count == 5)
            bench.deliverRight { $0 == lost }
            bench.runUntilIdle()
            #expect(bench.right.ledger.vector[bench.left.ledger.origin, Slot(of: topic)] == UInt64(lost))
            let later = MonotonicTime.zero + .milliseconds(300)
            bench.left.advance(to: later)
            bench.runUntilIdle(at: later)
            #expect(vectorsAreEqual(bench), "frame \(lost) was lost")
            #expect(bench.right.replication.counters.recordsReceived == 6)
        }
    }

    @Test("reports records as replicated only when both nodes have synced them, in either order")
    func replicated() {
        for isPeerFirst in [true, false] {
            var bench = bench()
            publish(3, on: &bench.left)
            bench.runUntilIdle()
            #expect(bench.left.replicatedThrough == 0)
            if isPeerFirst { bench.right.sync() } else { bench.left.sync() }
            bench.runUntilIdle()
            #expect(bench.left.replicatedThrough == 0)
            if isPeerFirst { bench.left.sync() } else { bench.right.sync() }
            bench.runUntilIdle()
            #expect(bench.left.replicatedThrough == bench.left.ledger.sequencer.sequence)
        }
    }

    @Test("does not count a frame with out-of-order records until they are resent and synced")
    func early() throws {
        var bench = bench()
        bench.right.sync()
        bench.runUntilIdle()
        let before = bench.left.ledger.sequencer.sequence
        bench.left.write { [draft = draft()] sequencer, wall, batch in
            for _ in 0..<3 { _ = sequencer.publish(draft, at: wall, into: &batch) }
        }
        // The first of the three records is lost.
        var frame = try LaneFrame.decode(try #require(bench.left.frames.first))
        let index = try #require(frame.items.firstIndex { if case .record = $0 { true } else { false } })
        frame.items.remove(at: index)
        bench.left.frames = [frame.encode()]
        bench.deliverRight()
        #expect(bench.right.replication.counters.recordsEarly == 2)
        // The left node receives the acknowledgements of the right one before it learns that a record is missing.
        bench.right.sync()
        bench.left.sync()
        let asked = bench.right.frames
        bench.right.frames = []
        bench.right.advance(to: .zero + .milliseconds(300))
        bench.deliverLeft(at: .zero + .milliseconds(300))
        #expect(bench.left.replicatedThrough <= before)
        bench.right.frames = asked
        bench.runUntilIdle(at: .zero + .milliseconds(600))
        #expect(vectorsAreEqual(bench) && bench.left.replicatedThrough <= before)
        bench.right.sync()
        bench.runUntilIdle(at: .zero + .milliseconds(600))
        #expect(bench.left.replicatedThrough == bench.left.ledger.sequencer.sequence)
    }

    @Test("keeps unacknowledged data within its send window")
    func window() throws {
        var settings = ReplicationSettings()
        settings.windowBytes = 100_000
        var bench = bench(settings)
        publish(40, size: 10_000, on: &bench.left)
        let lag = try #require(bench.left.replication.lag(of: bench.right.id, at: .zero))
        #expect(lag.unreceivedBytes <= settings.windowBytes + LaneFrame.targetBytes)
        #expect(lag.unreceivedBytes >= settings.windowBytes)
        bench.runUntilIdle()
        #expect(vectorsAreEqual(bench))
    }

    @Test("sends nothing to a node whose disk is stalled, and continues when the disk recovers")
    func credit() {
        var bench = bench()
        bench.right.replication.isAccepting = false
        bench.right.advance(to: .zero + .milliseconds(300))
        bench.runUntilIdle()
        publish(3, on: &bench.left)
        #expect(bench.left.frames.isEmpty)
        bench.right.replication.isAccepting = true
        bench.right.advance(to: .zero + .milliseconds(600))
        bench.runUntilIdle()
        #expect(vectorsAreEqual(bench))
    }

    @Test("keeps the connection to a node whose event loops are full, and continues after its next heartbeat")
    func fullMailboxes() {
        var bench = bench()
        bench.right.ledger.hasRoom = false
        for step in 1...20 {
            let now = MonotonicTime.zero + .milliseconds(300 * step)
            bench.right.advance(to: now)
            bench.left.advance(to: now)
            bench.runUntilIdle(at: now)
            if step == 1 { publish(3, on: &bench.left) }
        }
        #expect(!vectorsAreEqual(bench))
        #expect(bench.left.cycles == 0 && bench.right.cycles == 0)
        #expect(bench.left.outages.isEmpty && bench.right.outages.isEmpty)
        #expect(bench.left.replication.livingPeers.unwritable.isEmpty)
        bench.right.ledger.hasRoom = true
        bench.right.advance(to: .zero + .milliseconds(6_300))
        bench.runUntilIdle(at: .zero + .milliseconds(6_300))
        #expect(vectorsAreEqual(bench))
    }

    @Test("notices the stalled disk of a node whose event loops are also full")
    func fullMailboxesAndStalledDisk() {
        var bench = bench()
        bench.right.ledger.hasRoom = false
        bench.right.replication.isAccepting = false
        for step in 1...20 {
            let now = MonotonicTime.zero + .milliseconds(300 * step)
            bench.right.advance(to: now)
            bench.left.advance(to: now)
            bench.runUntilIdle(at: now)
        }
        #expect(bench.left.replication.livingPeers.unwritable == [bench.right.id])
    }

    @Test("grants no credit while too much data waits for the disk")
    func backlog() {
        var settings = ReplicationSettings()
        settings.unsyncedBytes = 20_000
        var bench = bench(settings)
        publish(10, size: 10_000, on: &bench.left)
        bench.runUntilIdle()
        #expect(!vectorsAreEqual(bench))
        for round in 1...20 {
            bench.right.sync()
            let now = MonotonicTime.zero + .milliseconds(300 * round)
            bench.right.advance(to: now)
            bench.runUntilIdle(at: now)
        }
        #expect(vectorsAreEqual(bench))
    }

    @Test("does not count a whole log read as replicated when only a part of it was sent")
    func partOfAChunk() throws {
        var settings = ReplicationSettings()
        settings.tailBytes = 1
        settings.windowBytes = LaneFrame.targetBytes
        var left = LaneEnd(node: 1, settings)
        left.write { [topic] sequencer, wall, batch in
            _ = sequencer.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch)
        }
        publish(30, size: 10_000, on: &left)
        left.sync()
        // The peer has no records, so they are read from the log.
        let peer = NodeID(rawValue: 2)
        let boot = Boot(high: 2, low: 2)
        left.act { $0.opened(peer, boot: boot, in: &$1) }
        func frame(_ sequence: UInt64, _ acknowledged: UInt64, _ items: [LaneItem]) -> [UInt8] {
            LaneFrame(sequence: sequence, received: acknowledged, durable: acknowledged, credit: 1 << 20, items: items)
                .encode()
        }
        left.act {
            $0.applyFrame(
                frame(1, 0, [.start(VersionVector(), epoch: Epoch(rawValue: 200))]), from: peer, boot: boot, in: &$1)
        }
        let (purpose, read) = try #require(left.reads.first)
        #expect(read.origin == left.ledger.origin)
        let records = log
        left.frames = []
        left.act { [chunk = chunk(of: left.ledger.origin)] in
            $0.chunk(chunk, for: purpose, in: &$1)
        }
        let sent = try left.frames.map { try LaneFrame.decode($0) }.filter { $0.sequence > 0 }
        let last = try #require(sent.last)
        left.act { $0.applyFrame(frame(2, last.sequence, []), from: peer, boot: boot, in: &$1) }
        #expect(left.replicatedThrough < records, "only \(sent.count) frames of the chunk were sent")
    }

    /// The number of records in the log of ``partOfAChunk()``.
    private let log: UInt64 = 31

    private func chunk(of origin: Origin) -> JournalChunk {
        var items: [JournalChunk.Item] = [
            .record(
                Record(
                    origin: origin, slot: .system, position: 1, time: HybridTime(milliseconds: 1), seen: 0,
                    body: .topic(
                        .created(
                            topic, generation: 1, kind: .stream, durability: .disk, owner: "", groups: [],
                            settings: TopicSettings()))))
        ]
        for offset in 1...30 as ClosedRange<UInt64> {
            items.append(
                .record(
                    Record(
                        origin: origin, slot: Slot(of: topic), position: offset,
                        time: HybridTime(milliseconds: 1 + offset), seen: 1,
                        body: .message(
                            Message(
                                topic: topic, generation: 1, offset: offset, event: "", key: nil, publisher: "",
                                source: "", messageID: nil,
                                expiry: nil, payload: [UInt8](repeating: 49, count: 10_000))))))
        }
        return JournalChunk(items: items, next: 32, isAtEnd: true, needsSnapshot: false)
    }

    @Test("requests a new connection if it receives the peer's frames but its own frames do not arrive")
    func deafPeer() {
        var bench = bench()
        bench.left.act { $0.reachable(NodeID(rawValue: 2), true, in: &$1) }
        // The left node receives all frames, and the right one receives none.
        for step in 1...80 {
            let now = MonotonicTime.zero + .milliseconds(Int64(step) * 125)
            bench.right.advance(to: now)
            bench.deliverLeft(at: now)
            bench.left.advance(to: now)
            bench.deliverRight(at: now) { _ in true }
        }
        #expect(bench.left.cycles >= 3)
        #expect(bench.left.replication.lag(of: bench.right.id, at: .zero + .seconds(10))?.isConnected == false)
        #expect(bench.left.outages == ["down"])
    }

    @Test("collects records in large frames while the peer receives nothing")
    func stalledLane() {
        var bench = bench()
        publish(ReplicationSettings().maximumStalledFrames, on: &bench.left)
        let (sent, later) = (bench.left.replication.counters.framesSent, MonotonicTime.zero + .seconds(1))
        for _ in 0..<100 {
            bench.left.act(at: later) { [ledger = bench.left.ledger] _, _ in
                _ = ledger.sequencer.publish(draft(), at: ledger.wall, into: &ledger.batch)
            }
        }
        #expect(bench.left.replication.counters.framesSent == sent)
        bench.runUntilIdle(at: later)
        #expect(vectorsAreEqual(bench) && bench.left.replication.counters.framesSent == sent + 1)
    }

    @Test("sends heartbeats even if it is never idle")
    func busyLane() throws {
        var bench = bench()
        var pulses = 0
        for step in 1...16 {
            let now = MonotonicTime.zero + .milliseconds(Int64(step) * 125)
            bench.left.act(at: now) { [ledger = bench.left.ledger] _, _ in
                _ = ledger.sequencer.publish(draft(), at: ledger.wall, into: &ledger.batch)
            }
            bench.left.advance(to: now)
            for frame in bench.left.frames {
                for case .pulse in try LaneFrame.decode(frame, versions: .spoken).items { pulses += 1 }
            }
            bench.runUntilIdle(at: now)
        }
        #expect(pulses == 8)
    }

    @Test("that is idle keeps its connection, and reports no outage")
    func idleLane() {
        var bench = bench()
        bench.left.act { $0.reachable(NodeID(rawValue: 2), true, in: &$1) }
        for step in 1...160 {
            let now = MonotonicTime.zero + .milliseconds(Int64(step) * 125)
            bench.left.advance(to: now)
            bench.right.advance(to: now)
            bench.runUntilIdle(at: now)
        }
        #expect(bench.left.cycles == 0 && bench.right.cycles == 0)
        #expect(bench.left.outages.isEmpty)
    }

    @Test("does not postpone its next tick because of other activity")
    func deadline() {
        var bench = bench()
        bench.left.advance(to: .zero + .seconds(1))
        let deadline = bench.left.replication.nextDeadline(after: .zero + .seconds(1))
        publish(3, on: &bench.left)
        #expect(bench.left.replication.nextDeadline(after: .zero + .seconds(2)) == deadline)
    }

    @Test("announces all pending filter changes in one item once the window has room")
    func interest() throws {
        var bench = bench()
        bench.right.replication.isAccepting = false
        bench.right.advance(to: .zero + .milliseconds(300))
        bench.runUntilIdle()
        for round in 0..<100 {
            let filter = try TopicFilter("room/\(round % 7)")
            bench.left.act {
                let change = InterestChange(
                    loop: 0, id: UInt64(round), added: round % 2 == 0 ? [filter] : [],
                    removed: round % 2 == 0 ? [] : [filter])
                $0.interested([change], in: &$1)
            }
        }
        #expect(bench.left.frames.isEmpty)
        bench.right.replication.isAccepting = true
        bench.right.advance(to: .zero + .milliseconds(600))
        bench.deliverLeft()
        let items = try bench.left.frames.flatMap { try LaneFrame.decode($0).items }
        let told = items.filter { if case .interest = $0 { true } else { false } }
        #expect(told.count == 1)
    }

    @Test("acknowledges a repeated or early frame without decoding its items", arguments: [1, 1_000] as [UInt64])
    func unexpectedFrame(sequence: UInt64) {
        var bench = LaneBench()
        bench.runUntilIdle()
        let header = LaneFrame(sequence: sequence, received: 0, durable: 0, credit: 1 << 20, items: [])
        let invalidItem: [UInt8] = [255]
        bench.left.frames = [header.encode(followedBy: invalidItem)]
        bench.deliverRight()
        #expect(bench.right.replication.counters.framesMalformed == 0)
        #expect(bench.right.replication.counters.framesOutOfOrder == 1)
        #expect(!bench.right.frames.isEmpty)
    }

    @Test("skips a malformed frame, and reports it")
    func malformed() {
        var bench = bench()
        let before = bench.right.replication.counters.framesMalformed
        let boot = bench.left.boot
        bench.right.act {
            $0.applyFrame([9, 9, 9], from: NodeID(rawValue: 1), boot: boot, in: &$1)
        }
        #expect(bench.right.replication.counters.framesMalformed == before + 1)
        publish(1, on: &bench.left)
        bench.runUntilIdle()
        #expect(vectorsAreEqual(bench))
    }

    @Test("to a peer with the previous wire version carries messages both ways in that version")
    func adjacentVersion() throws {
        var bench = LaneBench(rightVersions: WireVersions(2...2))
        bench.runUntilIdle()
        bench.left.write { [topic] sequencer, wall, batch in
            _ = sequencer.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch)
        }
        let old = WireVersions(2...2)
        #expect(try bench.left.frames.allSatisfy { try LaneFrame.decode($0, versions: old).version == 2 })
        bench.runUntilIdle()
        publish(3, on: &bench.left)
        bench.runUntilIdle()
        publish(3, on: &bench.right)
        bench.runUntilIdle()
        #expect(vectorsAreEqual(bench))
        #expect(bench.left.replication.lag(of: bench.right.id, at: .zero)?.version == 2)
        #expect(bench.left.replication.counters.framesMalformed + bench.right.replication.counters.framesMalformed == 0)
    }

    @Test("stops before a member removal that an old peer cannot read, reports that once, and resumes after an upgrade")
    func removalToOldPeer() {
        var bench = LaneBench(rightVersions: WireVersions(2...2))
        bench.runUntilIdle()
        func remove(_ bench: inout LaneBench) {
            bench.left.write { sequencer, wall, batch in
                sequencer.remove(
                    DepartureRecord(node: NodeID(rawValue: 7), name: "seven", user: ""), at: wall, into: &batch)
            }
        }
        remove(&bench)
        bench.runUntilIdle()
        bench.left.advance(to: .zero + .milliseconds(300))
        bench.runUntilIdle(at: .zero + .milliseconds(300))
        #expect(bench.right.ledger.registry.departed.isEmpty && !vectorsAreEqual(bench))
        #expect(bench.left.outdated.count == 1 && bench.left.outdated[0] == (bench.right.id, 2))
        #expect(bench.right.replication.counters.framesMalformed == 0)
        bench.upgradeRight()
        bench.runUntilIdle()
        #expect(bench.right.ledger.registry.departed.keys.sorted() == [NodeID(rawValue: 7)])
    }

    @Test("to a removed node is closed, and that node's copies do not count as replicas")
    func departed() {
        var bench = bench()
        bench.left.sync()
        bench.right.sync()
        bench.runUntilIdle()
        let before = bench.left.replicatedThrough
        bench.left.write { sequencer, wall, batch in
            sequencer.introduce(name: "one", at: wall, into: &batch)
            sequencer.remove(DepartureRecord(node: NodeID(rawValue: 2), name: "two", user: ""), at: wall, into: &batch)
        }
        // The registry now has one member, so one copy is enough. Before, two copies were needed.
        bench.left.advance(to: .zero + .milliseconds(300))
        #expect(bench.left.replicatedThrough == before)
        bench.left.sync()
        #expect(bench.left.replicatedThrough == bench.left.ledger.sequencer.sequence)
        bench.left.act { $0.depart([NodeID(rawValue: 2)], in: &$1) }
        #expect(bench.left.replication.lag(of: bench.right.id, at: .zero) == nil)
        publish(1, on: &bench.right)
        bench.deliverLeft()
        #expect(bench.left.ledger.vector[bench.right.ledger.origin, Slot(of: topic)] == 0)
    }
}

@Suite("An encoded lane frame")
struct LaneFrameTests {
    private func frame() throws -> LaneFrame {
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 2))
        let topic = try TopicName("news")
        var vector = VersionVector()
        vector.advance(origin, Slot(of: topic), to: 7)
        let place = MemoryPartition(topic: topic, partition: Partition(origin: origin, generation: 1))
        let there = PresenceKey(.member, in: topic, connection: "s1")
        let ann = PresenceEntry(user: "ann", since: WallTime(milliseconds: 5), state: [49])
        return LaneFrame(
            sequence: 3, received: 2, durable: 1, credit: 4_096,
            items: [
                .start(vector, epoch: Epoch(rawValue: 5)),
                .record(
                    Record(
                        origin: origin, slot: .system, position: 1, time: .zero, seen: 0,
                        body: .member(MemberRecord(node: origin.node, name: "one")))),
                .record(
                    Record(
                        origin: origin, slot: .system, position: 2, time: .zero, seen: 1,
                        body: .departure(DepartureRecord(node: origin.node, name: "one", user: "ann")))),
                .absent(AbsentRange(origin: origin, slot: .system, from: 2, to: 3)),
                .vector(vector), .pull(origin, after: vector.positions(of: origin)), .pulled(origin),
                .pulse(digest: .max, interest: 1, presence: 2),
                .interest(base: 1, version: 2, added: [TopicFilter(topic)], removed: [.everything]),
                .interestConfirmed(
                    version: 2,
                    highWatermarks: [
                        HighWatermark(topic: topic, partition: Partition(origin: origin, generation: 1), offset: 9)
                    ]),
                .subscribers([topic: 4]),
                .highWatermarks([HighWatermark(topic: topic, partition: place.partition, offset: 9)]),
                .fetch(place, after: 8), .lost(place, 3...5), .fetched(place),
                .presence(base: 3, [.set(there, ann), .remove(there)]),
                .presenceSet(version: 4, isFirst: true, isLast: false, [(there, ann)]),
            ])
    }

    @Test("can be decoded with every kind of item")
    func roundTrip() throws {
        let frame = try frame()
        let read = try LaneFrame.decode(frame.encode())
        #expect(read.items.count == frame.items.count)
        #expect(read.encode() == frame.encode())
    }

    @Test("with an unknown version is refused, and the error names both versions")
    func otherVersion() throws {
        var bytes = try frame().encode()
        bytes[0] = 1
        #expect(throws: FormatError.unknownVersion(found: 1, known: LaneFrame.formatVersion)) {
            try LaneFrame.decode(bytes)
        }
    }

    @Test("is refused if it contains an item that its version does not support")
    func tooNew() throws {
        var frame = try frame()
        frame.version = 2
        #expect(throws: FormatError.self) { try LaneFrame.decode(frame.encode()) }
        frame.items.removeAll { item in
            switch item {
            case .record(let record): record.isDeparture
            case .presence, .presenceSet: true
            default: false
            }
        }
        #expect(try LaneFrame.decode(frame.encode()).version == 2)
        #expect(throws: FormatError.unknownVersion(found: LaneFrame.formatVersion, known: 2)) {
            try LaneFrame.decode(self.frame().encode(), versions: WireVersions(2...2))
        }
    }

    @Test("is refused if it is truncated inside an item, and causes no crash if bytes are changed")
    func damage() throws {
        let bytes = try frame().encode()
        for seed in 1...2_000 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            var changed = Array(bytes.prefix(Int.random(in: 1...bytes.count, using: &random)))
            changed[Int.random(in: 0..<changed.count, using: &random)] ^= UInt8.random(in: 1...255, using: &random)
            // Decoding may succeed or fail, but it must not crash.
            do { _ = try LaneFrame.decode(changed) } catch {}
        }
        #expect(throws: FormatError.self) { try LaneFrame.decode(Array(bytes.dropLast())) }
    }
}
