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

    private var listedCount: Int {
        let topics = bench.left.replication.publishedTopics
        return Array(sequence(first: 0) { topics.next(after: $0)?.number }).count - 1
    }

    @Test("lists its topics in steps, and confirms a wildcard only with all offsets", arguments: ["#", "a/+"])
    mutating func manyTopics(wildcard: String) throws {
        var settings = ReplicationSettings()
        settings.interestScanTopics = 10
        bench.left.replication = Replication(
            settings: settings, own: bench.left.ledger.origin, vector: VersionVector(), sequence: 0, members: 1)
        for number in 0..<45 { try add("a/\(number)", .memory) }
        connect()
        #expect(listedCount == 10)
        let deleted = try TopicName("a/40")
        bench.left.write { _ = $0.destroy(deleted, at: $1, into: &$2) }
        try add("a/new", .memory)
        for (id, filter) in [(1, "a/44"), (2, wildcard)] as [(UInt64, String)] {
            let change = InterestChange(loop: 0, id: id, added: [try TopicFilter(filter)], removed: [])
            bench.right.act { $0.interested([change], in: &$1) }
            bench.runUntilIdle()
        }
        #expect(bench.right.confirmed == [1])
        var now = MonotonicTime.zero
        for _ in 0..<10 where bench.right.confirmed.count < 2 {
            let before = listedCount
            now = bench.left.replication.nextDeadline(after: now)
            bench.left.advance(to: now)
            bench.runUntilIdle(at: now)
            #expect(listedCount - before <= 10)
        }
        #expect(bench.right.confirmed == [1, 2] && listedCount == 45)
        #expect(bench.right.ledger.raised.count == 45)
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
