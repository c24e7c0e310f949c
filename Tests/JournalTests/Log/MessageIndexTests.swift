import Journal
import Model
import Testing

private let deduplication = MessageIndex.Deduplication(window: .seconds(10))
private let empty = MessageIndexes(deduplication: deduplication).empty

extension MessageIndex {
    /// Adds a message whose position in the segment is 100 times its sequence number. Returns whether it is new.
    @discardableResult
    fileprivate mutating func add(_ item: Sequenced) -> Bool {
        guard let message = item.record.message else { preconditionFailure("the record is a message") }
        return append(
            message, of: item.record, sequence: item.sequence, segment: 1, position: Int(item.sequence) * 100,
            size: message.size + 40, holeAfter: nil)
    }

    /// Expires messages, and returns their local sequence numbers.
    fileprivate mutating func expiredSequences(at now: WallTime) -> [UInt64] {
        var sequences: [UInt64] = []
        var budget = ExpiryBudget(checks: .max, marks: .max)
        _ = expire(at: now, from: EntryPosition(), budget: &budget) { sequences.append($0.sequence) }
        return sequences
    }

    fileprivate var encoded: [UInt8] {
        var writer = ByteWriter(reservingCapacity: 256)
        encode(into: &writer)
        return writer.bytes
    }
}

@Suite("The message index of a topic")
struct MessageIndexTests {
    private var author = Author()
    private var index = empty

    @Test("finds a message by its partition and offset, also among many partitions")
    mutating func lookup() {
        let origins = (1...9).map { Origin(node: NodeID(rawValue: $0), epoch: Epoch(rawValue: 1)) }
        for origin in origins + origins { index.add(author.message(origin)) }
        let found = origins.map { index.entry(of: $0.partition, offset: 2)?.sequence }
        #expect(found == [10, 11, 12, 13, 14, 15, 16, 17, 18])
        #expect(index.entry(of: origins[8].partition, offset: 3) == nil)
    }

    @Test("does not add a message twice, even after it was dropped")
    mutating func repeated() {
        let item = author.message()
        let (first, second) = (index.add(item), index.add(item))
        var dropped: [Entry] = []
        index.dropOldest(while: { _, _ in true }, onDrop: { dropped.append($0) })
        let third = index.add(item)
        #expect(first && !second && !third)
        #expect(dropped.count == 1 && index.count == 0 && index.bytes == 0)
    }

    @Test("drops messages by their time and then their origin, whichever arrived first")
    mutating func retention() {
        index.add(author.message(.third, time: 3_000))
        index.add(author.message(.second, time: 1_000))
        index.add(author.message(.first, time: 1_000))
        var dropped: [Entry] = []
        index.dropOldest(while: { index, _ in index.count > 1 }, onDrop: { dropped.append($0) })
        #expect(dropped.map(\.sequence) == [3, 2])
    }

    @Test("hands over each dropped message before it looks at the next one")
    mutating func dropsOneByOne() {
        for _ in 0..<1_000 { index.add(author.message()) }
        var (reported, mostHeldBack) = (0, 0)
        index.dropOldest { index, _ in
            mostHeldBack = max(mostHeldBack, 1_000 - index.count - reported)
            return true
        } onDrop: { _ in
            reported += 1
        }
        #expect(reported == 1_000 && mostHeldBack == 0)
    }

    @Test("checks each entry once when it removes several batches of entries", arguments: [1, 2] as [UInt64])
    mutating func removalInBatches(step: UInt64) {
        for _ in 0..<10_000 { index.add(author.message()) }
        var checked = 0
        var (budget, next) = (SkipBudget(limit: .max), UInt64?.some(0))
        while let start = next {
            next = index.remove(inSegments: [1, 7], of: Origin.first.partition, after: start, budget: &budget) {
                entry in
                checked += 1
                return entry.sequence % step == 0
            }
        }
        let offsets: ClosedRange<UInt64> = 1...10_000
        let kept = offsets.filter { index.entry(of: Origin.first.partition, offset: $0) != nil }
        #expect(checked == 10_000 && index.count == kept.count)
        #expect(kept == offsets.filter { $0 % step != 0 })
    }

    @Test("reports each expired message once")
    mutating func expiry() {
        for expiry: Int64? in [2_000, nil, 3_000] { index.add(author.message(expiry: expiry)) }
        var expired: [[UInt64]] = []
        for time: Int64 in [1_999, 2_000, 2_000, 9_000] { expired.append(index.expiredSequences(at: .at(time))) }
        #expect(expired == [[], [1], [], [3]] && index.expiring == 0)
    }

    @Test("hides the later of two messages with the same id, unless the duplicate window has passed")
    mutating func duplicates() {
        index.add(author.message(.second, time: 2_000, id: "x"))
        index.add(author.message(.first, time: 1_000, id: "x"))
        index.add(author.message(.third, time: 60_000, id: "x"))
        let hidden = [Origin.first, .second, .third].map {
            index.entry(of: $0.partition, offset: 1)?.flags.contains(.hiddenFromHistory)
        }
        #expect(hidden == [false, true, false])
    }

    @Test("still knows its messages, their ids and their expiry after it was encoded and decoded")
    mutating func coding() throws {
        index.add(author.message(.first, time: 1_000, id: "x"))
        index.add(author.message(.first, time: 1_001, expiry: 2_000))
        var reader = ByteReader(index.encoded)
        var decoded = try MessageIndex(from: &reader, empty: empty)
        #expect(decoded.count == 2 && decoded.bytes == index.bytes)
        #expect(decoded.entry(of: Origin.first.partition, offset: 2)?.position == 200)
        decoded.add(author.message(.second, time: 1_500, id: "x"))
        #expect(decoded.entry(of: Origin.second.partition, offset: 1)?.flags.contains(.hiddenFromHistory) == true)
        let expired = decoded.expiredSequences(at: .at(2_000))
        #expect(expired == [2])
    }
}

@Suite("The message indexes of all topics")
struct MessageIndexesTests {
    private let key = TopicGeneration(name: .news, generation: 1)
    private var author = Author()
    private var indexes = MessageIndexes(deduplication: deduplication)

    /// Whether the topic's index has the compact form, which `byteCounts` leaves out.
    private var isCompact: Bool { indexes[key] != nil && indexes.byteCounts.isEmpty }

    @Test("store a single message compactly without losing anything, until a second one arrives")
    mutating func single() {
        var expected = indexes.empty
        expected.add(author.message())
        indexes[key] = expected
        #expect(isCompact && indexes[key]?.encoded == expected.encoded)
        let second = author.message()
        expected.add(second)
        indexes[key]?.add(second)
        #expect(!isCompact && indexes[key]?.encoded == expected.encoded)
        #expect(indexes.map(\.key) == [key])
    }

    @Test("count a similar size for each message id, even when an array doubles", arguments: [false, true])
    mutating func evenGrowth(hasCopies: Bool) {
        var index = indexes.empty
        var sizes: [Int] = []
        for first in stride(from: 0, to: 12_000, by: 20) {
            for number in first..<first + 20 {
                index.add(author.message(.first, id: "\(number)"))
                if hasCopies { index.add(author.message(.second, id: "\(number)")) }
            }
            indexes[key] = index
            sizes.append(indexes.byteCounts.reduce(0) { $0 + $1.bytes })
        }
        // The lists compress their newest elements in blocks, which causes small steps.
        let largestStep = zip(sizes, sizes.dropFirst()).map { $1 - $0 }.max() ?? 0
        #expect((1..<40_000).contains(largestStep))
    }

    @Test("have keys of three words")
    func keySize() { #expect(MemoryLayout<TopicGeneration>.stride == 24) }

    @Test("keep the full form for a single message that has an id or expires")
    mutating func notSingle() {
        indexes[key] = indexes.empty
        indexes[key]?.add(author.message(.first, id: "x"))
        #expect(!isCompact && indexes.needingMaintenance(in: 0..<1).isEmpty)
        indexes[key] = indexes.empty
        indexes[key]?.add(author.message(.second, expiry: 2_000))
        #expect(!isCompact && indexes.withExpiringMessages(in: 0..<1) == [key])
    }

    @Test("list a topic once while it changes its form, and not after it was removed")
    mutating func forms() {
        indexes[key] = indexes.empty
        indexes[key]?.add(author.message())
        let position = indexes.position(of: key)
        #expect(position != nil && !isCompact && indexes.map(\.key) == [key])
        indexes.shrinkAll()
        #expect(isCompact && indexes.map(\.key) == [key])
        let removed = indexes.removeValue(forKey: key)
        #expect(removed?.count == 1 && indexes.map(\.key).isEmpty)
    }
}
