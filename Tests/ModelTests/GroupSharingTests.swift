import Model
import Testing

@Suite("The groups of topics in a registry")
struct GroupSharingTests {
    private let stamp = Stamp(time: .zero, origin: Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 10)))

    /// Every call allocates a new list of groups, as the decoder of records does.
    private func creation(_ name: String) throws -> TopicChange {
        let groups: [String] = (0..<100).map { "group-\($0)" }
        return .created(
            try TopicName(name), generation: 1, kind: .stream, durability: .disk, owner: "ann", groups: groups,
            settings: TopicSettings())
    }

    private func countOfLists(in registry: Registry) -> Int {
        var addresses: Set<UInt> = []
        for topic in registry.liveTopics {
            let address: UInt = topic.groups.withUnsafeBufferPointer { UInt(bitPattern: $0.baseAddress) }
            addresses.insert(address)
        }
        return addresses.count
    }

    @Test("share one list if they are equal, whether they come from records or from a checkpoint")
    func sharing() throws {
        var registry = Registry()
        for name in ["a", "b"] { registry.merge(try creation(name), stamp: stamp) }
        var entry = TopicEntry(name: try TopicName("c"))
        entry.merge(try creation("c"), stamp: stamp)
        registry.merge(entry)
        #expect(registry.liveCount == 3)
        #expect(countOfLists(in: registry) == 1)
    }
}
