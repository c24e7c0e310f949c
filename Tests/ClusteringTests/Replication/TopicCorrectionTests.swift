import Clustering
import Journal
import Model
import Testing

/// A third node replaces topics. Only the right node hears of it, and the left one keeps publishing.
@Suite("A peer that publishes to a replaced topic")
struct TopicCorrectionTests {
    private var bench = LaneBench()
    private let third = BenchLedger(node: 3)
    private let names: [TopicName]

    init() throws {
        // So many that their corrections need several frames.
        names = try (0..<600).map { try TopicName("\($0)/" + String(repeating: "x", count: 240)) }
        for name in names {
            _ = third.sequencer.create(
                name, kind: .stream, durability: .disk, owner: "ann", groups: [], settings: TopicSettings(),
                at: WallTime(milliseconds: 1_000), into: &third.batch)
        }
        let records: [Record] = third.batch.map(\.record)
        bench.left.act { _ = $1.ledger.admit(records) }
        bench.runUntilIdle()
    }

    private mutating func deleteTopics(andCreateAgain createsAgain: Bool) {
        let wall = third.wall
        for topic in third.registry.liveTopics {
            if createsAgain {
                _ = third.sequencer.replace(topic, at: wall, into: &third.batch)
            } else {
                _ = third.sequencer.destroy(topic.name, at: wall, into: &third.batch)
            }
        }
        let records: [Record] = third.batch.map(\.record)
        bench.right.act { _ = $1.ledger.admit(records) }
    }

    /// Publishes on the left node, syncs both nodes, and returns the messages' local sequence numbers.
    private mutating func publish(to topics: [TopicName]) -> [UInt64] {
        let first = bench.left.ledger.sequencer.sequence + 1
        bench.left.write { sequencer, wall, batch in
            for name in topics {
                let draft = Draft(
                    topic: name, event: "e", key: nil, publisher: "ann", source: "s", messageID: nil, timeToLive: nil,
                    payload: [49])
                _ = sequencer.publish(draft, at: wall, into: &batch)
            }
        }
        bench.left.sync()
        bench.deliverRight()
        bench.right.sync()
        return Array(first...bench.left.ledger.sequencer.sequence)
    }

    @Test("has the new topic before a message counts as replicated", arguments: [1, 600], [false, true])
    mutating func correction(topicCount: Int, losesFrames: Bool) {
        deleteTopics(andCreateAgain: true)
        let sequences = publish(to: Array(names.prefix(topicCount)))
        if losesFrames { bench.right.frames = bench.right.frames.filter { $0.count < 200 } }
        for step in 0..<10 {
            let now = MonotonicTime.zero + .milliseconds(100 * step)
            bench.deliverLeft(at: now)
            for (name, sequence) in zip(names, sequences) where sequence <= bench.left.replicatedThrough {
                #expect(bench.left.ledger.registry.topic(name)?.generation == 2)
            }
            bench.deliverRight(at: now)
            bench.right.sync()
            bench.right.advance(to: now)
        }
        #expect(bench.left.replicatedThrough >= sequences[topicCount - 1])
        let wasUnused: Bool = bench.left.sequenced.contains { $0.changesTopic && $0.transition?.after == nil }
        #expect(!wasUnused)
    }

    @Test("does not get a table's new permissions ahead of its rows")
    mutating func changedTable() {
        deleteTopics(andCreateAgain: false)
        let wall = third.wall
        _ = third.sequencer.create(
            names[0], kind: .table, durability: .disk, owner: "ann", groups: [],
            settings: TopicSettings(permission: .ownerOnly), at: wall, into: &third.batch)
        _ = third.sequencer.change(names[0], retention: nil, permission: .standard, at: wall, into: &third.batch)
        let records: [Record] = third.batch.map(\.record)
        bench.right.act { _ = $1.ledger.admit(records) }
        _ = publish(to: [names[0]])
        bench.runUntilIdle()
        #expect(bench.left.ledger.registry.topic(names[0])?.generation == 1)
    }

    @Test("gets no early deletion if there is no new topic, so that its subscribers receive the last messages")
    mutating func deletionOnly() {
        deleteTopics(andCreateAgain: false)
        let sequences = publish(to: [names[0]])
        bench.runUntilIdle()
        #expect(bench.left.replicatedThrough >= sequences[0])
        #expect(bench.left.ledger.registry.topic(names[0]) != nil)
    }
}
