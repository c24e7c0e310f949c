import Journal
import Model
import Simulator
import Testing

@Suite("The segments of a log")
struct SegmentsTests {
    private var segments = Segments()

    @Test("end in the newest one, and never use a number twice")
    mutating func order() {
        #expect(segments.active == nil && segments.end == .start)
        segments.append(firstSequence: 1, size: 100)
        segments.append(firstSequence: 7, size: 32)
        #expect(segments.order == [1, 2] && segments.end == LogLocation(segment: 7, length: 32))
        segments.remove(2)
        #expect(segments.active?.firstSequence == 1 && !segments.contains(2))
        segments.append(firstSequence: 9, size: 32)
        #expect(segments.all.map(\.number) == [1, 3])
    }

    @Test("ignore a dropped message whose segment no longer exists")
    mutating func liveBytes() {
        segments.append(firstSequence: 1, size: 100)
        segments[1].liveBytes = 60
        segments.subtractLiveBytes(20, from: 1)
        segments.subtractLiveBytes(20, from: 5)
        #expect(segments[1].liveBytes == 40 && segments.find(5) == nil)
    }

    @Test("truncate the active file after a failed append, and only then")
    mutating func tail() throws {
        let storage = MemoryStorage()
        segments.append(firstSequence: 1, size: 3)
        let name = segments[1].name
        try storage.create(name)
        try storage.append([1, 2, 3, 4, 5], to: name)
        try segments.cleanTail(in: storage)
        #expect(try storage.size(of: name) == 5)
        segments.markTailDirty()
        try segments.cleanTail(in: storage)
        #expect(try storage.size(of: name) == 3 && !segments.isTailDirty)
    }

    @Test("forget a failed append when the active segment is deleted")
    mutating func deletedTail() {
        segments.append(firstSequence: 1, size: 100)
        segments.append(firstSequence: 7, size: 100)
        segments.markTailDirty()
        segments.remove(1)
        #expect(segments.isTailDirty)
        segments.remove(2)
        #expect(!segments.isTailDirty)
    }
}

@Suite("The cache of new records")
struct RecordCacheTests {
    private var author = Author(sequence: 10)

    @Test("drops the oldest records over its limit, but keeps the newest")
    mutating func limit() {
        var cache = RecordCache(after: 10)
        let records = [author.message(), author.message(), author.message()]
        cache.append(records, limit: 1 << 20)
        #expect(cache.count == 3 && cache.floor == 10 && cache.record(at: 11)?.sequence == 11)
        cache.append([author.message()], limit: 1)
        #expect(cache.count == 1 && cache.floor == 13)
        #expect(cache.record(at: 13) == nil && cache[cache.firstIndex(from: 12)].sequence == 14)
    }

    @Test("keeps an eighth as many records while the node is short of memory")
    mutating func shortage() {
        var cache = RecordCache(after: 10)
        cache.append((0..<1_000).map { _ in author.message() }, limit: 100_000)
        let usual = cache.count
        cache.isShortOfMemory = true
        cache.append([author.message()], limit: 100_000)
        #expect(usual < 1_000 && cache.count == usual / 8)
    }

    @Test("drops old registry changes early, but only those before its oldest message")
    mutating func leadingChanges() {
        let limit = RecordCache.leadingChangeLimit
        var cache = RecordCache(after: 10)
        cache.append((0..<limit + 5).map { _ in author.creation() }, limit: .max)
        #expect(cache.count == limit && cache.floor == 15)
        let message = author.message()
        cache.append([message], limit: .max)
        cache.append((0..<2 * limit).map { _ in author.creation() }, limit: .max)
        #expect(cache.count == 2 * limit + 1)
        #expect(cache.floor == message.sequence - 1)
    }
}

@Suite("The memory of all ring buffers")
struct RingUsageTests {
    private let news = TopicGeneration(name: .news, generation: 1)

    @Test("returns the oldest messages while it is over the limit")
    func limit() {
        var usage = RingUsage(limit: 1_000)
        for sequence in 1...10 { usage.append(news, owner: "u\(sequence)", sequence: UInt64(sequence), change: 100) }
        let atLimit = usage.popExcess()
        usage.append(news, owner: "ann", sequence: 11, change: 120)
        let first = usage.popExcess()
        // The caller reports what it has dropped.
        usage.subtract(100, owner: "u1")
        let second = usage.popExcess()
        usage.subtract(100, owner: "u2")
        let belowLimit = usage.popExcess()
        #expect(atLimit == nil && belowLimit == nil)
        #expect(first?.sequence == 1)
        #expect(second?.sequence == 2)
        #expect(usage.bytes == 920)
    }

    @Test("keeps the order if an owner has several messages in a row")
    func consecutiveMessages() {
        var usage = RingUsage(limit: 1_000)
        for sequence in 1...120 {
            usage.append(news, owner: "u\(sequence / 3 % 20)", sequence: UInt64(sequence), change: 10)
        }
        let sequences = (0...120).compactMap { _ in usage.popExcess()?.sequence }
        let expected = [UInt64](1...120)
        #expect(sequences == expected)
    }

    @Test("returns the messages of the largest owner first")
    func largestOwner() {
        var usage = RingUsage(limit: 1_000)
        usage.append(news, owner: "ann", sequence: 1, change: 300)
        for sequence in 2...9 { usage.append(news, owner: "eve", sequence: UInt64(sequence), change: 100) }
        let first = usage.popExcess()
        usage.subtract(100, owner: "eve")
        usage.append(news, owner: "bob", sequence: 10, change: 100)
        let second = usage.popExcess()
        #expect(first?.sequence == 2)
        #expect(second?.sequence == 3)
    }

    @Test("removes dropped messages from its lists when they are the majority")
    func dropped() {
        var usage = RingUsage(limit: 1_000)
        for sequence in 1...2_000 { usage.append(news, owner: "ann", sequence: UInt64(sequence), change: 300) }
        #expect(!usage.isMostlyDropped)
        usage.subtract(1_990 * 300, owner: "ann")
        #expect(usage.isMostlyDropped)
        usage.removeDropped { $0.sequence > 1_990 }
        let next = usage.popExcess()
        #expect(!usage.isMostlyDropped && next?.sequence == 1_991)
    }

    @Test("keeps the order across owners when it removes dropped messages, and skips owners without messages")
    func orderAfterRemoval() {
        var usage = RingUsage(limit: 1_000)
        for sequence in 1...40 {
            usage.append(news, owner: "u\(sequence % 20)", sequence: UInt64(sequence), change: 50)
        }
        usage.subtract(50, owner: "u1")
        usage.removeDropped { $0.sequence != 1 }
        usage.subtract(100, owner: "u3")
        let sequences = (0..<4).map { _ in usage.popExcess()?.sequence }
        #expect(sequences == [2, 4, 5, 6])
    }
}

@Suite("The epochs in a log")
struct EpochsTests {
    private let old = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1 << 16))
    private let new = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 2 << 16))

    @Test("end when their node has a newer one")
    func ended() {
        var epochs = Epochs()
        epochs.observe(old, at: HybridTime(milliseconds: 1_000, counter: 0))
        #expect(epochs.ended(before: .at(5_000)).isEmpty)
        epochs.observe(new, at: HybridTime(milliseconds: 2_000, counter: 0))
        #expect(epochs.ended(before: .at(5_000)) == [old] && epochs.ended(before: .at(1_000)).isEmpty)
        // A late record extends the time of the old epoch. A record with an earlier time changes nothing.
        epochs.observe(old, at: HybridTime(milliseconds: 3_000, counter: 0))
        epochs.observe(old, at: .zero)
        #expect(epochs.ended(before: .at(3_000)).isEmpty && epochs.ended(before: .at(3_001)) == [old])
    }

    @Test("keep the newest time of each, however their records alternate")
    func alternating() {
        var (epochs, expected, random) = (Epochs(), [Origin: HybridTime](), RandomSource(seed: 1))
        for _ in 0..<200 {
            let origin = Bool.random(using: &random) ? old : new
            if Int.random(in: 0..<10, using: &random) == 0 {
                epochs.forget(origin)
                expected[origin] = nil
            } else {
                let time = HybridTime(rawValue: random.next())
                epochs.observe(origin, at: time)
                expected[origin] = max(expected[origin] ?? time, time)
            }
            #expect(epochs.lastTimes == expected)
        }
    }

    @Test("stay forgotten up to the highest forgotten epoch")
    func forgotten() {
        var epochs = Epochs(forgotten: [old.node: new.epoch])
        epochs.observe(old, at: .zero)
        epochs.forget(old)
        #expect(epochs.lastTimes.isEmpty && epochs.forgotten == [old.node: new.epoch])
    }
}

@Suite("The synced position of a log")
struct SyncProgressTests {
    @Test("never decreases when syncs finish out of order")
    func order() {
        var progress = SyncProgress()
        progress.advance(to: LogLocation(segment: 7, length: 50), through: 9)
        progress.advance(to: LogLocation(segment: 1, length: 900), through: 6)
        #expect(progress.location == LogLocation(segment: 7, length: 50) && progress.through == 9)
    }
}

@Suite("The files of compactions")
struct CompactionProgressTests {
    @Test("keep the newest checkpoint when an older one is written later")
    func checkpoints() {
        var progress = CompactionProgress()
        progress.adopt(checkpoint: "b", through: 8)
        progress.adopt(checkpoint: "a", through: 5)
        #expect(progress.checkpoint == "b" && progress.checkpointed == 8)
        progress.adopt(checkpoint: "c", through: 8)
        #expect(progress.checkpoint == "c")
    }
}

@Suite("The disk reserve")
struct DiskReserveTests {
    @Test("is released once, and counts the disk as full until twice its size is free")
    func refill() throws {
        let storage = MemoryStorage()
        var reserve = DiskReserve(size: 8_192)
        try reserve.open(in: storage)
        #expect(storage.size == 8_192 && !reserve.isShortOfSpace)
        let releases = [try reserve.release(in: storage), try reserve.release(in: storage)]
        #expect(releases == [true, false] && storage.size == 0)
        storage.capacity = 5_000
        try reserve.refill(in: storage)
        #expect(storage.size == 4_096 && reserve.isShortOfSpace)
        storage.capacity = 4_096 + 2 * 8_192
        try reserve.refill(in: storage)
        #expect(try storage.size(of: Log.reserveFileName) == 8_192)
        #expect(!reserve.isShortOfSpace)
    }
}
