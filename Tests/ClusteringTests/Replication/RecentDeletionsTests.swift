import Clustering
import Journal
import Model
import Testing

@Suite("A peer with a full disk")
struct RecentDeletionsTests {
    private var bench = LaneBench()
    private var now = MonotonicTime.zero
    private let topics: [TopicName]

    private var peerRegistry: Registry { bench.right.ledger.registry }

    init() throws {
        let padding = String(repeating: "x", count: TopicName.maximumLength - 3)
        topics = try (100..<200).map { try TopicName("\($0)" + padding) }
        fillDisk()
    }

    /// Gives both nodes 100 topics with the longest names. Then the right node's disk fills up.
    private mutating func fillDisk() {
        create(topics)
        bench.runUntilIdle()
        bench.right.replication.isAccepting = false
        exchangeHeartbeats()
    }

    private mutating func create(_ names: [TopicName], groups: [String] = []) {
        bench.left.write { sequencer, wall, batch in
            for name in names {
                _ = sequencer.create(
                    name, kind: .stream, durability: .disk, owner: "", groups: groups, settings: TopicSettings(),
                    at: wall, into: &batch)
            }
        }
    }

    private mutating func delete(_ names: [TopicName]) {
        bench.left.write { sequencer, wall, batch in
            for name in names { _ = sequencer.destroy(name, at: wall, into: &batch) }
        }
        bench.left.sync()
    }

    private mutating func exchangeHeartbeats(losingFirst lostCount: Int = 0) {
        for step in 0..<12 {
            now = now + .milliseconds(300)
            bench.right.advance(to: now)
            bench.left.advance(to: now)
            if step < lostCount { bench.left.frames = [] }
            bench.runUntilIdle(at: now)
        }
    }

    @Test("gets every deletion although frames are lost, and the other records once it has recovered")
    mutating func deletions() throws {
        try bench.left.publishKilobytes(3)
        delete(topics)
        exchangeHeartbeats(losingFirst: 2)
        #expect(peerRegistry.liveCount == 0)
        bench.right.replication.isAccepting = true
        exchangeHeartbeats()
        #expect(bench.right.ledger.vector == bench.left.ledger.vector)
        #expect(peerRegistry.sortedEntries == bench.left.ledger.registry.sortedEntries)
    }

    @Test("writes each deletion once, and none for a topic that it never had")
    mutating func reserve() throws {
        let (unknown, before) = (try TopicName("unknown"), bench.right.sequenced.count)
        create([unknown])
        delete([unknown, topics[0]])
        exchangeHeartbeats()
        #expect(bench.right.sequenced.count == before + 1)
    }

    @Test("waits for the original deletion of a topic that it does not know to be private")
    mutating func privateTopic() throws {
        let ownerOnly = try #require(PermissionMask(rawValue: 127 << 7))
        let name = topics[0]
        bench.left.write { sequencer, wall, batch in
            _ = sequencer.change(name, retention: nil, permission: ownerOnly, at: wall, into: &batch)
        }
        delete(topics)
        exchangeHeartbeats()
        let names: [TopicName] = peerRegistry.liveTopics.map { $0.name }
        #expect(names == [name])
    }

    @Test("gets the deletion of a topic whose description exceeds the usual size of a frame")
    mutating func largeTopic() throws {
        let large = try TopicName("large")
        bench.right.replication.isAccepting = true
        create([large], groups: (0..<TopicDefinition.maximumGroups).map { "\($0)" + String(repeating: "x", count: 64) })
        exchangeHeartbeats()
        bench.right.replication.isAccepting = false
        exchangeHeartbeats()
        #expect(peerRegistry.topic(large) != nil)
        delete([large])
        exchangeHeartbeats()
        #expect(peerRegistry.topic(large) == nil)
    }

    @Test("waits for the original deletions if it runs a version that cannot check the copies")
    mutating func olderPeer() {
        bench = LaneBench(rightVersions: WireVersions(2...15))
        now = .zero
        fillDisk()
        delete(topics)
        exchangeHeartbeats()
        #expect(peerRegistry.liveCount == topics.count)
        bench.right.replication.isAccepting = true
        exchangeHeartbeats()
        #expect(peerRegistry.liveCount == 0)
    }

    @Test("does not find the name of a replaced topic unused")
    mutating func replacedTopic() {
        delete(topics)
        create([topics[0]])
        exchangeHeartbeats()
        let names: [TopicName] = peerRegistry.liveTopics.map { $0.name }
        #expect(names == [topics[0]])
    }
}
