import Clustering
import Journal
import Model
import Testing

extension PublishedTopics {
    fileprivate mutating func publish(to name: String, offset: UInt64 = 1) throws {
        let topic = try TopicName(name)
        let message = Message(
            topic: topic, generation: 1, offset: offset, event: "new-message", key: nil, publisher: "", source: "",
            messageID: nil, expiry: nil, payload: [])
        published(
            Record(
                origin: Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 100)), slot: Slot(of: topic),
                position: 0, time: HybridTime(milliseconds: 1, counter: 0), seen: 0, body: .message(message)))
    }

    fileprivate mutating func delete(_ name: String) throws {
        apply(TopicTransition(name: try TopicName(name), before: nil, after: nil))
    }

    fileprivate func names(after number: UInt64 = 0) -> [String] {
        guard let topic = next(after: number) else { return [] }
        return [topic.name.text] + names(after: topic.number)
    }
}

@Suite("The list of published memory topics")
struct PublishedTopicsTests {
    @Test("holds each topic once, in the order of the first messages")
    func order() throws {
        var topics = PublishedTopics()
        for name in ["b", "a", "b"] { try topics.publish(to: name) }
        try topics.publish(to: "c", offset: 2)
        #expect(topics.names() == ["b", "a"])
    }

    @Test("lets a reader continue after topics were deleted and created again")
    func changes() throws {
        var topics = PublishedTopics()
        for name in ["a", "b", "c", "d"] { try topics.publish(to: name) }
        let position = try #require(topics.next(after: 0)).number
        try topics.delete("b")
        try topics.publish(to: "b")
        #expect(topics.names(after: position) == ["c", "d", "b"])
        for name in ["a", "c"] { try topics.delete(name) }
        #expect(topics.names(after: position) == ["d", "b"])
    }

    @Test("still finds its topics after it has removed the entries of deleted ones")
    func compaction() throws {
        var topics = PublishedTopics()
        for name in ["a", "b", "c", "d", "e"] { try topics.publish(to: name) }
        for name in ["a", "b", "c"] { try topics.delete(name) }
        try topics.publish(to: "e")
        try topics.delete("d")
        #expect(topics.names() == ["e"])
    }
}

@Suite("The pending changes to a peer's filters")
struct InterestUpdatesTests {
    private var updates = InterestUpdates()
    private var interest = PeerInterest()
    private var topics = PublishedTopics()
    private var settings = ReplicationSettings()

    private mutating func applyChange(base: UInt64, version: UInt64, add: [String] = [], remove: [String] = []) throws {
        updates.append(
            base: base, version: version, added: try add.map { try TopicFilter($0) },
            removed: try remove.map { try TopicFilter($0) }, applied: interest.version)
    }

    /// Returns the topics that the node starts to forward; nil if no change took effect.
    private mutating func advance(at now: MonotonicTime = .zero) -> [String]? {
        updates.advance(&interest, topics: topics, settings: settings, at: now)?.map(\.text)
    }

    @Test("are merged, so that a removal cancels an earlier addition")
    mutating func merging() throws {
        try applyChange(base: 0, version: 1, add: ["a", "b"])
        try applyChange(base: 1, version: 2, add: ["c"], remove: ["a"])
        let found = advance()
        #expect(found == ["b", "c"])
        #expect(interest.version == 2)
        #expect(updates.nextDeadline == .distantFuture)
    }

    @Test("pass on no name that would have to be normalized again")
    mutating func spelling() throws {
        try topics.publish(to: "\u{E9}")
        try applyChange(base: 0, version: 1, add: ["e\u{301}", "a\u{301}"])
        let found: [String] = advance() ?? []
        let areComposed = found.allSatisfy { $0.isComposed }
        #expect(found == ["\u{E9}"] && areComposed)
        let unpublished = try TopicName("\u{E1}")
        let isWanted = interest.wants(unpublished)
        #expect(isWanted)
    }

    @Test("ignore a change that does not follow the latest version")
    mutating func missingVersion() throws {
        try applyChange(base: 0, version: 1, add: ["a"])
        try applyChange(base: 2, version: 3, add: ["b"])
        let found = advance()
        #expect(found == ["a"])
        #expect(interest.version == 1)
    }

    @Test("take effect only when the search for a wildcard's topics has ended")
    mutating func steps() throws {
        settings.interestScanTopics = 2
        for name in ["a", "b", "c"] { try topics.publish(to: name) }
        try applyChange(base: 0, version: 1, add: ["#"])
        let (first, tooEarly) = (advance(), advance())
        #expect(first == nil && tooEarly == nil)
        #expect(interest.version == 0)
        let found = advance(at: updates.nextDeadline)
        #expect(found == ["a", "b", "c"])
        #expect(interest.version == 1)
    }

    @Test("find each topic of overlapping wildcards once, also if it is not sorted yet", arguments: UInt64(1)...40)
    mutating func ranges(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        settings.interestScanTopics = 3
        let levels = ["a", "a-", "a0", "b"]
        let pairs: [String] = levels.flatMap { first in levels.map { "\(first)/\($0)" } }
        let triples: [String] = pairs.map { $0 + "/b" }
        let names: [String] = (levels + pairs + triples).shuffled(using: &random)
        let ledger = BenchLedger(node: 1)
        for name in names.prefix(12) {
            _ = ledger.sequencer.create(
                try TopicName(name), kind: .stream, durability: .memory, owner: "", groups: [],
                settings: TopicSettings(), at: ledger.wall, into: &ledger.batch)
        }
        topics = PublishedTopics(allIn: ledger.registry)
        topics.listNext(names.count, ledger: ledger)
        for name in names.dropFirst(12) { try topics.publish(to: name) }
        topics.sortNext(Int.random(in: 0...20, using: &random))
        let deleted = names.shuffled(using: &random).prefix(Int.random(in: 0...24, using: &random))
        for name in deleted { try topics.delete(name) }
        let wildcards: [String] = (levels + pairs).flatMap { [$0 + "/#", $0 + "/+"] }
        let added = Array(wildcards.shuffled(using: &random).prefix(8))
        try applyChange(base: 0, version: 1, add: added)
        var found = advance()
        while found == nil { found = advance(at: updates.nextDeadline) }
        let filters = try added.map { try TopicFilter($0) }
        let expected: [String] = try names.filter { text in
            let name = try TopicName(text)
            return !deleted.contains(text) && filters.contains { $0.matches(name) }
        }
        #expect(found?.sorted() == expected.sorted())
    }

    @Test("need many steps if many have piled up", arguments: [true, false])
    mutating func backlog(isRemoval: Bool) throws {
        settings.interestScanTopics = 10
        let names = (0..<1_000).map { "rooms/\($0)" }
        for name in names { try topics.publish(to: name) }
        try applyChange(base: 0, version: 1, add: isRemoval ? names : [])
        _ = advance()
        for (base, name) in zip(UInt64(1)..., names) {
            try applyChange(
                base: base, version: base + 1, add: isRemoval ? [] : [name], remove: isRemoval ? [name] : [])
        }
        var steps = 0
        while updates.nextDeadline != .distantFuture {
            _ = advance(at: updates.nextDeadline)
            steps += 1
        }
        #expect((100...101).contains(steps))
        #expect(interest.version == 1_001)
    }

    @Test("report the topics that got their first message while the filters were staged")
    mutating func lateTopics() throws {
        settings.interestScanTopics = 2
        try applyChange(base: 0, version: 1, add: ["a", "b"])
        try applyChange(base: 1, version: 2, add: ["c", "unused"])
        var found = advance()
        for name in ["c", "other", "b", "a"] { try topics.publish(to: name) }
        while found == nil { found = advance(at: updates.nextDeadline) }
        #expect(found == ["c", "b", "a"])
    }

    @Test("always show one whole version, and report exactly the topics that are new in it", arguments: UInt64(1)...40)
    mutating func randomChanges(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        settings.interestScanTopics = Int.random(in: 1...6, using: &random)
        let names = try (0..<12).map { try TopicName("\($0 % 3)/\($0)") }
        for name in names { try topics.publish(to: name.text) }
        let candidates = names.map(\.text) + ["0/#", "1/+", "+/5"]
        var versions: [Set<String>] = [[]]
        var before: Set<String> = []
        var now = MonotonicTime.zero
        while versions.count < 150 || updates.nextDeadline != .distantFuture {
            if versions.count < 150, Bool.random(using: &random) {
                let base = Int.random(in: 0..<20, using: &random) == 0 ? 0 : versions.count - 1
                let (old, toggled) = (versions[base], candidates.shuffled(using: &random).prefix(3))
                try applyChange(
                    base: UInt64(base), version: UInt64(versions.count), add: toggled.filter { !old.contains($0) },
                    remove: toggled.filter { old.contains($0) })
                versions.append(old.symmetricDifference(toggled))
            } else {
                now = now + settings.interestScanInterval
            }
            let found = advance(at: now) ?? []
            let filters = try versions[Int(interest.version)].map { try TopicFilter($0) }
            let expected = Set(names.filter { name in filters.contains { $0.matches(name) } }.map(\.text))
            var copy = interest  // Keeps the answers out of the cache of `interest`.
            let wanted = Set(names.filter { copy.wants($0) }.map(\.text))
            try #require(wanted == expected)
            try #require(found.sorted() == expected.subtracting(before).sorted())
            before = expected
        }
        #expect(interest.version == 149)
    }
}

@Suite("The offsets that a peer gets after records were skipped")
struct SkippedRecordsTests {
    @Test("are sent in parts, and cover all its topics even if records keep being skipped")
    func parts() throws {
        let ledger = BenchLedger(node: 1)
        var topics = PublishedTopics()
        for number in 0..<5_000 {
            let name = try TopicName("\(number % 2)/\(number)")
            _ = ledger.sequencer.create(
                name, kind: .stream, durability: .memory, owner: "", groups: [], settings: TopicSettings(),
                at: ledger.wall, into: &ledger.batch)
            let draft = Draft(
                topic: name, event: "e", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
                payload: Array("1".utf8))
            _ = ledger.sequencer.publish(draft, at: ledger.wall, into: &ledger.batch)
        }
        for item in ledger.batch { topics.published(item.record) }
        var interest = PeerInterest(FilterTree([try TopicFilter("0/+")]), version: 1)
        let tail = RecordTail(limit: 1, coveredFrom: 1, positions: [UInt64](repeating: 0, count: Slot.count))
        var push = RecordPush()
        var counts: [Int] = []
        for round in 0..<7 {
            if round < 2 { _ = push.start(from: VersionVector(), of: ledger.origin, tail: tail) }
            counts.append(push.drainHighWatermarks(&interest, topics: topics, ledger: ledger).count)
        }
        #expect(counts == [1_024, 1_024, 452, 1_024, 1_024, 452, 0])
    }

    @Test("include the topics that a node lists only later, because it started alone")
    func unlistedTopics() throws {
        let ledger = BenchLedger(node: 1)
        for name in try ["a", "b", "c"].map({ try TopicName($0) }) {
            _ = ledger.sequencer.create(
                name, kind: .stream, durability: .memory, owner: "", groups: [], settings: TopicSettings(),
                at: ledger.wall, into: &ledger.batch)
        }
        var topics = PublishedTopics(allIn: ledger.registry)
        var interest = PeerInterest(FilterTree([.everything]), version: 1)
        let tail = RecordTail(limit: 1, coveredFrom: 1, positions: [UInt64](repeating: 0, count: Slot.count))
        var push = RecordPush()
        _ = push.start(from: VersionVector(), of: ledger.origin, tail: tail)
        for _ in 0..<2 {
            topics.listNext(2, ledger: ledger)
            _ = push.drainHighWatermarks(&interest, topics: topics, ledger: ledger)
        }
        #expect(ledger.ownLookups == 3)
    }
}
