import Model
import Testing

@Suite("The numbers of topics in a registry")
struct RegistryCountTests {
    @Test("match its entries after changes in any order", arguments: 1...10 as ClosedRange<UInt64>)
    func counts(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        var registry = Registry()
        for step in 0..<100 as Range<UInt32> {
            let name = try TopicName(["a", "b", "c", "$d"][Int(random.next() % 4)])
            let generation = 1 + step / 10 + UInt32(random.next() % 3)
            let changes: [TopicChange] = [
                .created(
                    name, generation: generation, kind: .stream, durability: .disk, owner: "", groups: [],
                    settings: TopicSettings()),
                .changed(name, generation: generation, revision: 1, settings: TopicSettings()),
                .destroyed(name, generation: generation),
            ]
            registry.merge(changes[Int(random.next() % 3)], stamp: .snapshotDeletion)
            if step == 60 { registry.merge(.begun) }
            #expect(registry.liveCount == registry.liveTopics.count)
            #expect(registry.publicCount == registry.liveTopics.count { !$0.name.isSystem })
            #expect(registry.deletedCount == registry.entries.count { $0.generations.isEmpty })
        }
    }
}
