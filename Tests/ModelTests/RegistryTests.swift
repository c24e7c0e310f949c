import Model
import Testing

@Suite("The registry of topics")
struct RegistryTests {
    private static func changes(_ random: inout RandomSource, count: Int) throws -> [(TopicChange, Stamp)] {
        let names = [try TopicName("a"), try TopicName("b")]
        return (0..<count).map { index in
            let name = names.randomElement(using: &random)!
            let generation = UInt32.random(in: 1...3, using: &random)
            let origin = Origin(node: NodeID(rawValue: .random(in: 1...3, using: &random)), epoch: Epoch(rawValue: 7))
            // Two records never have the same stamp.
            let time = HybridTime(milliseconds: .random(in: 1...5, using: &random), counter: UInt16(index))
            let settings = TopicSettings(retention: Retention(messages: .random(in: 1...9, using: &random)))
            let change: TopicChange
            switch Int.random(in: 0..<4, using: &random) {
            case 0: change = .destroyed(name, generation: generation)
            case 1:
                change = .changed(
                    name, generation: generation, revision: .random(in: 1...4, using: &random), settings: settings,
                    owner: Bool.random(using: &random) ? nil : "owner-\(Int.random(in: 0..<3, using: &random))")
            default:
                change = .created(
                    name, generation: generation, kind: .stream, durability: .disk, owner: "owner-\(index % 3)",
                    groups: [],
                    settings: settings)
            }
            return (change, Stamp(time: time, origin: origin))
        }
    }

    private static func merged(_ changes: some Sequence<(TopicChange, Stamp)>) -> Registry {
        var registry = Registry()
        for (change, stamp) in changes { registry.merge(change, stamp: stamp) }
        return registry
    }

    @Test("is the same in any order of merging, even if parts are merged repeatedly")
    func lattice() throws {
        for seed in 1...500 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            let changes = try Self.changes(&random, count: 12)
            let expected = Self.merged(changes)
            #expect(Self.merged(changes.shuffled(using: &random)) == expected, "seed \(seed): not commutative")
            #expect(Self.merged(changes + changes.shuffled(using: &random)) == expected, "seed \(seed): not idempotent")
            let cut = Int.random(in: 0...changes.count, using: &random)
            var left = Self.merged(changes[..<cut])
            for entry in Self.merged(changes[cut...]).sortedEntries { left.merge(entry) }
            #expect(left == expected, "seed \(seed): not associative")
        }
    }

    @Test("ends a generation before it switches to another, in any order of merging")
    func risingGenerations() throws {
        for seed in 1...500 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            var registry = Registry()
            for (change, stamp) in try Self.changes(&random, count: 12) {
                guard let transition = registry.merge(change, stamp: stamp), let before = transition.before,
                    before.generation != transition.after?.generation
                else { continue }
                #expect(registry.ended(change.name) >= before.generation, "seed \(seed)")
            }
        }
    }

    @Test("is the same after a snapshot was sent to a new node")
    func snapshot() throws {
        for seed in 1...500 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            let registry = Self.merged(try Self.changes(&random, count: 10))
            let snapshot = registry.sortedEntries.flatMap(\.snapshotChanges).map { ($0.change, $0.stamp) }
            #expect(Self.merged(snapshot.shuffled(using: &random)) == registry, "seed \(seed)")
        }
    }

    @Test("shares a topic definition in memory with another registry only if both definitions are equal")
    func sharing() throws {
        for seed in 1...200 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            let changes = try Self.changes(&random, count: 4)
            var registry = Self.merged(changes)
            for topic in Self.merged(changes.dropLast()).liveTopics {
                let isEqual = registry.topic(topic.name) == topic
                registry.share(topic)
                #expect((registry.topic(topic.name) === topic) == isEqual, "seed \(seed)")
            }
            #expect(registry == Self.merged(changes), "seed \(seed)")
        }
    }

    @Test("lists exactly the topics with a retention limit", arguments: [false, true])
    func limitedRetention(isPurged: Bool) throws {
        for seed in 1...200 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            var registry = Registry()
            if isPurged { registry.merge(PurgeRecord.begun) }
            for (change, stamp) in try Self.changes(&random, count: 12) {
                registry.merge(change, stamp: stamp)
                if Bool.random(using: &random) {
                    let unlimited = TopicChange.changed(
                        change.name, generation: 1, revision: 5, settings: TopicSettings(), owner: nil)
                    registry.merge(unlimited, stamp: stamp)
                }
                let entries = registry.entries
                let listed = entries.withLimitedRetention(in: 0..<entries.count).sorted { $0.name < $1.name }
                let expected = registry.liveTopics.filter { $0.settings.retention != Retention.unlimited }
                #expect(listed == expected, "seed \(seed)")
            }
        }
    }

    @Test("can be encoded and decoded")
    func codec() throws {
        for seed in 1...200 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            var registry = Self.merged(try Self.changes(&random, count: 10))
            let origin = Origin(node: NodeID(rawValue: 3), epoch: Epoch(rawValue: 1))
            registry.merge(
                MemberRecord(node: origin.node, name: "three"),
                stamp: Stamp(time: HybridTime(milliseconds: 4), origin: origin))
            registry.merge(
                DepartureRecord(node: NodeID(rawValue: 2), name: "two", user: "ann"),
                stamp: Stamp(time: HybridTime(milliseconds: 5), origin: origin))
            var writer = ByteWriter()
            registry.encode(into: &writer, withDepartures: true)
            var reader = ByteReader(writer.bytes)
            let read = try Registry.decode(from: &reader, withDepartures: true)
            try reader.requireEnd()
            #expect(read == registry, "seed \(seed)")
        }
    }

    @Test("decodes an entry that waits for the creation of many generations")
    func manyGenerations() throws {
        var entry = TopicEntry(name: try TopicName("a"))
        let stamp = Stamp(time: .zero, origin: Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1)))
        for generation in 1...1_100 as ClosedRange<UInt32> {
            let change = TopicChange.changed(entry.name, generation: generation, revision: 1, settings: TopicSettings())
            entry.merge(change, stamp: stamp)
        }
        var writer = ByteWriter()
        entry.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        let decoded = try TopicEntry.decode(from: &reader)
        #expect(decoded == entry)
    }

    @Test("keeps a removed node removed, in any order of its records")
    func departures() {
        let (one, two) = (NodeID(rawValue: 1), NodeID(rawValue: 2))
        func stamp(_ time: UInt64, by node: NodeID) -> Stamp {
            Stamp(time: HybridTime(milliseconds: time), origin: Origin(node: node, epoch: Epoch(rawValue: 1)))
        }
        let facts: [(inout Registry) -> Void] = [
            { $0.merge(MemberRecord(node: one, name: "one"), stamp: stamp(1, by: one)) },
            { $0.merge(MemberRecord(node: two, name: "two"), stamp: stamp(2, by: two)) },
            { $0.merge(DepartureRecord(node: two, name: "two", user: "ann"), stamp: stamp(5, by: one)) },
            { $0.merge(DepartureRecord(node: two, name: "two", user: "bob"), stamp: stamp(4, by: one)) },
            { $0.merge(MemberRecord(node: two, name: "again"), stamp: stamp(9, by: two)) },
        ]
        var expected: Registry?
        for seed in 1...200 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            var registry = Registry()
            for fact in (facts + facts).shuffled(using: &random) { fact(&registry) }
            #expect(registry.members.keys.sorted() == [one], "seed \(seed)")
            #expect(registry.departed[two]?.record.user == "bob", "seed \(seed): the earliest word of it counts")
            if let expected { #expect(registry == expected, "seed \(seed)") }
            expected = registry
        }
    }

    @Test("keeps the owner and the settings of the earliest creation, in any order of arrival")
    func rivals() throws {
        let name = try TopicName("shared")
        let (first, second) = (
            Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1)),
            Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: 1))
        )
        func creation(_ owner: String) -> TopicChange {
            .created(
                name, generation: 1, kind: .stream, durability: .disk, owner: owner, groups: [],
                settings: TopicSettings(permission: owner == "early" ? .ownerOnly : .standard))
        }
        let changes = [
            (creation("late"), Stamp(time: HybridTime(milliseconds: 9), origin: first)),
            (creation("early"), Stamp(time: HybridTime(milliseconds: 8), origin: second)),
        ]
        for order in [changes, changes.reversed()] {
            #expect(Self.merged(order).topic(name)?.owner == "early")
            #expect(Self.merged(order).topic(name)?.settings.permission == .ownerOnly)
        }
    }

    @Test("keeps a private topic private while it receives the records of a snapshot")
    func snapshotOfPrivateTopic() throws {
        let name = try TopicName("vault")
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let first = TopicSettings(permission: .ownerOnly)
        let second = TopicSettings(retention: Retention(messages: 5), permission: .ownerOnly)
        var entry = TopicEntry(name: name)
        entry.merge(
            .created(name, generation: 1, kind: .stream, durability: .disk, owner: "ann", groups: [], settings: first),
            stamp: Stamp(time: HybridTime(milliseconds: 1), origin: origin))
        entry.merge(
            .changed(name, generation: 1, revision: 1, settings: second),
            stamp: Stamp(time: HybridTime(milliseconds: 2), origin: origin))
        var copy = TopicEntry(name: name)
        for (change, stamp) in entry.snapshotChanges {
            copy.merge(change, stamp: stamp)
            #expect(copy.live?.settings.permission == .ownerOnly)
        }
        #expect(copy == entry)
    }

    @Test("refuses generations and revisions after the last possible one")
    func last() throws {
        let name = try TopicName("t")
        let stamp = Stamp(time: .zero, origin: Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1)))
        var registry = Registry()
        registry.merge(.destroyed(name, generation: .max), stamp: stamp)
        let next = try #require(registry.entries[name]?.nextGeneration)
        let creation = TopicChange.created(
            name, generation: next, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings())
        let created = registry.merge(creation, stamp: stamp)
        #expect(created == nil && registry.topic(name) == nil)

        registry = Registry()
        registry.merge(.changed(name, generation: 1, revision: .max, settings: TopicSettings()), stamp: stamp)
        var writer = ByteWriter()
        registry.encode(into: &writer, withDepartures: false)
        #expect(throws: FormatError.invalid("revision")) {
            var reader = ByteReader(writer.bytes)
            _ = try Registry.decode(from: &reader, withDepartures: false)
        }
    }

    @Test("reports no change for a deleted topic until it is created in a later generation")
    func generations() throws {
        let name = try TopicName("again")
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        func stamp(_ time: UInt64) -> Stamp { Stamp(time: HybridTime(milliseconds: time), origin: origin) }
        func creation(_ generation: UInt32) -> TopicChange {
            .created(
                name, generation: generation, kind: .stream, durability: .disk, owner: "", groups: [],
                settings: TopicSettings())
        }
        var registry = Registry()
        let early = registry.merge(.destroyed(name, generation: 1), stamp: stamp(3))
        let dead = registry.merge(creation(1), stamp: stamp(1))
        #expect(early == nil && dead == nil)
        #expect(registry.entries[name]?.nextGeneration == 2)
        let created = registry.merge(creation(2), stamp: stamp(4))
        #expect(created?.after?.generation == 2)
        let destroyed = registry.merge(.destroyed(name, generation: 2), stamp: stamp(5))
        #expect(destroyed?.before?.generation == 2)
        #expect(registry.topic(name) == nil)
    }
}
