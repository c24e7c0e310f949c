import Clustering
import Journal
import Model
import Testing

@Suite("A large presence set")
struct LargePresenceTests {
    private static let size = 5 * PresenceAnnouncements.removalsPerRound
    private let peer = NodeID(rawValue: 1)
    private let keys: [PresenceKey]

    init() throws {
        keys = try (0..<Self.size).map { (number: Int) in
            PresenceKey(.member, in: try TopicName("rooms/\(number / 2)"), connection: "\(number)")
        }
    }

    private func join(_ key: PresenceKey, as user: String = "ann") -> PresenceChange {
        .set(key, PresenceEntry(user: user, since: WallTime(milliseconds: 7)))
    }

    private func wholeSet(_ changes: [PresenceChange]) -> [LaneItem] {
        var sender = PresenceAnnouncements(node: peer)
        _ = sender.announce(changes) { _ in nil }
        return Array(sender.wholeSet(in: WireVersions.spoken.highest))
    }

    private func merge(_ item: LaneItem, into receiver: inout PresenceAnnouncements) -> [PresenceShift] {
        guard case .presenceSet(let version, let isFirst, let isLast, let entries) = item else { return [] }
        return receiver.merge(entries, version: version, isFirst: isFirst, isLast: isLast, from: peer) { _ in nil }
    }

    /// Two nodes that consider each other alive. The left one has a client for each key.
    private func bench(_ settings: ReplicationSettings = ReplicationSettings(), user: String = "ann") -> LaneBench {
        var bench = LaneBench(settings)
        let (left, right) = (bench.left.id, bench.right.id)
        bench.left.act { $0.reachable(right, true, in: &$1) }
        bench.right.act { $0.reachable(left, true, in: &$1) }
        bench.runUntilIdle()
        let changes: [PresenceChange] = keys.map { join($0, as: user) }
        bench.left.act { $0.announced(changes, in: &$1) }
        return bench
    }

    private func writeRecord(on end: inout LaneEnd) throws {
        let news = try TopicName("news")
        end.write {
            _ = $0.create(
                news, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: $1,
                into: &$2)
        }
    }

    @Test("is applied part by part")
    func arrival() {
        var receiver = PresenceAnnouncements(node: NodeID(rawValue: 2))
        let counts: [Int] = wholeSet(keys.map { join($0) }).map { merge($0, into: &receiver).count }
        #expect(counts.reduce(0, +) == Self.size)
        #expect(counts.allSatisfy { $0 < Self.size / 4 })
    }

    @Test("is removed in rounds when its node dies or leaves the cluster", arguments: [false, true])
    func removal(leaves: Bool) {
        var bench = bench()
        bench.runUntilIdle()
        bench.right.shifts = []
        let peer = peer
        bench.right.act { if leaves { $0.depart([peer], in: &$1) } else { $0.reachable(peer, false, in: &$1) } }
        var now = MonotonicTime.zero
        for round in 1...5 {
            #expect(bench.right.shifts.count == round * PresenceAnnouncements.removalsPerRound)
            guard round < 5 else { break }
            now = now + ReplicationSettings().presenceRemovalInterval
            #expect(bench.right.replication.nextDeadline(after: now) <= now)
            bench.right.advance(to: now)
        }
        #expect(Set(bench.right.shifts.map(\.key)) == Set(keys))
        #expect(bench.right.replication.presenceCounts.peers == 0)
    }

    @Test("is also removed in rounds if it has only one topic")
    func oneTopic() throws {
        let room = try TopicName("room")
        var receiver = PresenceAnnouncements(node: NodeID(rawValue: 2))
        let joins: [PresenceChange] = keys.map { join(PresenceKey(.member, in: room, connection: $0.connection)) }
        for item in wholeSet(joins) { _ = merge(item, into: &receiver) }
        var counts: [Int] = [receiver.drop(peer).count]
        while receiver.hasStale { counts.append(receiver.removeStale().count) }
        #expect(counts == Array(repeating: PresenceAnnouncements.removalsPerRound, count: 5))
    }

    @Test(
        "loses its responders and group members at once",
        arguments: [PresenceScope.Kind.responder, .groupMember, .sharingConsumer])
    func receivers(kind: PresenceScope.Kind) throws {
        let worker = PresenceKey(kind, in: try TopicName("jobs"), connection: "worker")
        var receiver = PresenceAnnouncements(node: NodeID(rawValue: 2))
        for item in wholeSet(([worker] + keys).map { join($0) }) { _ = merge(item, into: &receiver) }
        let removed: [PresenceKey] = receiver.drop(peer).map(\.key)
        #expect(removed.contains(worker) && receiver.hasStale)
    }

    @Test("loses very many responders in rounds too, before any member")
    func manyReceivers() throws {
        let limit: Int = PresenceAnnouncements.receiversPerRound
        let responders: [PresenceKey] = try (0..<2 * limit).map { (number: Int) in
            PresenceKey(.responder, in: try TopicName("jobs/\(number)"), connection: "worker")
        }
        var receiver = PresenceAnnouncements(node: NodeID(rawValue: 2))
        for item in wholeSet((responders + keys).map { join($0) }) { _ = merge(item, into: &receiver) }
        let first: [PresenceKey] = receiver.drop(peer).map(\.key)
        let second: [PresenceKey] = receiver.removeStale().map(\.key)
        #expect(first.count == limit)
        #expect(Set(first + second) == Set(responders))
        var memberCount = 0
        while receiver.hasStale { memberCount += receiver.removeStale().count }
        #expect(memberCount == Self.size)
    }

    @Test("is not searched for responders in one step")
    func searchInRounds() throws {
        let worker = PresenceKey(.responder, in: try TopicName("jobs"), connection: "worker")
        let members: [PresenceKey] = try (0..<70_000).map { (number: Int) in
            PresenceKey(.member, in: try TopicName("rooms/\(number)"), connection: "member")
        }
        var receiver = PresenceAnnouncements(node: NodeID(rawValue: 2))
        for item in wholeSet(([worker] + members).map { join($0) }) { _ = merge(item, into: &receiver) }
        let first: [PresenceKey] = receiver.drop(peer).map(\.key)
        let second: [PresenceKey] = receiver.removeStale().map(\.key)
        #expect(!first.contains(worker))
        #expect(second.contains(worker))
    }

    @Test("is not sent again while it is still on its way")
    func slowPeer() {
        var bench = bench()
        for round in 1...8 {
            let now = MonotonicTime.zero + .milliseconds(300 * round)
            bench.right.advance(to: now)
            bench.deliverLeft(at: now)
        }
        var lists = 0
        for bytes in bench.left.frames {
            guard let frame = try? LaneFrame.decode(bytes, versions: .spoken, expecting: nil) else { continue }
            for case .presenceSet(_, true, _, _) in frame.items { lists += 1 }
        }
        #expect(lists == 1)
    }

    @Test("is followed by one more list if too much changes while it waits")
    func churn() {
        var settings = ReplicationSettings()
        settings.windowBytes = 65_536
        var bench = bench(settings)
        for round in 1...3 {
            let changes: [PresenceChange] = (0..<40_000).map { join(keys[0], as: "\(round)/\($0)") }
            bench.left.act { $0.announced(changes, in: &$1) }
            bench.deliverRight()
            bench.deliverLeft()
        }
        bench.runUntilIdle()
        #expect(bench.right.replication.presenceCounts.peers == Self.size)
        let versions: [String] = bench.right.shifts.filter { $0.key == keys[0] }.map(\.entry.user)
        #expect(versions == ["ann", "3/39999"])
    }

    @Test("reaches a peer without a copy before any newer record")
    func firstList() throws {
        var settings = ReplicationSettings()
        settings.windowBytes = 65_536
        var bench = bench(settings, user: String(repeating: "x", count: 200))
        try writeRecord(on: &bench.left)
        while bench.right.sequenced.isEmpty, !bench.left.frames.isEmpty {
            bench.deliverRight()
            bench.deliverLeft()
        }
        #expect(bench.right.sequenced.count == 1)
        #expect(bench.right.replication.presenceCounts.peers == Self.size)
    }

    @Test("is sent before the version vector that a stalled peer waits for, unlike its later changes")
    func vectorOrder() {
        var presence = PresenceAnnouncements(node: peer)
        var (told, queue) = (AnnouncementProgress(), ItemQueue())
        func announce(_ key: PresenceKey) {
            _ = presence.announce([join(key)]) { _ in nil }
            told.queuePresence(presence, in: WireVersions.spoken.highest, to: &queue)
        }
        func sendsVector() -> Bool {
            let items: [LaneItem] = told.drainItems(for: peer, vector: VersionVector(), subscribers: [:])
            for case .vector in items { return true }
            return false
        }
        for key in keys[0..<2] { announce(key) }
        told.announceVector(interval: .zero, at: .zero)
        var results: [Bool] = []
        for key in keys[2..<6] {
            results.append(sendsVector())
            if let item = queue.first { told.sent(item, in: 1) }
            queue.removeFirst()
            announce(key)
        }
        #expect(results == [false, false, true, false])
    }

    @Test("lets records pass while it changes faster than it can be sent")
    func endlessChurn() throws {
        var settings = ReplicationSettings()
        settings.windowBytes = 65_536
        var bench = bench(settings)
        try writeRecord(on: &bench.left)
        for round in 1...25 {
            let changes: [PresenceChange] = keys.map { join($0, as: "\(round)") }
            bench.left.act { $0.announced(changes, in: &$1) }
            bench.deliverRight()
            bench.deliverLeft()
            if round == 1 { #expect(bench.right.sequenced.isEmpty, "a short backlog goes first") }
        }
        #expect(bench.right.sequenced.count == 1)
        bench.runUntilIdle()
        #expect(bench.right.replication.presenceCounts.peers == Self.size)
        #expect(bench.right.shifts.last?.entry.user == "25")
    }

    @Test("is no longer checked once a deleted topic has taken its last stale entries")
    func deletedTopic() throws {
        let room = try TopicName("room")
        let ledger = BenchLedger(node: 1)
        _ = ledger.sequencer.create(
            room, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: ledger.wall,
            into: &ledger.batch)
        func topics(_ name: TopicName) -> TopicEntry? { ledger.registry.entry(name) }
        let entry = PresenceEntry(user: "ann", since: WallTime(milliseconds: 7), generation: 1)
        let entries = keys.map { (key: PresenceKey(.member, in: room, connection: $0.connection), entry: entry) }
        var receiver = PresenceAnnouncements(node: NodeID(rawValue: 2))
        _ = receiver.merge(entries, version: 1, isFirst: true, isLast: true, from: peer, topics: topics)
        _ = receiver.drop(peer)
        #expect(receiver.counts.peers == Self.size - PresenceAnnouncements.removalsPerRound)
        _ = ledger.sequencer.destroy(room, at: ledger.wall, into: &ledger.batch)
        let deletion: Sequenced = try #require(ledger.batch.last)
        _ = receiver.registryChanged(by: deletion, topics: topics)
        #expect(receiver.counts.peers == 0)
        for _ in 1...5 { _ = receiver.removeStale() }
        #expect(!receiver.hasStale)
    }

    @Test("ends up like the peer's, however transfers, drops and removals overlap", arguments: 1..<21)
    func overlap(seed: Int) {
        var random = RandomSource(seed: UInt64(seed))
        var receiver = PresenceAnnouncements(node: NodeID(rawValue: 2))
        // What an event loop would know from the reported changes.
        var reported: [PresenceKey: String] = [:]
        func report(_ shifts: [PresenceShift]) {
            for shift in shifts {
                if (reported[shift.key] == nil) != (shift.what == .joined) { Issue.record("unexpected \(shift)") }
                reported[shift.key] = shift.what == .left ? nil : shift.entry.user
            }
        }
        var expected: [PresenceKey: String] = [:]
        for round in 1...4 {
            expected = [:]
            var changes: [PresenceChange] = []
            for key in keys where Int.random(in: 0..<3, using: &random) > 0 {
                let user: String = Bool.random(using: &random) ? "ann" : "bob"
                expected[key] = user
                changes.append(join(key, as: user))
            }
            if Bool.random(using: &random) { report(receiver.drop(peer)) }
            let isInterrupted: Bool = round < 4 && Bool.random(using: &random)
            for item in wholeSet(changes).dropLast(isInterrupted ? 2 : 0) {
                report(merge(item, into: &receiver))
                if Int.random(in: 0..<6, using: &random) == 0 { report(receiver.removeStale()) }
            }
        }
        while receiver.hasStale { report(receiver.removeStale()) }
        let isEqual: Bool = reported == expected
        #expect(isEqual)
        #expect(receiver.counts.peers == expected.count)
    }
}
