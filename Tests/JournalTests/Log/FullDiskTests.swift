import Journal
import Model
import Simulator
import Testing

@Suite("A log on a full disk")
struct FullDiskTests {
    private var author = Author()
    private let storage = MemoryStorage()
    /// Messages expire after ten seconds.
    private let retention = Retention(seconds: 10)

    private func settings(segment: Int = 2_000, reserve: Int = 8_192) -> LogSettings {
        var settings = LogSettings.small
        settings.segmentBytes = segment
        settings.reserveBytes = reserve
        return settings
    }

    /// Appends until the disk is full, and frees the reserve.
    private mutating func fill(_ log: inout Log) throws {
        storage.capacity = storage.size + 20_000
        for _ in 0..<1_000 {
            do { try log.store([author.message()]) } catch StorageError.full {
                storage.capacity = storage.size
                return
            }
        }
        Issue.record("the disk was never full")
    }

    @Test("has space again once its messages have expired", arguments: [2_000, 1 << 20])
    mutating func expired(segment: Int) throws {
        var log = try Log.open(storage, settings: settings(segment: segment)).log
        try log.store([author.creation(retention: retention)])
        try fill(&log)
        #expect(log.isShortOfSpace)
        _ = try log.compact(at: .at(2_000))
        #expect(log.isShortOfSpace)
        #expect(try log.follow().messages.count > 10)
        #expect(try log.compact(at: .at(20_000)).dropped > 0)
        #expect(!log.isShortOfSpace)
        let last = author.message(time: 20_000)
        try log.store([last])
        for _ in 0..<2 {
            #expect(try log.follow(at: .at(20_000)).sequences == [last.sequence])
            log = try Log.open(storage, settings: settings(segment: segment)).log
            #expect(log.registry.topic(.news) != nil && log.vector[.first, Slot(of: .news)] == last.record.position)
        }
    }

    @Test("needs no free space to delete segments that its last checkpoint covers")
    mutating func covered() throws {
        var log = try Log.open(storage, settings: settings(reserve: 0)).log
        try log.store([author.creation(retention: retention)])
        for _ in 0..<100 { try log.store([author.message()]) }
        _ = try log.compact(at: .at(2_000))
        try fill(&log)
        let before = storage.size
        #expect(try log.compact(at: .at(20_000)).dropped > 0)
        #expect(storage.size < before)
        let (reopened, recovered) = try Log.open(storage, settings: settings(reserve: 0))
        #expect(recovered.holes.isEmpty && recovered.truncated == nil && reopened.vector == log.vector)
    }

    @Test("uses its reserve for the deletion of a topic and the records before it, but not for other messages")
    mutating func deletion() throws {
        var log = try Log.open(storage, settings: settings()).log
        try log.store([author.creation()])
        try fill(&log)
        let waiting = [author.message(), author.destruction()]
        #expect(throws: StorageError.full) { try log.append([waiting[0]]) }
        #expect(waiting.map(\.record.makesRoom) == [false, true])
        try log.appendWithReserve(waiting)
        try log.syncNow()
        #expect(try log.compact(at: .at(2_000)).dropped > 0)
        #expect(!log.isShortOfSpace)
        #expect(try Log.open(storage, settings: settings()).recovered.registry.entries[.news]?.ended == 1)
    }

    @Test("does not rewrite a tiny segment again and again", arguments: [1, 100, 200])
    mutating func tinySegment(payloadSize: Int) throws {
        let junk = try TopicName("junk")
        var log = try Log.open(storage, settings: settings()).log
        try log.store([author.creation(), author.creation(junk)])
        for _ in 0..<50 { try log.store([author.message(topic: junk)]) }
        try log.store([author.message(payload: String(repeating: "1", count: payloadSize))])
        for _ in 0..<50 { try log.store([author.message(topic: junk)]) }
        try log.store([author.destruction(junk)])
        #expect(try log.compact(at: .at(2_000)).rewritten == 1)
        // Large messages leave too little overhead for a rewrite to free.
        storage.capacity = storage.size + 20_000
        let large = String(repeating: "1", count: 1_500)
        for _ in 0..<100 where !log.isShortOfSpace {
            do { try log.store([author.message(payload: large)]) } catch StorageError.full {}
        }
        for _ in 0..<5 { _ = try log.compact(at: .at(2_000)) }
        #expect(log.isShortOfSpace)
        #expect(try log.compact(at: .at(2_000)).rewritten == 0)
    }

    /// Returns a log with two sparse segments. A tiny one has a message that expires at 3 s. One of full size has
    /// `retainedBytes` that stay. The disk is low on space.
    private mutating func logWithTwoSparseSegments(retainedBytes: Int) throws -> Log {
        func text(_ count: Int) -> String { String(repeating: "1", count: count) }
        let (first, second) = (try TopicName("first"), try TopicName("second"))
        var log = try Log.open(storage, settings: settings(segment: 20_000)).log
        log.isLowOnSpace = true
        try log.store([author.creation(), author.creation(first), author.creation(second)])
        try log.store([author.message(), author.message(expiry: 3_000, payload: text(1_000))])
        try log.store([author.message(topic: first, payload: text(17_000))])
        try log.store([author.message(payload: text(retainedBytes))])
        try log.store([author.message(topic: second, payload: text(19_000 - retainedBytes))])
        try log.store([author.message(payload: text(2_000)), author.destruction(first)])
        #expect(try log.compact(at: .at(2_000)).rewritten == 1)
        try log.store([author.destruction(second)])
        return log
    }

    private mutating func removeFreeSpace(of log: inout Log) {
        storage.capacity = storage.size
        let message = author.message()
        #expect(throws: StorageError.full) { try log.append([message]) }
    }

    @Test("first rewrites the segment that frees the most space", arguments: [false, true])
    mutating func mostObsoleteFirst(isFull: Bool) throws {
        var log = try logWithTwoSparseSegments(retainedBytes: 3_000)
        if isFull { removeFreeSpace(of: &log) }
        let before = log.size
        #expect(try log.compact(at: .at(4_000)).rewritten == 1)
        #expect(before - log.size > 15_000)
    }

    @Test("rewrites a small segment if the copy of a large one does not fit")
    mutating func smallestAfterFailure() throws {
        var log = try logWithTwoSparseSegments(retainedBytes: 12_000)
        removeFreeSpace(of: &log)
        #expect(try log.compact(at: .at(4_000)).rewritten == 0)
        #expect(try log.compact(at: .at(4_000)).rewritten == 1)
    }

    @Test("lets a node start several times", arguments: [0, 8_192])
    mutating func start(reserve: Int) throws {
        var random = RandomSource(seed: 1)
        var log = try Log.open(storage, settings: settings(reserve: reserve)).log
        try IdentityFile(node: Origin.first.node, epoch: Epoch(rawValue: 1 << 16)).store(storage)
        try log.store([author.creation()])
        for _ in 0..<100 { try log.store([author.message()]) }
        _ = try log.compact(at: .at(2_000))
        try fill(&log)
        let expected = try log.follow().sequences
        var epochs: Set<Epoch> = []
        for _ in 0..<3 {
            epochs.insert(try IdentityFile.advanceEpoch(in: storage, at: .at(2_000), random: &random).epoch)
            log = try Log.open(storage, settings: settings(reserve: reserve)).log
            #expect(try log.follow().sequences == expected)
        }
        #expect(epochs.count == 3)
    }
}
