import Model
import Testing

@Suite("A registry that forgets the names of deleted topics")
struct ForgottenNamesTests {
    private enum Change {
        case topic(TopicChange, Stamp)
        case purge(PurgeRecord)
    }

    private static let names = ["a", "b", "c"]

    /// Creations, changes and deletions of a few topics. Some deletions name the topic only by its fingerprint (a hash
    /// of its name).
    private static func changes(_ random: inout RandomSource, count: Int) throws -> [Change] {
        try (0..<count).map { index in
            let name = try TopicName(names.randomElement(using: &random)!)
            let generation = UInt32.random(in: 1...3, using: &random)
            let stamp = stamp(.random(in: 1...5, using: &random), UInt16(index))
            switch Int.random(in: 0..<6, using: &random) {
            case 0: return .topic(.destroyed(name, generation: generation), stamp)
            case 1: return .purge(.forgotten(TopicFingerprint(name), generation: generation))
            case 2:
                let settings = TopicSettings(retention: Retention(messages: UInt64(index)))
                return .topic(.changed(name, generation: generation, revision: 1, settings: settings), stamp)
            default: return .topic(created(name, generation), stamp)
            }
        }
    }

    private static func stamp(_ milliseconds: UInt64, _ counter: UInt16 = 0) -> Stamp {
        Stamp(
            time: HybridTime(milliseconds: milliseconds, counter: counter),
            origin: Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 7)))
    }

    private static func created(_ name: TopicName, _ generation: UInt32) -> TopicChange {
        .created(
            name, generation: generation, kind: .stream, durability: .disk, owner: "", groups: [],
            settings: TopicSettings())
    }

    private static func merged(_ changes: [Change]) -> Registry {
        var registry = Registry()
        for change in changes {
            switch change {
            case .topic(let change, let stamp): registry.merge(change, stamp: stamp)
            case .purge(let purge): registry.merge(purge)
            }
        }
        return registry
    }

    @Test("reaches the same state wherever the purge comes among the changes")
    func lattice() throws {
        for seed in 1...500 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            let changes = try Self.changes(&random, count: 12) + [.purge(.begun)]
            let expected = Self.merged(changes)
            #expect(expected.deletedCount == 0, "seed \(seed)")
            #expect(Self.merged(changes.shuffled(using: &random)) == expected, "seed \(seed): not commutative")
            #expect(Self.merged(changes + changes.shuffled(using: &random)) == expected, "seed \(seed): not idempotent")
        }
    }

    @Test("has the same topics as a registry that keeps the names, and gives new topics the same generations")
    func sameTopics() throws {
        for seed in 1...500 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            let changes = try Self.changes(&random, count: 12).filter { if case .topic = $0 { true } else { false } }
            let (keeping, forgetting) = (Self.merged(changes), Self.merged([.purge(.begun)] + changes))
            #expect(keeping.liveTopics == forgetting.liveTopics, "seed \(seed)")
            for name in try Self.names.map({ try TopicName($0) }) {
                #expect(keeping.ended(name) == forgetting.ended(name), "seed \(seed)")
                #expect(keeping.entry(name) == forgetting.entry(name), "seed \(seed)")
            }
        }
    }

    @Test("is the same after it is sent to a new node, or encoded and decoded")
    func snapshot() throws {
        for seed in 1...200 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            let registry = Self.merged(try Self.changes(&random, count: 12) + [.purge(.begun)])
            let snapshot =
                registry.sortedEntries.flatMap(\.snapshotChanges).map { Change.topic($0.change, $0.stamp) }
                + registry.purges.map { .purge($0) }
            #expect(Self.merged(snapshot.shuffled(using: &random)) == registry, "seed \(seed)")
            #expect(registry.purges.allSatisfy { registry.knows($0) }, "seed \(seed)")
            var writer = ByteWriter()
            registry.encode(into: &writer, withDepartures: true, withSchedules: true, withPurges: true)
            var reader = ByteReader(writer.bytes)
            let read = try Registry.decode(from: &reader, withDepartures: true, withSchedules: true, withPurges: true)
            try reader.requireEnd()
            #expect(read == registry, "seed \(seed)")
        }
    }

    @Test("deletes a topic when it receives only the fingerprint of the deleted name")
    func deletedByFingerprint() throws {
        let name = try TopicName("a")
        var registry = Registry()
        registry.merge(Self.created(name, 1), stamp: Self.stamp(1))
        let deletion = PurgeRecord.forgotten(TopicFingerprint(name), generation: 1)
        #expect(!registry.knows(deletion))
        let transition = registry.merge(deletion)
        #expect(transition?.before?.generation == 1 && transition?.after == nil)
        #expect(registry.knows(deletion))
        registry.merge(Self.created(name, 1), stamp: Self.stamp(1))
        #expect(registry.topic(name) == nil && registry.entry(name)?.nextGeneration == 2)
    }

    @Test("keeps no name of ten thousand deleted topics, and lets each be created again")
    func many() throws {
        var registry = Registry()
        let names = try (0..<10_000).map { try TopicName("job/\($0)") }
        for (index, name) in names.enumerated() {
            if index == names.count / 2 { registry.merge(.begun) }
            registry.merge(Self.created(name, 1), stamp: Self.stamp(1))
            registry.merge(.destroyed(name, generation: 1), stamp: Self.stamp(2))
        }
        #expect(registry.entries.isEmpty && registry.forgottenCount == names.count)
        #expect(names.allSatisfy { registry.ended($0) == 1 })
        for name in names { registry.merge(Self.created(name, 2), stamp: Self.stamp(3)) }
        #expect(registry.liveCount == names.count && registry.forgottenCount == 0)
    }

    @Test("uses the first 96 bits of SHA-256 as a fingerprint")
    func fingerprint() throws {
        let expected: [(name: String, high: UInt64, low: UInt32)] = [
            ("abc", 0xba78_16bf_8f01_cfea, 0x4141_40de),
            (String(repeating: "x", count: 56), 0x04c2_6261_370e_e754, 0x1549_d16d),
            (String(repeating: "a/", count: 120) + "end", 0x6d43_5cd1_a490_e7fd, 0xa52b_45e5),
        ]
        for (name, high, low) in expected {
            #expect(TopicFingerprint(try TopicName(name)) == TopicFingerprint(high: high, low: low), "\(name)")
        }
    }
}
