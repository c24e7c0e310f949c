import Clustering
import Journal
import Model
import Testing

@Suite("A snapshot of the registry")
struct RegistrySnapshotTests {
    @Test("brings a topic before its dead-letter topic")
    func order() throws {
        var bench = LaneBench()
        let names = [try TopicName("work"), try TopicName("$dead/work")]
        bench.right.write { sequencer, wall, batch in
            for name in names {
                _ = sequencer.create(
                    name, kind: .stream, durability: .disk, owner: "ann", groups: [], settings: TopicSettings(),
                    at: wall, into: &batch)
            }
        }
        bench.upgradeRight()
        bench.runUntilIdle()
        let chunk = JournalChunk(next: 3, isAtEnd: true, needsSnapshot: true)
        for (purpose, _) in bench.right.reads { bench.right.act { $0.chunk(chunk, for: purpose, in: &$1) } }
        bench.runUntilIdle()
        let received: [TopicName] = bench.left.sequenced.compactMap { $0.transition?.name }
        #expect(received == names)
    }
}
