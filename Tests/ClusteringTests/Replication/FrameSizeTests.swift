import Clustering
import Journal
import Model
import Testing

/// A node may have more to announce than fits into one frame on the bus.
@Suite("The frames between two nodes")
struct FrameSizeTests {
    /// Different topic names of the maximum length.
    private func names(_ count: Int, _ prefix: String) throws -> [TopicName] {
        try (0..<count).map { number in
            let start = "\(prefix)/\(number)/"
            let padding = [UInt8](repeating: UInt8(ascii: "x"), count: TopicName.maximumLength - start.utf8.count)
            return try TopicName(start + String(decoding: padding, as: UTF8.self))
        }
    }

    private func presences(_ topics: [TopicName], _ kind: PresenceScope.Kind) -> [PresenceChange] {
        topics.map {
            .set(
                PresenceKey(kind, in: $0, connection: String(repeating: "c", count: 64)),
                PresenceEntry(
                    user: String(repeating: "u", count: 255), since: WallTime(milliseconds: 1),
                    state: [UInt8](repeating: 49, count: 1_024)))
        }
    }

    private func createMemoryTopics(_ names: [TopicName], on end: inout LaneEnd) {
        end.write { sequencer, wall, batch in
            for name in names {
                _ = sequencer.create(
                    name, kind: .stream, durability: .memory, owner: "", groups: [], settings: TopicSettings(),
                    at: wall,
                    into: &batch)
                _ = sequencer.publish(draft(name), at: wall, into: &batch)
            }
        }
    }

    private func draft(_ topic: TopicName, bytes: Int = 1) -> Draft {
        Draft(
            topic: topic, event: "", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: [UInt8](repeating: 49, count: bytes))
    }

    /// Opens a new session, in which everything is announced again.
    private func reconnect(_ bench: inout LaneBench) {
        bench.left.boot = Boot(high: 1, low: bench.left.boot.low + 1)
        bench.right.boot = Boot(high: 2, low: bench.right.boot.low + 1)
        (bench.left.frames, bench.right.frames) = ([], [])
        let (leftBoot, rightBoot) = (bench.left.boot, bench.right.boot)
        let version = WireVersions.spoken.highest
        bench.left.act { [peer = bench.right.id] in
            $0.opened(peer, boot: rightBoot, version: version, in: &$1)
            $0.reachable(peer, true, in: &$1)
        }
        bench.right.act { [peer = bench.left.id] in
            $0.opened(peer, boot: leftBoot, version: version, in: &$1)
            $0.reachable(peer, true, in: &$1)
        }
    }

    @Test("stay within the bus limit and deliver everything, even with all limits reached and the longest names")
    func everyLimit() throws {
        let subscribed = try names(10_000, "subscribed")
        let (kept, there) = (try names(9_000, "kept"), try names(5_000, "there"))
        var bench = LaneBench()
        reconnect(&bench)
        createMemoryTopics(kept, on: &bench.left)
        bench.runUntilIdle()
        let wildcards = try subscribed.map { try TopicFilter($0.text.dropLast(2) + "/+") }
        let changes = [PresenceScope.Kind.member, .responder, .typing].flatMap { presences(there, $0) }
        bench.right.act {
            let wanted = kept.map { TopicFilter($0) }
            $0.interested([InterestChange(loop: 0, id: 7, added: wanted, removed: [])], in: &$1)
            $0.counted(subscribers: Dictionary(uniqueKeysWithValues: (subscribed + kept).map { ($0, 3) }))
            $0.announced(changes, in: &$1)
        }
        bench.left.act {
            $0.interested([InterestChange(loop: 0, id: 8, added: wildcards, removed: [])], in: &$1)
        }
        bench.right.advance(to: .zero + .milliseconds(300))
        bench.runUntilIdle()
        // Announce everything again, all at once.
        reconnect(&bench)
        bench.runUntilIdle()
        #expect(bench.left.refused.isEmpty && bench.right.refused.isEmpty)
        #expect(bench.right.confirmed == [7] && bench.left.confirmed == [8])
        #expect(bench.left.replication.presenceCounts.peers == changes.count)
        for topic in [subscribed.first, subscribed.last, kept.first, kept.last] {
            #expect(bench.left.replication.remoteSubscribers(of: try #require(topic)) == 3)
        }
        // New messages from the left node reach the right one, no matter which frame announced their topic filter.
        for topic in [kept[0], kept[5_000], kept[8_999]] {
            bench.left.write { sequencer, wall, batch in _ = sequencer.publish(draft(topic), at: wall, into: &batch) }
            bench.runUntilIdle()
            let partition = Partition(origin: bench.left.ledger.origin, generation: 1)
            #expect(bench.right.ledger.highWatermark(of: MemoryPartition(topic: topic, partition: partition)) == 2)
        }
    }

    @Test("carry a long list of filters a little at a time, and let records pass it")
    func manyFilters() throws {
        let filters: [TopicFilter] = try names(10_000, "wanted").map { TopicFilter($0) }
        let topic = try TopicName("news")
        var bench = LaneBench()
        bench.runUntilIdle()
        let addition = InterestChange(loop: 0, id: 1, added: filters, removed: [])
        let removal = InterestChange(loop: 0, id: 2, added: [], removed: filters)
        for change in [addition, removal] { bench.left.act { $0.interested([change], in: &$1) } }
        createMemoryTopics([topic], on: &bench.left)
        while !bench.left.frames.isEmpty {
            let bytes: Int = bench.left.frames.reduce(0) { $0 + $1.count }
            #expect(bytes < 400_000)
            bench.deliverRight()
            #expect(bench.left.ledger.vector == bench.right.ledger.vector)
            bench.deliverLeft()
        }
        #expect(bench.left.confirmed == [1, 2])
    }

    @Test("replace a long list of subscriber counts completely with a shorter one")
    func fewerSubscribers() throws {
        let topics = try names(10_000, "rooms")
        var bench = LaneBench()
        func count(_ topics: [TopicName], at milliseconds: Int) {
            bench.right.act { replication, _ in
                replication.counted(subscribers: Dictionary(uniqueKeysWithValues: topics.map { ($0, 1) }))
            }
            bench.right.advance(to: .zero + .milliseconds(milliseconds))
            bench.runUntilIdle()
        }
        bench.runUntilIdle()
        count(topics, at: 300)
        #expect(topics.allSatisfy { bench.left.replication.remoteSubscribers(of: $0) == 1 })
        count([topics[9_999]], at: 600)
        #expect(topics.count { bench.left.replication.remoteSubscribers(of: $0) == 1 } == 1)
    }

    @Test("split a version vector that is too large for one frame, and send the receiver's own journals first")
    func longVector() throws {
        var vector = VersionVector()
        for number in 1...10_000 as ClosedRange<UInt64> {
            let origin = Origin(node: NodeID(rawValue: number % 7 + 1), epoch: Epoch(rawValue: number))
            for slot in 0..<Slot.count { vector.advance(origin, Slot(index: UInt8(slot))!, to: 1 << 30 + number) }
        }
        var bench = LaneBench()
        bench.left.replication = Replication(
            settings: ReplicationSettings(), own: bench.left.ledger.origin, vector: vector, sequence: 0, members: 2)
        bench.left.frames = []
        bench.left.act { $0.opened(NodeID(rawValue: 2), boot: Boot(high: 2, low: 2), in: &$1) }
        var told = VersionVector()
        var newest: Origin?
        for frame in bench.left.frames {
            for item in try LaneFrame.decode(frame).items {
                switch item {
                case .start(let part, _):
                    newest = part.origins.last { $0.node == NodeID(rawValue: 2) }
                    told.merge(part)
                case .vector(let part): told.merge(part)
                default: break
                }
            }
        }
        #expect(bench.left.refused.isEmpty)
        #expect(newest == vector.origins.last { $0.node == NodeID(rawValue: 2) })
        // The rest of the vector follows later. The positions received so far must be exact.
        #expect(!told.origins.isEmpty && told.origins.allSatisfy { told.positions(of: $0) == vector.positions(of: $0) })
    }

    @Test("omit and report an item that is too large for any frame, and continue with the next one")
    func oversized() throws {
        let topic = try TopicName("news")
        var bench = LaneBench()
        bench.runUntilIdle()
        bench.left.write { sequencer, wall, batch in
            _ = sequencer.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch)
            for bytes in [1, 3 << 20, 1] { _ = sequencer.publish(draft(topic, bytes: bytes), at: wall, into: &batch) }
        }
        bench.runUntilIdle()
        #expect(bench.left.refused.count == 1 && bench.left.refused.allSatisfy { $0 > 3 << 20 })
        #expect(bench.left.ledger.vector == bench.right.ledger.vector)
    }

    @Test("carry the deletion of a row without the row's last value, if both together are too large")
    func oversizedDeletion() throws {
        let topic = try TopicName("rows")
        let megabyte = [UInt8](repeating: 0x31, count: 1 << 20)
        let deletion = Message(
            topic: topic, generation: 1, offset: 1, event: "delete", key: "a", publisher: "", source: "",
            messageID: nil, expiry: nil, payload: Message.null, row: RowVersion(revision: 2), formerPayload: megabyte,
            metadata: MessageMetadata(contentType: .json, headers: [MessageHeader(name: "a", value: megabyte)]))
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let record = Record(
            origin: origin, slot: Slot(of: topic), position: 1, time: .zero, seen: 0, body: .message(deletion))
        var body = FrameBody(version: 10, frameLimit: 2 << 20)
        body.append(LaneItem.record(record))
        #expect(body.refused.isEmpty && body.bytes.count >> 20 == 1)
    }

    @Test("bring both nodes to the same state, for any state and any lost frames", arguments: 1...12)
    func anyState(seed: Int) throws {
        var random = RandomSource(seed: UInt64(seed))
        var bench = LaneBench()
        reconnect(&bench)
        var wanted: [TopicName: UInt64] = [:]
        var there: Set<PresenceKey> = []
        var now = MonotonicTime.zero
        for round in 1...4 {
            let topics = try names(
                Int.random(in: 0...6_000, using: &random), "r\(Int.random(in: 0...2, using: &random))")
            let added = topics.filter { wanted[$0] == nil }
            let removed = wanted.keys.sorted().filter { _ in Bool.random(using: &random) }
            for topic in added { wanted[topic] = 1 }
            for topic in removed { wanted[topic] = nil }
            let change = InterestChange(
                loop: 0, id: UInt64(round), added: added.map { TopicFilter($0) },
                removed: removed.map { TopicFilter($0) })
            let presences = presences(Array(topics.prefix(1_000)), .member)
            there.formUnion(presences.map(\.key))
            bench.right.act(at: now) {
                $0.interested([change], in: &$1)
                $0.counted(subscribers: wanted)
                $0.announced(presences, in: &$1)
            }
            if Bool.random(using: &random) { reconnect(&bench) }
            for _ in 0..<8 {
                now = now + .milliseconds(300)
                bench.right.advance(to: now)
                bench.left.advance(to: now)
                let losses = (0..<64).map { _ in Int.random(in: 0..<4, using: &random) == 0 }
                bench.deliverRight(at: now) { losses[$0 % 64] }
                bench.deliverLeft(at: now)
            }
        }
        for _ in 0..<40 {
            now = now + .milliseconds(300)
            bench.right.advance(to: now)
            bench.left.advance(to: now)
            bench.runUntilIdle(at: now)
        }
        #expect(bench.left.refused.isEmpty && bench.right.refused.isEmpty, "seed \(seed)")
        #expect(bench.right.confirmed == [1, 2, 3, 4], "seed \(seed)")
        #expect(bench.left.replication.presenceCounts.peers == there.count, "seed \(seed)")
        let counted = wanted.keys.allSatisfy { bench.left.replication.remoteSubscribers(of: $0) == 1 }
        #expect(counted, "seed \(seed)")
    }
}
