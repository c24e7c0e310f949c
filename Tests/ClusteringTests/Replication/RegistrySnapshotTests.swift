import Clustering
import Journal
import Model
import Testing

@Suite("A snapshot of the registry")
struct RegistrySnapshotTests {
    /// Creates the topics on the right node, which then starts to send a snapshot to the left one.
    private func benchWithSnapshot(of names: [TopicName]) -> LaneBench {
        var bench = LaneBench()
        bench.right.write { sequencer, wall, batch in
            for name in names {
                _ = sequencer.create(
                    name, kind: .stream, durability: .disk, owner: "ann", groups: [], settings: TopicSettings(),
                    at: wall, into: &batch)
            }
        }
        bench.upgradeRight()
        bench.runUntilIdle()
        let chunk = JournalChunk(next: UInt64(names.count + 1), isAtEnd: true, needsSnapshot: true)
        for (purpose, _) in bench.right.reads { bench.right.act { $0.chunk(chunk, for: purpose, in: &$1) } }
        bench.runUntilIdle()
        return bench
    }

    @Test("brings a topic before its dead-letter topic")
    func order() throws {
        let names = [try TopicName("work"), try TopicName("$dead/work")]
        let bench = benchWithSnapshot(of: names)
        let received: [TopicName] = bench.left.sequenced.compactMap { $0.transition?.name }
        #expect(received == names)
    }

    @Test("searches a large registry in several steps, and keeps the order", arguments: ["rooms", "$dead/rooms"])
    func steps(prefix: String) throws {
        let many: [TopicName] = try (0..<9_000).map { try TopicName("\(prefix)/\($0)") }
        let names = many + [try TopicName("$dead/work"), try TopicName("work")]
        var bench = benchWithSnapshot(of: names)
        var (now, steps) = (MonotonicTime.zero, 0)
        while bench.left.ledger.registry.liveCount < names.count, steps < 10 {
            now = bench.right.replication.nextDeadline(after: now)
            bench.right.advance(to: now)
            bench.runUntilIdle(at: now)
            steps += 1
        }
        #expect(steps == 2)
        #expect(now <= .zero + .milliseconds(2), "the snapshot must not wait for the periodic tasks")
        #expect(bench.right.replication.nextDeadline(after: now) > now + .milliseconds(1))
        let received: [TopicName] = bench.left.sequenced.compactMap { $0.transition?.name }
        let expected = names.filter { $0.deadLetterSource == nil } + names.filter { $0.deadLetterSource != nil }
        let isInOrder = received == expected
        #expect(isInOrder)
    }

    @Test("is created on demand, but shows the registry as it was at the start")
    func onDemand() throws {
        let stamp = Stamp(time: HybridTime(milliseconds: 1, counter: 0), origin: BenchLedger(node: 1).origin)
        let names: [TopicName] = try (0..<5_000).map { try TopicName("rooms/\($0)") }
        var registry = Registry()
        for name in names {
            let creation = TopicChange.created(
                name, generation: 1, kind: .stream, durability: .disk, owner: "ann", groups: [],
                settings: TopicSettings())
            registry.merge(creation, stamp: stamp)
        }
        registry.merge(PurgeRecord.begun)
        for name in names.prefix(100) { registry.merge(TopicChange.destroyed(name, generation: 1), stamp: stamp) }
        var queue = ItemQueue()
        queue.append(snapshotOf: registry)
        #expect(queue.count < 100)
        var expected = Registry()
        for purge in registry.purges { expected.merge(purge) }
        for entry in registry.entries { expected.merge(entry) }
        for name in names { registry.merge(TopicChange.destroyed(name, generation: 1), stamp: stamp) }
        var received = Registry()
        while case .record(let record)? = queue.first {
            queue.removeFirst()
            if case .topic(let change) = record.body { received.merge(change, stamp: stamp) }
            if case .purge(let purge) = record.body { received.merge(purge) }
        }
        #expect(received.liveCount == 4_900 && received.forgottenCount == 100)
        #expect(received == expected)
    }
}
