import Clustering
import Journal
import Model
import Testing

@Suite("Announcements of subscribed filters")
struct InterestsTests {
    private let peer = NodeID(rawValue: 2)

    private func change(_ id: UInt64, added: [String] = [], removed: [String] = []) throws -> InterestChange {
        InterestChange(
            loop: 1, id: id, added: try added.map { try TopicFilter($0) },
            removed: try removed.map { try TopicFilter($0) })
    }

    /// The changes in the parts of a difference, such as `+a` and `-b`, sorted.
    private func changes(in parts: some Sequence<LaneItem>) -> [String] {
        var words: [String] = []
        for case .interest(_, _, let added, let removed) in parts {
            words += added.map { "+\($0.text)" } + removed.map { "-\($0.text)" }
        }
        return words.sorted()
    }

    @Test("are sent only when a filter gets its first subscriber or loses its last one")
    func difference() throws {
        var interests = InterestAnnouncements()
        let came = interests.apply([try change(1, added: ["a", "b"]), try change(2, added: ["a"])])
        let first = try #require(came)
        #expect(changes(in: first.parts) == ["+a", "+b"])
        let isReported = interests.apply([try change(3, removed: ["a"])]) != nil
        #expect(!isReported)
        let went = interests.apply([try change(4, removed: ["a", "b"]), try change(5, added: ["b"])])
        let last = try #require(went)
        #expect(changes(in: last.parts) == ["-a"])
        #expect(changes(in: interests.whole.parts) == ["+b"])
        let cameAndWent = [try change(6, removed: ["b"]), try change(7, added: ["b"], removed: ["b"])]
        let again = interests.apply(cameAndWent)
        #expect(changes(in: try #require(again).parts) == ["-b"])
    }

    @Test("wait for the peers even if another loop has the wildcard", arguments: [["ann/#"], []] as [[String]])
    func roundTrip(added: [String]) throws {
        var interests = InterestAnnouncements()
        _ = interests.apply([try change(1, added: ["ann/#"])])
        let first: UInt64 = interests.version
        let difference = interests.apply([try change(2, added: added)])
        let second: UInt64 = try #require(difference).version
        let early: [UInt64] = interests.removeConfirmed(through: first).map { $0.id }
        let late: [UInt64] = interests.removeConfirmed(through: second).map { $0.id }
        #expect(early == [1])
        #expect(late == [2])
    }

    @Test("list the filters of one version, even if these change while the parts are sent")
    func changeBetweenParts() throws {
        let names: [String] = (0..<20_000).map { "rooms/\($0)" }
        var interests = InterestAnnouncements()
        _ = interests.apply([try change(1, added: names)])
        let version = interests.version
        var parts = interests.whole.parts
        let first: LaneItem? = parts.next()
        _ = interests.apply([try change(2, added: ["late"], removed: Array(names.prefix(10_000)))])
        let items: [LaneItem] = [try #require(first)] + Array(parts)
        #expect(changes(in: items) == names.map { "+\($0)" }.sorted())
        var steps: [[UInt64]] = []
        for case .interest(let base, let version, _, _) in items { steps.append([base, version]) }
        try #require(steps.count > 2)
        #expect(steps == [[0, 1]] + Array(repeating: [1, 1], count: steps.count - 2) + [[1, version]])
    }

    @Test("are confirmed once, when every peer has received the change")
    func confirmed() throws {
        var interests = InterestAnnouncements()
        _ = interests.apply([try change(1, added: ["a"])])
        let version = interests.version
        _ = interests.apply([try change(2, added: ["b"])])
        #expect(interests.removeConfirmed(through: version).map(\.id) == [1])
        #expect(interests.removeConfirmed(through: version).isEmpty && interests.hasUnconfirmed)
        #expect(interests.removeConfirmed(through: interests.version).map(\.id) == [2] && !interests.hasUnconfirmed)
    }

    @Test("track whether a peer has been forwarding a topic since the topic's first subscriber")
    func forwarded() throws {
        var interests = InterestAnnouncements()
        _ = interests.apply([try change(1, added: ["a"])])
        interests.confirmed(interests.version, by: peer)
        _ = interests.apply([try change(2, added: ["b"])])
        let (old, new) = (try TopicName("a"), try TopicName("b"))
        #expect(interests.hasForwarded(old, by: peer) && !interests.hasForwarded(new, by: peer))
        interests.forget(peer)
        #expect(!interests.hasForwarded(old, by: peer))
    }
}

@Suite("Subscriber counts")
struct SubscriberCountsTests {
    @Test("from different peers add up, and replace a peer's earlier counts unless a count of 0 marks a continuation")
    func remote() throws {
        let (one, other) = (try TopicName("one"), try TopicName("other"))
        let (second, third) = (NodeID(rawValue: 2), NodeID(rawValue: 3))
        var counts = SubscriberCounts()
        counts.merge([one: 2], from: second)
        counts.merge([one: 3], from: third)
        #expect(counts.remote(one) == 5)
        counts.merge([one: 0, other: 4], from: second)
        #expect(counts.remote(one) == 5 && counts.remote(other) == 4)
        counts.merge([other: 1], from: second)
        #expect(counts.remote(one) == 3 && counts.remote(other) == 1)
        counts.forget(third)
        #expect(counts.remote(one) == 0)
    }

    @Test("of this node have a new version only if they have changed")
    func version() throws {
        var counts = SubscriberCounts()
        counts.set([try TopicName("one"): 1])
        let version = counts.version
        counts.set([try TopicName("one"): 1])
        #expect(counts.version == version)
        counts.set([:])
        #expect(counts.version == version + 1)
    }
}

@Suite("Presence announcements")
struct PresenceAnnouncementsTests {
    private let topic: TopicName
    private let first = NodeID(rawValue: 1)
    private let second = NodeID(rawValue: 2)

    init() throws { topic = try TopicName("room") }

    private func noTopics(_ name: TopicName) -> TopicEntry? { nil }

    private func set(_ connection: String) -> PresenceChange {
        .set(
            PresenceKey(.member, in: topic, connection: connection),
            PresenceEntry(user: connection, since: WallTime(milliseconds: 7)))
    }

    /// Sends the announcements that the receiver lacks.
    private func tell(
        _ receiver: inout PresenceAnnouncements, _ sender: PresenceAnnouncements, of node: NodeID
    ) -> [PresenceShift] {
        let wireVersion: UInt8 = WireVersions.spoken.highest
        let changes: [LaneItem]? = sender.changes(after: receiver.version(of: node), in: wireVersion)
        return (changes ?? Array(sender.wholeSet(in: wireVersion))).flatMap { item -> [PresenceShift] in
            switch item {
            case .presence(let base, let changes):
                return receiver.merge(changes, base: base, from: node, topics: noTopics)
            case .presenceSet(let version, let isFirst, let isLast, let entries):
                return receiver.merge(
                    entries, version: version, isFirst: isFirst, isLast: isLast, from: node, topics: noTopics)
            default:
                Issue.record("\(item) does not announce presence")
                return []
            }
        }
    }

    @Test("send the full set first and then only changes, and are dropped with their node")
    func peers() {
        var (left, right) = (PresenceAnnouncements(node: first), PresenceAnnouncements(node: second))
        _ = right.announce([set("z")], topics: noTopics)
        #expect(left.announce([set("a"), set("b"), set("a")], topics: noTopics).map(\.count) == [1, 2])
        #expect(tell(&right, left, of: first).map(\.count) == [2, 3])
        _ = left.announce([.remove(PresenceKey(.member, in: topic, connection: "a"))], topics: noTopics)
        #expect(tell(&right, left, of: first).map(\.what) == [.left])
        #expect(right.version(of: first) == left.version)
        let place = PresenceScope(kind: .member, topic: topic)
        #expect(right.entries(of: place).map(\.connection).sorted() == ["b", "z"] && right.count(of: place) == 2)
        #expect(right.drop(first).map(\.count) == [1] && right.version(of: first) == 0)
        #expect(right.counts == (own: 1, peers: 0))
    }

    @Test("keep few large states of clients who have left")
    func largeStates() {
        var left = PresenceAnnouncements(node: first)
        func hasChanges(after version: UInt64) -> Bool {
            left.changes(after: version, in: WireVersions.spoken.highest) != nil
        }
        let keys = (0..<4_000).map { PresenceKey(.member, in: topic, connection: "\($0)") }
        let entry = PresenceEntry(
            user: "eve", since: WallTime(milliseconds: 1), state: Array(repeating: 49, count: 1_024))
        _ = left.announce(keys.map { .set($0, entry) }, topics: noTopics)
        #expect(hasChanges(after: 1))
        _ = left.announce(keys.map { .remove($0) }, topics: noTopics)
        #expect(!hasChanges(after: 1_000) && hasChanges(after: 3_500))
    }

    @Test("are ignored if they are not based on the version that the receiver has")
    func order() {
        var right = PresenceAnnouncements(node: second)
        #expect(right.merge([set("a")], base: 0, from: first, topics: noTopics).isEmpty)
        _ = right.merge([], version: 4, isFirst: true, isLast: true, from: first, topics: noTopics)
        #expect(right.merge([set("a")], base: 5, from: first, topics: noTopics).isEmpty)
        #expect(right.merge([set("a")], base: 4, from: first, topics: noTopics).count == 1)
    }

    @Test("forget the oldest requests for a confirmation while a peer confirms nothing")
    func confirmationLimit() {
        var left = PresenceAnnouncements(node: first)
        for id in 0..<UInt64(PendingConfirmations.limit + 10) { left.awaitConfirmation(loop: 0, id: id) }
        let confirmed = left.removeConfirmed(through: .max)
        #expect(confirmed.count == PendingConfirmations.limit)
        #expect(confirmed.first?.id == 10)
    }

    @Test("are confirmed once, when every peer has their version")
    func confirmed() {
        var left = PresenceAnnouncements(node: first)
        _ = left.announce([set("a")], topics: noTopics)
        left.awaitConfirmation(loop: 0, id: 7)
        #expect(left.removeConfirmed(through: 0).isEmpty && left.hasUnconfirmed)
        #expect(left.removeConfirmed(through: 1).map(\.id) == [7] && !left.hasUnconfirmed)
    }
}

@Suite("Gaps in memory topics")
struct MemoryGapsTests {
    private let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 100))
    private let place: MemoryPartition
    /// The ledger of a node that has the topic but none of its messages.
    private let ledger = BenchLedger(node: 2)

    init() throws {
        let topic = try TopicName("cursors")
        place = MemoryPartition(topic: topic, partition: Partition(origin: origin, generation: 1))
        _ = ledger.sequencer.create(
            topic, kind: .stream, durability: .memory, owner: "", groups: [], settings: TopicSettings(),
            at: ledger.wall, into: &ledger.batch)
    }

    private func message(_ offset: UInt64) -> Record {
        let message = Message(
            topic: place.topic, generation: 1, offset: offset, event: "new-message", key: nil, publisher: "",
            source: "",
            messageID: nil, expiry: nil, payload: Array("\(offset)".utf8))
        return Record(
            origin: origin, slot: Slot(of: place.topic), position: 0,
            time: HybridTime(milliseconds: 1_000, counter: UInt16(offset)), seen: 0, body: .message(message))
    }

    @Test("are closed with the messages fetched from the publishing node and those that arrived early")
    func fetched() {
        var gaps = MemoryGaps(ReplicationSettings())
        var turn = ReplicationTurn(at: .zero, ledger: ledger)
        #expect(gaps.note(place, through: 3, message(3), of: origin, in: &turn))
        #expect(gaps.nextFetch(from: origin.node, in: &turn)?.after == 0)
        #expect(gaps.nextFetch(from: origin.node, in: &turn) == nil && gaps.earlyBytes(of: origin.node) > 0)
        _ = ledger.admit([message(1), message(2)])
        #expect(gaps.fetched(place, from: origin.node, in: &turn))
        #expect(ledger.highWatermark(of: place) == 3 && gaps.earlyBytes(of: origin.node) == 0)
        #expect(!gaps.fetched(place, from: origin.node, in: &turn))
    }

    @Test("are not recorded for an outdated process of a node, or for offsets that have already arrived")
    func none() {
        var gaps = MemoryGaps(ReplicationSettings())
        var turn = ReplicationTurn(at: .zero, ledger: ledger)
        let later = Origin(node: origin.node, epoch: Epoch(rawValue: 101))
        #expect(
            !gaps.note(place, through: 3, of: later, in: &turn) && !gaps.note(place, through: 3, of: nil, in: &turn))
        _ = ledger.admit([message(1)])
        #expect(!gaps.note(place, through: 1, of: origin, in: &turn) && gaps.nodes.isEmpty)
    }

    @Test("end with their topic")
    func deletedTopic() {
        var gaps = MemoryGaps(ReplicationSettings())
        var turn = ReplicationTurn(at: .zero, ledger: ledger)
        #expect(gaps.note(place, through: 3, message(3), of: origin, in: &turn))
        _ = ledger.sequencer.destroy(place.topic, at: ledger.wall, into: &ledger.batch)
        #expect(gaps.advance(origin.node, run: origin, in: &turn) == 0 && gaps.nodes.isEmpty)
        #expect(!gaps.note(place, through: 4, of: origin, in: &turn))
    }

    @Test(
        "in unknown topics do not slow down new gaps, and are fetched once the topic arrives", arguments: [true, false])
    func unknownTopics(getsAnotherMessage: Bool) throws {
        var gaps = MemoryGaps(ReplicationSettings())
        var turn = ReplicationTurn(at: .zero, ledger: ledger)
        let unknown = try (0..<1_000).map {
            MemoryPartition(topic: try TopicName("t\($0)"), partition: place.partition)
        }
        for each in unknown {
            _ = gaps.note(each, through: 1, of: origin, in: &turn)
            #expect(gaps.nextFetch(from: origin.node, in: &turn) == nil)
        }
        #expect(ledger.lookups <= 2 * unknown.count)
        _ = ledger.sequencer.create(
            unknown[500].topic, kind: .stream, durability: .memory, owner: "", groups: [], settings: TopicSettings(),
            at: ledger.wall, into: &ledger.batch)
        if getsAnotherMessage {
            _ = gaps.note(unknown[500], through: 2, of: origin, in: &turn)
        } else {
            _ = gaps.advance(origin.node, run: origin, in: &turn)
        }
        #expect(gaps.nextFetch(from: origin.node, in: &turn)?.memoryPartition == unknown[500])
        #expect(gaps.advance(origin.node, run: nil, in: &turn) == unknown.count && gaps.nodes.isEmpty)
    }

    /// Notes a gap in each of `count` topics. The ledger has only the topics for which `isKnown` returns true.
    private func noteGaps(_ count: Int, in gaps: inout MemoryGaps, isKnown: (Int) -> Bool) throws -> [MemoryPartition] {
        var turn = ReplicationTurn(at: .zero, ledger: ledger)
        return try (0..<count).map { number in
            let each = MemoryPartition(topic: try TopicName("t\(number)"), partition: place.partition)
            if isKnown(number) {
                _ = ledger.sequencer.create(
                    each.topic, kind: .stream, durability: .memory, owner: "", groups: [], settings: TopicSettings(),
                    at: ledger.wall, into: &ledger.batch)
            }
            _ = gaps.note(each, through: 1, of: origin, in: &turn)
            return each
        }
    }

    @Test("in unknown topics are skipped in steps")
    func manyUnknownTopics() throws {
        var gaps = MemoryGaps(ReplicationSettings())
        var turn = ReplicationTurn(at: .zero, ledger: ledger)
        let places = try noteGaps(3_000, in: &gaps) { $0 == 2_999 }
        var fetched: MemoryPartition?
        for _ in 0..<3 where fetched == nil {
            let before = ledger.lookups
            fetched = gaps.nextFetch(from: origin.node, in: &turn)?.memoryPartition
            #expect(ledger.lookups - before <= 1_024)
        }
        #expect(fetched == places.last)
    }

    @Test("keep their order and the running fetch if an answer arrives late")
    func lateAnswer() throws {
        var gaps = MemoryGaps(ReplicationSettings())
        var turn = ReplicationTurn(at: .zero, ledger: ledger)
        let places = try noteGaps(3, in: &gaps) { _ in true }
        _ = gaps.nextFetch(from: origin.node, in: &turn)
        turn = ReplicationTurn(at: .zero + ReplicationSettings().stallInterval, ledger: ledger)
        _ = gaps.advance(origin.node, run: origin, in: &turn)
        #expect(gaps.nextFetch(from: origin.node, in: &turn)?.memoryPartition == places[1])
        for (answered, next) in [(places[0], nil), (places[1], places[2]), (places[2], nil)] {
            gaps.lost(answered, 1...1, of: origin.node, in: &turn)
            #expect(gaps.fetched(answered, from: origin.node, in: &turn))
            #expect(gaps.nextFetch(from: origin.node, in: &turn)?.memoryPartition == next)
        }
    }

    @Test("are given up if the publishing node is unreachable or too slow, but messages that arrived early are kept")
    func givenUp() {
        let settings = ReplicationSettings()
        var gaps = MemoryGaps(settings)
        var turn = ReplicationTurn(at: .zero, ledger: ledger)
        _ = gaps.note(place, through: 3, message(3), of: origin, in: &turn)
        _ = gaps.nextFetch(from: origin.node, in: &turn)
        turn = ReplicationTurn(at: .zero + (settings.fetchTimeout - .milliseconds(1)), ledger: ledger)
        #expect(gaps.advance(origin.node, run: origin, in: &turn) == 0 && ledger.highWatermark(of: place) == 0)
        #expect(gaps.advance(origin.node, run: nil, in: &turn) == 1 && ledger.highWatermark(of: place) == 3)
        #expect(gaps.nodes.isEmpty)
        #expect(
            ledger.batch.contains { $0.record.message?.offset == 3 && $0.record.message?.payload == Array("3".utf8) })
    }
}
