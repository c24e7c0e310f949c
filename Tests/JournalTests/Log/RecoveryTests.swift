import Journal
import Model
import Simulator
import Testing

@Suite("A reopened log")
struct RecoveryTests {
    private var author = Author()
    private let storage = MemoryStorage()
    private var segment: String { SegmentName.first(in: storage) }

    @Test("is empty in an empty directory")
    func empty() throws {
        var (log, recovered) = try Log.open(storage)
        #expect(recovered.lastSequence == 0 && recovered.records == 0 && recovered.lastTimes.isEmpty)
        #expect(try log.follow().messages.isEmpty)
        #expect(storage.contents.isEmpty)
    }

    @Test("returns everything that was appended")
    mutating func roundTrip() throws {
        var log = try Log.open(storage).log
        let creation = author.creation()
        let message = author.message(.second, time: 77, expiry: 90_000, id: "m", payload: "{\"å\": [1, 2]}")
        try log.store([creation, message])
        let recent = author.message(.second, time: 400_000, id: "n")
        try log.store([recent])
        var (reopened, recovered) = try Log.open(storage, at: .at(400_001))
        let page = try reopened.follow(at: .at(0))
        #expect(page.messages[0].record.message == message.record.message)
        #expect(page.messages[0].record.time == message.record.time && page.messages[0].record.origin == .second)
        #expect(recovered.vector == log.vector && recovered.registry == log.registry && recovered.records == 3)
        #expect(recovered.heads == [.news: Cursor([Origin.second.partition: 2])])
        #expect(recovered.lastTimes[Origin.second.node]?.wall == .at(400_000))
        #expect(recovered.recent.map(\.key) == [recent.record.message.flatMap { RepeatKey($0) }])
        #expect(reopened.durableThrough == 3 && reopened.appendedThrough == 3)
    }

    @Test("lets the next run report the same recent topic changes as the run that received them")
    mutating func topicWriters() throws {
        let creation = author.creation()
        let (origin, time) = (creation.record.origin, creation.record.time.wall)
        var running = Sequencer(start: SequencerStart(origin: .third))
        var batch: [Sequenced] = []
        _ = running.admit(creation.record, at: time, into: &batch)
        var log = try Log.open(storage).log
        try log.store([creation])
        let (_, recovered) = try Log.open(storage)
        let restarted = Sequencer(start: SequencerStart(origin: .third, recovered: recovered))
        let later = time + Duration.seconds(1)
        for writers in [running.topicWriters, restarted.topicWriters] {
            #expect(writers.positions(since: time) == [origin: 1])
            #expect(writers.positions(since: later).isEmpty)
        }
    }

    @Test("truncates an incomplete batch at the end, and appends in its place")
    mutating func tornTail() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(), author.message()])
        let whole = try #require(storage.contents[segment]?.count)
        try log.append([author.message(payload: "\"lost\""), author.message()])
        let bytes = try #require(storage.contents[segment])
        for length in whole..<bytes.count {
            let torn = MemoryStorage([segment: Array(bytes[..<length])])
            var (reopened, recovered) = try Log.open(torn)
            #expect(recovered.lastSequence == 2 && recovered.holes.isEmpty)
            #expect(recovered.truncated == (length == whole ? nil : LogHole(file: segment, from: whole, to: length)))
            #expect(torn.contents[segment]?.count == whole)
            var again = Author(sequence: 2)
            try reopened.store([again.message(.third)])
            var last = try Log.open(torn).log
            #expect(try last.follow().sequences == [2, 3])
        }
    }

    @Test("is truncated at a damaged batch that was never known to be durable", arguments: 0..<8)
    mutating func damagedTail(bit: Int) throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(), author.message()])
        let whole = try #require(storage.contents[segment]?.count)
        try log.append([author.message(), author.message()])
        let files = storage.contents
        for position in whole..<files[segment]!.count {
            let damaged = MemoryStorage(files)
            damaged.flip(bit: bit, ofByte: position, in: segment)
            let (_, recovered) = try Log.open(damaged)
            #expect(recovered.lastSequence == 2 && recovered.holes.isEmpty && recovered.truncated?.from == whole)
        }
    }

    @Test("reports damaged durable records as lost and keeps the records after them")
    mutating func hole() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation()])
        var starts: [Int] = []
        for _ in 0..<4 {
            starts.append(storage.size)
            try log.store([author.message()])
        }
        let files = storage.contents
        for position in starts[1]..<starts[2] {
            let damaged = MemoryStorage(files)
            damaged.flip(bit: position % 8, ofByte: position, in: segment)
            var (reopened, recovered) = try Log.open(damaged)
            #expect(recovered.holes.count == 1 && recovered.truncated == nil && recovered.lastSequence == 5)
            #expect(recovered.vector == log.vector)
            let page = try reopened.follow()
            #expect(page.sequences == [2, 4, 5])
            #expect(page.gaps == [Gap(partition: Origin.first.partition, from: 2, to: 2, reason: .lost)])
        }
    }

    @Test("loses only the damaged record of a batch of several")
    mutating func holeInBatch() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation()])
        let start = storage.size
        try log.store((0..<3).map { _ in author.message(payload: "\"0123456789\"") })
        let second = start + 36 + (storage.size - start - 36) / 3
        try log.store([author.message()])
        storage.flip(bit: 3, ofByte: second + 60, in: segment)
        var (reopened, recovered) = try Log.open(storage)
        #expect(recovered.holes.count == 1)
        #expect(try reopened.follow().sequences == [2, 4, 5])
    }

    @Test("does not return a record that was damaged while it was open")
    mutating func damageWhileRunning() throws {
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation()])
        let start = storage.size
        try log.store([author.message()])
        try log.store([author.message()])
        storage.flip(bit: 0, ofByte: start + 50, in: segment)
        for _ in 0..<2 {
            let page = try log.follow()
            #expect(page.sequences == [3])
            #expect(page.gaps == [Gap(partition: Origin.first.partition, from: 1, to: 1, reason: .lost)])
        }
        #expect(try log.history().sequences == [3])
    }

    @Test("refuses a segment or a checkpoint with an unknown version, and names the file and the version")
    mutating func versions() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(), author.message()])
        try log.writeCheckpoint()
        for (name, bytes) in storage.contents {
            var newer = bytes
            newer[11] = 9
            if name.hasPrefix("log") {
                var checksum = ByteWriter()
                checksum.u32(CRC32C.checksum(Array(newer[..<12])))
                newer.replaceSubrange(12..<16, with: checksum.bytes)
            }
            let other = MemoryStorage(storage.contents.merging([name: newer]) { $1 })
            let known: UInt8 = name.hasPrefix("log") ? 1 : 7
            let expected = LogError.format(file: name, .unknownVersion(found: 9, known: known))
            #expect(throws: expected) { _ = try Log.open(other) }
            #expect(expected.description.contains("9") && expected.description.contains("\(known)"))
        }
    }

    @Test("uses a newer checkpoint version only if there are removed members or schedules")
    mutating func removedMembers() throws {
        var log = try Log.open(storage).log
        func version() -> UInt8? { storage.contents.first { $0.key.hasPrefix("checkpoint") }?.value[11] }
        try log.store([author.creation(), author.message()])
        try log.writeCheckpoint()
        #expect(version() == 1)
        let removal = DepartureRecord(node: NodeID(rawValue: 77), name: "gone", user: "ann")
        try log.store([author.removal(removal)])
        try log.writeCheckpoint()
        #expect(version() == 2)
        let recovered = try Log.open(storage).recovered
        #expect(recovered.registry.departed[removal.node]?.record == removal)
        let gone = ScheduleChange.removed(id: "gone")
        try log.store([author.system(.schedule(gone))])
        #expect(try Log.open(storage).recovered.registry.schedules.keys.sorted() == ["gone"])
        try log.writeCheckpoint()
        #expect(version() == 3)
        #expect(try Log.open(storage).recovered.registry == log.registry)
    }

    @Test("reads a large checkpoint in small pieces")
    mutating func largeCheckpoint() throws {
        var log = try Log.open(storage).log
        let topics = (0..<3_000).map { TopicName.topic(String(repeating: "x", count: 240) + "\($0)") }
        try log.store(topics.flatMap { [author.creation($0), author.message(topic: $0)] })
        try log.writeCheckpoint()
        let copy = MemoryStorage(storage.contents.filter { $0.key != segment })
        let recovered = try Log.open(copy).recovered
        #expect(recovered.damagedFiles.isEmpty && Set(recovered.heads.keys) == Set(topics))
        #expect(copy.largestRead < 400_000)
    }

    @Test("reads a checkpoint in which one topic is larger than a piece of the file")
    mutating func largeTopicInCheckpoint() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(owner: String(repeating: "x", count: 600_000)), author.message()])
        try log.writeCheckpoint()
        let recovered = try Log.open(MemoryStorage(storage.contents.filter { $0.key != segment })).recovered
        #expect(recovered.registry == log.registry && recovered.heads.count == 1)
    }

    @Test("writes the topics of a checkpoint in small chunks")
    mutating func checkpointOfManyTopics() throws {
        var log = try Log.open(storage).log
        let prefix = String(repeating: "x", count: 240)
        for number in 0..<3_000 { try log.append([author.creation(TopicName.topic(prefix + "\(number)"))]) }
        try log.writeCheckpoint()
        #expect(storage.largestAppend < 400_000)
        let recovered = try Log.open(MemoryStorage(storage.contents.filter { $0.key != segment })).recovered
        #expect(recovered.registry == log.registry)
    }

    @Test("refuses to open without its checkpoint after a segment was deleted", arguments: [false, true], [0, 20])
    mutating func lostCheckpoint(isMissing: Bool, earlierMessages: Int) throws {
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation(.topic("kept"))])
        for _ in 0..<earlierMessages { try log.store([author.message(topic: .topic("kept"))]) }
        try log.store([author.creation(retention: Retention(messages: 2))])
        for _ in 0..<40 { try log.store([author.message()]) }
        #expect(try log.compact(at: .at(2_000)).dropped > 0)
        let name = try #require(storage.contents.keys.first { $0.hasPrefix("checkpoint") })
        if isMissing { try storage.remove(name) } else { storage.flip(bit: 1, ofByte: 40, in: name) }
        let files = storage.contents
        let copy = MemoryStorage(files)
        let expected = LogError.checkpointLost(file: isMissing ? nil : name)
        #expect(throws: expected) { _ = try Log.open(copy, settings: .small) }
        #expect(copy.contents == files)
    }

    @Test("ignores a damaged checkpoint if it still has all segments, and reports it")
    mutating func damagedCheckpoint() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(), author.message()])
        try log.writeCheckpoint()
        let name = try #require(storage.contents.keys.first { $0.hasPrefix("checkpoint") })
        storage.flip(bit: 1, ofByte: 40, in: name)
        let (_, recovered) = try Log.open(storage)
        #expect(recovered.damagedFiles == [name] && recovered.vector == log.vector)
    }
}

@Suite("A log whose disk fails")
struct FailingDiskTests {
    private var author = Author()
    private let storage = MemoryStorage()

    @Test(
        "refuses a batch while the disk is full, still serves reads, and accepts the same batch later",
        arguments: [0, 1, 40, 150])
    mutating func full(room: Int) throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(), author.message()])
        storage.capacity = storage.size + room
        let batch = [author.message(), author.message()]
        for _ in 0..<3 {
            #expect(throws: StorageError.full) { try log.append(batch) }
            #expect(try log.follow().sequences == [2])
            #expect(log.appendedThrough == 2 && log.durableThrough == 2)
        }
        storage.capacity = .max
        try log.store(batch)
        #expect(try log.follow().sequences == [2, 3, 4])
        var (reopened, recovered) = try Log.open(storage)
        #expect(recovered.truncated == nil && recovered.holes.isEmpty)
        #expect(try reopened.follow().sequences == [2, 3, 4])
    }

    @Test(
        "refuses the first batch of a new segment while the disk is full, and accepts it later", arguments: [0, 7, 30])
    mutating func fullSegment(room: Int) throws {
        var log = try Log.open(storage, settings: .small).log
        storage.capacity = room
        let batch = [author.creation(), author.message()]
        #expect(throws: StorageError.full) { try log.append(batch) }
        storage.capacity = .max
        try log.store(batch)
        var reopened = try Log.open(storage).log
        #expect(try reopened.follow().sequences == [2])
    }

    @Test("accepts no appends after a failed sync, but can still be read")
    mutating func failedSync() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(), author.message()])
        try log.append([author.message()])
        storage.syncFailure = .failed("input/output error")
        #expect(throws: StorageError.failed("input/output error")) { try log.syncNow() }
        storage.syncFailure = nil
        #expect(throws: StorageError.failed("input/output error")) { try log.append([author.message()]) }
        #expect(log.durableThrough == 2 && log.nextSync() == nil)
        #expect(try log.follow().sequences == [2, 3])
    }

    @Test("can delete segments while they are being synced")
    mutating func droppingDuringSync() throws {
        var log = try Log.open(storage, settings: .small).log
        try log.append([author.creation(retention: Retention(messages: 1))])
        for _ in 0..<40 { try log.append([author.message()]) }
        let inFlight = log.nextSync()
        let ticket = try #require(inFlight)
        try log.append([author.message()])
        try log.syncNow()
        #expect(try log.compact(at: .at(0)).dropped > 0)
        try ticket.perform(on: storage)
        log.synced(ticket)
        #expect(log.durableThrough == 42 && log.failure == nil)
    }

    @Test("accepts appends during a sync, and the next sync covers all of them")
    mutating func groupCommit() throws {
        var log = try Log.open(storage).log
        try log.append([author.creation()])
        let firstTicket = log.nextSync()
        let first = try #require(firstTicket)
        try log.append([author.message()])
        try log.append([author.message()])
        #expect(log.nextSync() == nil && log.durableThrough == 0)
        try first.perform(on: storage)
        log.synced(first)
        #expect(log.durableThrough == 1)
        let secondTicket = log.nextSync()
        let second = try #require(secondTicket)
        #expect(second.through == 3)
        try second.perform(on: storage)
        log.synced(second)
        #expect(log.durableThrough == 3 && log.nextSync() == nil)
    }
}

/// The names of segment files.
enum SegmentName {
    static func first(in storage: MemoryStorage) -> String {
        storage.contents.keys.filter { $0.hasPrefix("log-") }.min() ?? "none"
    }
}
