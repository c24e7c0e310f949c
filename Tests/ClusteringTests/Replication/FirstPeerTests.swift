import Clustering
import Journal
import Model
import Testing

@Suite("A single node that gets its first peer")
struct FirstPeerTests {
    private var bench = LaneBench()

    init() {
        (bench.left, bench.right) = (LaneEnd(node: 1), LaneEnd(node: 2))
        bench.left.replication = Replication(
            settings: ReplicationSettings(), own: bench.left.ledger.origin, vector: VersionVector(), sequence: 0,
            members: 1)
    }

    private mutating func connect() {
        let (left, right) = (bench.left, bench.right)
        bench.left.act { $0.opened(right.id, boot: right.boot, in: &$1) }
        bench.right.act { $0.opened(left.id, boot: left.boot, in: &$1) }
        bench.runUntilIdle()
    }

    /// Creates a topic with one message on the left node.
    private mutating func add(_ name: String, _ durability: TopicDefinition.Durability, bytes: Int = 1) throws {
        let draft = Draft(
            topic: try TopicName(name), event: "e", key: nil, publisher: "", source: "", messageID: nil,
            timeToLive: nil, payload: [UInt8](repeating: 49, count: bytes))
        bench.left.write { sequencer, wall, batch in
            _ = sequencer.create(
                draft.topic, kind: .stream, durability: durability, owner: "", groups: [], settings: TopicSettings(),
                at: wall, into: &batch)
            _ = sequencer.publish(draft, at: wall, into: &batch)
        }
        bench.left.sync()
        bench.runUntilIdle()
    }

    @Test("reports the offsets of the memory topics that it published to before and after")
    mutating func offsets() throws {
        try add("before", .memory)
        connect()
        try add("after", .memory)
        let change = InterestChange(loop: 0, id: 1, added: [.everything], removed: [])
        bench.right.act { $0.interested([change], in: &$1) }
        bench.runUntilIdle()
        let partition = Partition(origin: bench.left.ledger.origin, generation: 1)
        for name in ["before", "after"] {
            let offset = bench.right.ledger.sequencer.highWatermark(of: try TopicName(name), partition)
            #expect(offset == 1, "\(name)")
        }
    }

    @Test("reads older records from the log")
    mutating func shortTail() throws {
        try add("large", .disk, bytes: 300_000)
        connect()
        #expect(bench.left.reads.count == 1)
    }

    @Test("keeps more records in memory from then on")
    mutating func fullTail() throws {
        connect()
        try add("large", .disk, bytes: 300_000)
        #expect(bench.left.reads.isEmpty)
        #expect(bench.right.ledger.vector == bench.left.ledger.vector)
    }
}
