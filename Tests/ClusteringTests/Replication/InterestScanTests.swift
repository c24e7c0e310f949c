import Clustering
import Journal
import Model
import Testing

@Suite("A node that receives new wildcards from a peer")
struct InterestScanTests {
    private static let interval: Duration = .milliseconds(5)

    /// Two nodes that check 10 topics per slice. The left node has published to the memory topics `a/0` to `a/24`.
    private func makeBench() throws -> LaneBench {
        var settings = ReplicationSettings()
        settings.interestScanTopics = 10
        settings.interestScanInterval = Self.interval
        var bench = LaneBench(settings)
        bench.runUntilIdle()
        for number in 0..<25 {
            try create("a/\(number)", &bench)
            try publish("a/\(number)", &bench)
        }
        return bench
    }

    private func create(_ name: String, _ bench: inout LaneBench) throws {
        let topic = try TopicName(name)
        bench.left.write { sequencer, wall, batch in
            _ = sequencer.create(
                topic, kind: .stream, durability: .memory, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch)
        }
        bench.runUntilIdle()
    }

    private func publish(_ name: String, _ bench: inout LaneBench) throws {
        let topic = try TopicName(name)
        let draft = Draft(
            topic: topic, event: "e", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: [49])
        bench.left.write { _ = $0.publish(draft, at: $1, into: &$2) }
        bench.runUntilIdle()
    }

    private func subscribe(_ text: String, id: UInt64, _ bench: inout LaneBench) throws {
        let filter = try TopicFilter(text)
        let change = InterestChange(loop: 0, id: id, added: [filter], removed: [])
        bench.right.act { $0.interested([change], in: &$1) }
        bench.runUntilIdle()
    }

    private func run(slices: ClosedRange<Int>, _ bench: inout LaneBench) {
        for slice in slices {
            let now = MonotonicTime.zero + Self.interval * slice
            bench.left.advance(to: now)
            bench.runUntilIdle(at: now)
        }
    }

    /// The last offset of the left node that the right node knows in a topic.
    private func lastOffset(_ name: String, _ bench: LaneBench) throws -> UInt64? {
        let topic = try TopicName(name)
        let partition = Partition(origin: bench.left.ledger.origin, generation: 1)
        return bench.right.ledger.highWatermark(of: MemoryPartition(topic: topic, partition: partition))
    }

    @Test("scans its topics in slices, and confirms with the offsets that they have at the end")
    func slices() throws {
        var bench = try makeBench()
        try subscribe("a/#", id: 1, &bench)
        #expect(bench.right.confirmed.isEmpty)
        let deadline = bench.left.replication.nextDeadline(after: .zero)
        #expect(deadline == MonotonicTime.zero + Self.interval)
        try publish("a/0", &bench)
        try create("a/new", &bench)
        try publish("a/new", &bench)
        run(slices: 1...2, &bench)
        #expect(bench.right.confirmed == [1])
        let offsets = try ["a/0", "a/24", "a/new"].map { try lastOffset($0, bench) }
        #expect(offsets == [2, 1, 1])
        try publish("a/0", &bench)
        let forwarded = try lastOffset("a/0", bench)
        #expect(forwarded == 3)
    }

    @Test("looks up only one slice of offsets in each step, even if all topics get messages meanwhile")
    func boundedLookups() throws {
        var bench = try makeBench()
        var totals = [bench.left.ledger.ownLookups]
        try subscribe("a/#", id: 1, &bench)
        totals.append(bench.left.ledger.ownLookups)
        for slice in 1...2 {
            for number in 0..<25 { try publish("a/\(number)", &bench) }
            run(slices: slice...slice, &bench)
            totals.append(bench.left.ledger.ownLookups)
        }
        #expect(bench.right.confirmed == [1])
        let steps: [Int] = zip(totals.dropFirst(), totals).map { $0 - $1 }
        #expect(steps == [10, 10, 5])
        let offsets = try (0..<25).map { try lastOffset("a/\($0)", bench) }
        #expect(offsets == [UInt64?](repeating: 3, count: 25))
    }

    @Test("confirms with the current offsets, whatever happens to the topics meanwhile", arguments: UInt64(1)...10)
    func changesDuringScan(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        var bench = try makeBench()
        // These names are so long that the answer has several parts.
        let longNames = (0..<200).map { "a/\($0)" + String(repeating: "x", count: 240) }
        for name in longNames {
            try create(name, &bench)
            try publish(name, &bench)
        }
        let names = try (longNames + (0..<25).map { "a/\($0)" }).map { try TopicName($0) }
        try subscribe(seed.isMultiple(of: 2) ? "a/#" : "#", id: 1, &bench)
        for slice in 1...100 where bench.right.confirmed.isEmpty {
            for name in names.shuffled(using: &random).prefix(8) {
                switch Int.random(in: 0..<4, using: &random) {
                case 0: bench.left.write { _ = $0.destroy(name, at: $1, into: &$2) }
                case 1: try create(name.text, &bench)
                default: try publish(name.text, &bench)
                }
            }
            bench.runUntilIdle()
            run(slices: slice...slice, &bench)
        }
        #expect(bench.right.confirmed == [1])
        let answer = bench.right.ledger.raised
        let expected = bench.left.ledger.highWatermarks(of: names)
        let wrong = answer.filter { !expected.contains($0) }
        let missing = expected.filter { !answer.contains($0) }
        #expect(wrong.isEmpty && missing.isEmpty)
    }

    @Test("forwards a message that it learns of only after the scan")
    func lateMessage() throws {
        var bench = try makeBench()
        try subscribe("a/#", id: 1, &bench)
        run(slices: 1...1, &bench)
        let ledger = bench.left.ledger
        let draft = Draft(
            topic: try TopicName("a/0"), event: "e", key: nil, publisher: "", source: "", messageID: nil,
            timeToLive: nil, payload: [49])
        var late: [Sequenced] = []
        _ = ledger.sequencer.publish(draft, at: ledger.wall, into: &late)
        run(slices: 2...2, &bench)
        #expect(bench.right.confirmed == [1])
        bench.left.act { $0.sequenced(late, in: &$1) }
        bench.runUntilIdle()
        let last = try #require(bench.right.sequenced.last)
        #expect(last.record.message?.offset == 2 && !last.isLost)
    }

    @Test("needs only one more scan for all wildcards that arrive during a scan")
    func merging() throws {
        var bench = try makeBench()
        for id in 1...100 as ClosedRange<UInt64> { try subscribe("+/z\(id)", id: id, &bench) }
        run(slices: 1...2, &bench)
        #expect(bench.right.confirmed == [1])
        // Two scans of 25 topics and the 99 merged filters take 15 slices, counted from 0.
        run(slices: 3...14, &bench)
        #expect(bench.right.confirmed.count == 100)
    }

    @Test("does not scan deleted topics, or topics without messages")
    func skipping() throws {
        var bench = try makeBench()
        for number in 0..<20 {
            let topic = try TopicName("a/\(number)")
            bench.left.write { _ = $0.destroy(topic, at: $1, into: &$2) }
            try create("empty/\(number)", &bench)
        }
        try subscribe("#", id: 1, &bench)
        #expect(bench.right.confirmed == [1])
        let offset = try lastOffset("a/24", bench)
        #expect(offset == 1)
    }

    @Test("does not scan the topics that are outside the first levels of a wildcard")
    func range() throws {
        var bench = try makeBench()
        for name in ["b", "b/1", "b-1"] {
            try create(name, &bench)
            try publish(name, &bench)
        }
        try subscribe("b/#", id: 1, &bench)
        #expect(bench.right.confirmed == [1])
        let offsets = try ["b", "b/1"].map { try lastOffset($0, bench) }
        #expect(offsets == [1, 1])
    }

    @Test("frees a small change itself, but leaves all filters of a dead peer to another thread")
    func garbage() throws {
        var bench = try makeBench()
        let before = bench.left.garbageCount
        try subscribe("a/1", id: 1, &bench)
        #expect(bench.left.garbageCount == before)
        let peer = bench.right.ledger.origin.node
        bench.left.act { $0.reachable(peer, false, in: &$1) }
        #expect(bench.left.garbageCount == before + 1)
    }

    @Test("needs no scan for a filter without wildcards")
    func exact() throws {
        var bench = try makeBench()
        try subscribe("a/24", id: 1, &bench)
        #expect(bench.right.confirmed == [1])
        let offset = try lastOffset("a/24", bench)
        #expect(offset == 1)
    }

    @Test("looks up the offsets of exact names in slices, and reports each once", arguments: ["none/+", "a/#", "#"])
    func manyExactNames(wildcard: String) throws {
        var bench = try makeBench()
        // The following changes pile up behind this scan.
        try subscribe("+/first", id: 1, &bench)
        for number in 0..<25 { try subscribe("a/\(number)", id: UInt64(number) + 2, &bench) }
        try subscribe(wildcard, id: 27, &bench)
        var rounds: UInt64 = 0
        for slice in 1...20 where bench.right.confirmed.count < 27 {
            for number in 0..<25 { try publish("a/\(number)", &bench) }
            rounds += 1
            let before = bench.left.ledger.ownLookups
            run(slices: slice...slice, &bench)
            #expect(bench.left.ledger.ownLookups - before <= 10)
        }
        #expect(bench.right.confirmed.count == 27)
        #expect(bench.right.ledger.raised.map(\.offset) == [UInt64](repeating: 1 + rounds, count: 25))
    }
}
