import Journal
import Model
import Simulator
import Testing

@Suite("A log's retention")
struct RetentionTests {
    private var author = Author()
    private let storage = MemoryStorage()

    private func gap(_ from: UInt64, _ to: UInt64, _ reason: Gap.Reason = .expired, of origin: Origin = .first) -> Gap {
        Gap(partition: origin.partition, from: from, to: to, reason: reason)
    }

    @Test("keeps the newest messages up to the limit, and reports the others as gaps")
    mutating func messages() throws {
        var log = try Log.open(storage).log
        try log.append([author.creation(retention: Retention(messages: 3))])
        try log.append([author.message(time: 400), author.message(time: 500), author.message(time: 600)])
        try log.append([author.message(.second, time: 100), author.message(.second, time: 450)])
        let page = try log.follow()
        #expect(page.times == [500, 600, 450])
        #expect(Set(page.gaps.map(\.from)) == [1] && page.gaps.count == 2)
        #expect(page.gaps.contains(gap(1, 1)) && page.gaps.contains(gap(1, 1, of: .second)))
        #expect(log.statistics(of: .news, generation: 1, at: .at(0)).messages == 3)
        #expect(try log.resolve(.beginning).gaps.isEmpty)
        let resolved = try log.resolve(.cursor(Cursor()))
        #expect(resolved.gaps.count == 2)
        #expect(try log.follow(cursor: resolved.cursor).gaps.isEmpty)
    }

    @Test("frees the memory of the index when it drops messages with repeated ids", arguments: [1_000, 1_000_000])
    mutating func indexMemory(secondTime: UInt64) throws {
        var (log, budget) = (try Log.open(storage).log, IndexBudget(limit: 100_000))
        try log.append([author.creation(retention: Retention(seconds: 2_000))])
        let beforeMessages = budget.update(from: log, mayHaveShrunk: false)
        for time in [1_000, secondTime] { try log.store((1...3_000).map { author.message(time: time, id: "\($0)") }) }
        let afterMessages = budget.update(from: log, mayHaveShrunk: false)
        _ = try log.compact(at: .at(4_000_000))
        let afterRetention = budget.update(from: log, mayHaveShrunk: true)
        #expect([beforeMessages, afterMessages, afterRetention] == [nil, .owners(["ann"]), .nobody])
    }

    @Test("blocks only the owners whose index grows while a node is short of memory")
    mutating func indexInShortage() throws {
        var (log, budget) = (try Log.open(storage).log, IndexBudget(limit: 1_000_000))
        let growing = try TopicName("growing")
        try log.append([author.creation(), author.creation(growing, owner: "eve")])
        try log.store((1...5_000).map { author.message(id: "\($0)") })
        var changes = [budget.update(from: log, mayHaveShrunk: false)]
        budget.setShortOfMemory(true)
        changes.append(budget.update(from: log, mayHaveShrunk: false))
        try log.store((1...200).map { _ in author.message() })
        try log.store((1...5_000).map { author.message(topic: growing, id: "\($0)") })
        changes.append(budget.update(from: log, mayHaveShrunk: false))
        budget.setShortOfMemory(false)
        changes.append(budget.update(from: log, mayHaveShrunk: false))
        #expect(changes == [nil, nil, .owners(["eve"]), .nobody])
    }

    @Test("measures the index of many topics in several steps")
    mutating func indexOfManyTopics() throws {
        var (log, budget) = (try Log.open(storage).log, IndexBudget(limit: 1_000))
        let names = try (0...IndexBudget.topicsPerStep).map { try TopicName("topic/\($0)") }
        try log.append(names.map { author.creation($0) })
        try log.append(names.map { author.message(topic: $0, id: "1") })
        // The first pass finds the total, and the second one the owners. It starts in the step that ends the first.
        let steps = (0..<3).map { _ in budget.update(from: log, mayHaveShrunk: false) }
        #expect(steps == [nil, nil, .owners(["ann"])])
        #expect(!budget.isMeasuring)
    }

    @Test("notices when the indexes of many small topics fill the memory", arguments: [false, true])
    mutating func indexOfSmallTopics(areTables: Bool) throws {
        var (log, budget) = (try Log.open(storage).log, IndexBudget(limit: 50_000))
        let names = try (0..<100).map { try TopicName("topic/\($0)") }
        try log.append(names.map { author.creation($0, kind: areTables ? .table : .stream) })
        let before = budget.update(from: log, mayHaveShrunk: false)
        for name in names {
            let first = areTables ? author.row("k", 1, topic: name, payload: "1") : author.message(topic: name, id: "1")
            try log.append([first])
        }
        let after = budget.update(from: log, mayHaveShrunk: false)
        #expect([before, after] == [nil, .owners(["ann"])])
        #expect(budget.reserve != nil)
        #expect((budget.reserve == IndexReserve(streamBytes: 0, limit: 50_000)) == areTables)
    }

    private static let limits = [Retention(messages: 1), Retention(bytes: 15), Retention(seconds: 2)]

    /// Opens a log with messages at the given times, and sets its clock to 6,000 ms.
    private mutating func filledLog(_ retention: Retention, times: [UInt64] = [1_000, 5_000]) throws -> Log {
        var log = try Log.open(storage).log
        try log.store([author.creation(retention: retention)])
        try log.store(times.map { author.message(.second, time: $0, payload: "0123456789") })
        log.appendTime = .at(6_000)
        return log
    }

    @Test("does not bring messages back when the limit is raised and the node crashes", arguments: limits)
    mutating func raisedLimit(limit: Retention) throws {
        var log = try filledLog(limit)
        try log.store([author.change(retention: .unlimited, time: 6_000)])
        #expect(log.owesCheckpoint)
        _ = try log.compact(at: .at(6_000))
        #expect(!log.owesCheckpoint)
        var recovered = try Log.open(storage).log
        #expect(try recovered.follow().times == [5_000])
    }

    @Test("applies no limits when it writes the checkpoint for a late change")
    mutating func checkpointWhileCatchingUp() throws {
        var log = try filledLog(Retention(seconds: 1), times: [1_000, 2_000])
        try log.store([author.change(retention: Retention(messages: 1), time: 3_000)])
        let ticket = log.beginCheckpoint()
        _ = try log.completeCompaction(try #require(ticket).perform(on: storage))
        #expect(!log.owesCheckpoint)
        try log.append([author.change(retention: .unlimited, time: 3_001, revision: 2)])
        #expect(try log.follow().times == [1_000, 2_000])
    }

    @Test("applies neither limit if later messages have overtaken the changes", arguments: limits)
    mutating func overtakenChange(limit: Retention) throws {
        var log = try filledLog(.unlimited, times: [1_000, 6_100, 6_200])
        try log.append([author.change(retention: limit, time: 5_999)])
        try log.append([author.change(retention: .unlimited, time: 6_000, revision: 2)])
        #expect(try log.follow().times == [1_000, 6_100, 6_200])
    }

    @Test("drops nothing for changes that are late, or come from a wrong clock", arguments: [3_000, 3_600_000])
    mutating func lateChanges(time: UInt64) throws {
        var log = try filledLog(.unlimited, times: [1_000, 2_000])
        try log.append([author.change(retention: Retention(messages: 1), time: time)])
        try log.append([author.change(retention: .unlimited, time: time + 1, revision: 2)])
        #expect(try log.follow().times == [1_000, 2_000])
    }

    @Test("does not apply the old limit when it gets a copy of the change", arguments: [0, 999_999])
    mutating func copiedChange(revision: UInt64) throws {
        var log = try filledLog(Retention(seconds: 2))
        try log.append([author.change(retention: .unlimited, time: 6_000, revision: revision)])
        #expect(try log.follow().times == [1_000, 5_000])
    }

    @Test("applies the old limit of a memory topic before it is raised")
    mutating func raisedLimitInMemory() throws {
        var log = try Log.open(storage).log
        log.appendTime = .at(2_000)
        try log.append([author.creation(durability: .memory, retention: Retention(messages: 1))])
        try log.append([1_000, 1_500].map { author.message(time: $0, isOfMemory: true) })
        try log.append([author.change(retention: .unlimited, time: 2_000)])
        #expect(try log.follow().times == [1_500])
    }

    @Test("limits the bytes of payload")
    mutating func bytes() throws {
        var log = try Log.open(storage).log
        try log.append([author.creation(retention: Retention(bytes: 25))])
        try log.append((0..<5).map { _ in author.message(payload: "0123456789") })
        #expect(try log.follow().sequences == [5, 6])
        #expect(log.statistics(of: .news, generation: 1, at: .at(0)) == TopicStatistics(messages: 2, bytes: 20))
    }

    @Test("limits the age of messages, and reports no gap to a reader that has seen the dropped ones")
    mutating func seconds() throws {
        var log = try Log.open(storage).log
        try log.append([author.creation(retention: Retention(seconds: 10))])
        try log.append([author.message(time: 1_000), author.message(time: 5_000)])
        #expect(try log.follow(at: .at(10_000)).sequences == [2, 3])
        #expect(try log.follow(at: .at(11_001)).sequences == [3])
        let late = try log.follow(at: .at(20_000))
        #expect(late.messages.isEmpty && late.gaps == [gap(1, 2)] && late.cursor == Cursor([Origin.first.partition: 2]))
        #expect(try log.follow(cursor: late.cursor, at: .at(20_000)).gaps.isEmpty)
        #expect(try log.follow(after: 3, at: .at(20_000)).gaps.isEmpty)
        #expect(try log.resolve(.beginning, at: .at(20_000)).cursor == late.cursor)
        #expect(try log.history(at: .at(20_000)).cursor == late.cursor)
    }

    @Test("deletes dead segments after a checkpoint has saved their state")
    mutating func checkpoint() throws {
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation(retention: Retention(messages: 2))])
        for _ in 0..<40 { try log.store([author.message()]) }
        let before = log.size
        #expect(try log.compact(at: .at(2_000)).dropped > 0)
        #expect(log.size < before)
        let vector = log.vector
        for _ in 0..<2 {
            let (opened, recovered) = try Log.open(storage, settings: .small)
            var log = opened
            #expect(recovered.vector == vector && recovered.lastSequence == 41)
            #expect(recovered.registry.topic(.news)?.settings.retention.messages == 2)
            #expect(recovered.heads == [.news: Cursor([Origin.first.partition: 40])])
            #expect(recovered.holes.isEmpty && recovered.truncated == nil)
            let page = try log.follow()
            #expect(page.sequences == [40, 41] && page.gaps == [gap(1, 38)])
        }
        #expect(storage.contents.keys.filter { $0.hasPrefix("checkpoint") }.count == 1)
    }

    @Test("remembers the last offsets of a topic without retained messages")
    mutating func heads() throws {
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation(retention: Retention(seconds: 1))])
        for _ in 0..<20 { try log.store([author.message(time: 1_000)]) }
        try log.store([author.creation(.topic("other"))])
        for _ in 0..<20 { try log.store([author.message(topic: .topic("other"))]) }
        #expect(try log.compact(at: .at(9_000)).dropped > 0)
        var (reopened, recovered) = try Log.open(storage, settings: .small)
        #expect(recovered.heads[.news] == Cursor([Origin.first.partition: 20]))
        #expect(try reopened.follow(at: .at(9_000)).gaps == [gap(1, 20)])
        #expect(try reopened.follow(cursor: Cursor([Origin.first.partition: 20]), at: .at(9_000)).gaps.isEmpty)
    }

    @Test("rewrites a mostly dead segment and keeps its live messages", arguments: [false, true])
    mutating func rewriting(reopening: Bool) throws {
        var settings = LogSettings.small
        settings.segmentBytes = 20_000
        var log = try Log.open(storage, settings: settings).log
        let other = TopicName.topic("other")
        try log.store([author.creation(retention: Retention(messages: 1)), author.creation(other)])
        for index in 0..<150 {
            try log.store([author.message(), author.message(topic: index % 20 == 0 ? other : .news)])
        }
        let before = try log.follow(other).sequences
        let size = log.size
        #expect(try log.compact(at: .at(2_000)).rewritten == 1)
        #expect(log.size < size)
        if reopening { log = try Log.open(storage, settings: settings).log }
        let page = try log.follow(other)
        #expect(page.sequences == before && page.gaps.isEmpty)
        #expect(try log.follow().messages.count == 1)
        #expect(log.registry.topic(other) != nil)
    }

    @Test("drops the messages of a deleted topic")
    mutating func destroyed() throws {
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation()])
        for _ in 0..<20 { try log.store([author.message()]) }
        let segments = log.segmentCount
        try log.store([author.destruction()])
        #expect(try log.compact(at: .at(0)).dropped >= segments - 1)
        #expect(try Log.open(storage, settings: .small).recovered.registry.entries[.news]?.ended == 1)
    }

    @Test("forgets an ended epoch 90 days after its last message was dropped")
    mutating func epochs() throws {
        let old = Origin(node: .init(rawValue: 9), epoch: Epoch(rawValue: 1 << 16))
        let new = Origin(node: .init(rawValue: 9), epoch: Epoch(rawValue: 2 << 16))
        var log = try Log.open(storage).log
        try log.store([author.creation(retention: Retention(seconds: 1)), author.message(old), author.message(new)])
        let day: Int64 = 86_400_000
        #expect(try log.compact(at: .at(90 * day)).forgotten.isEmpty)
        #expect(try log.resolve(.cursor(Cursor([old.partition: 1])), at: .at(90 * day)).forgotten.isEmpty)
        #expect(try log.compact(at: .at(90 * day + 2_000)).forgotten == [old])
        #expect(log.vector.positions(of: old).isEmpty && !log.vector.positions(of: new).isEmpty)
        let page = try log.resolve(.cursor(Cursor([old.partition: 1])), at: .at(91 * day))
        #expect(page.forgotten == [old.partition])
        // A reader that has read all messages of this epoch has missed nothing.
        let complete = try log.resolve(.cursor(Cursor([old.partition: Cursor.completeOffset])), at: .at(91 * day))
        #expect(complete.forgotten.isEmpty)
    }

    @Test("limits a memory topic by number, bytes and age")
    mutating func memory() throws {
        var log = try Log.open(storage).log
        for (name, retention) in [
            ("few", Retention(messages: 2)), ("small", Retention(bytes: 25)), ("young", Retention(seconds: 10)),
        ] {
            let topic = TopicName.topic(name)
            try log.store([author.creation(topic, durability: .memory, retention: retention)])
            try log.append(
                (1...4).map { author.message(topic: topic, time: $0 * 5_000, isOfMemory: true, payload: "0123456789") })
            let page = try log.follow(topic, at: .at(24_000))
            #expect(page.messages.count == 2, "\(name)")
            #expect(page.gaps == [gap(1, 2, .overrun)], "\(name)")
            #expect(log.statistics(of: topic, generation: 1, at: .at(24_000)).messages == 2)
        }
        #expect(log.memoryBytes < 6 * 300)
        #expect(try log.follow(.topic("young"), at: .at(60_000)).messages.isEmpty)
    }

    @Test("reports the lost messages at the end of a memory topic to a reader that has all earlier ones")
    mutating func lostTail() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(durability: .memory), author.message(isOfMemory: true)])
        let first = try log.follow()
        let lost = author.message(isOfMemory: true)
        try log.append([Sequenced(sequence: lost.sequence, record: lost.record, isSilent: true, isLost: true)])
        let second = try log.follow(cursor: first.cursor, after: first.reached)
        #expect(second.gaps == [gap(2, 2, .overrun)])
        #expect(try log.follow(cursor: second.cursor, after: second.reached).gaps.isEmpty)
    }

    @Test("keeps a bounded number of a memory topic's messages, and reports the dropped ones as gaps")
    mutating func rings() throws {
        var settings = LogSettings()
        settings.ringMessages = 3
        settings.ringsBytes = 5 * 300
        var log = try Log.open(storage, settings: settings).log
        let (one, two) = (TopicName.topic("one"), TopicName.topic("two"))
        try log.store([author.creation(one, durability: .memory), author.creation(two, durability: .memory)])
        let size = storage.size
        try log.append((0..<5).map { _ in author.message(topic: one, isOfMemory: true) })
        #expect(storage.size == size && log.durableThrough == 7)
        let partition = gap(1, 2, .overrun).partition
        func ring(after offset: UInt64, byteLimit: Int) -> [RingChunk.Item] {
            let place = MemoryPartition(topic: one, partition: partition)
            return log.ring(RingRead(memoryPartition: place, after: offset, byteLimit: byteLimit)).items
        }
        let items = ring(after: 1, byteLimit: 1_000).map { item in
            switch item {
            case .record(let record): "\(record.message!.offset)"
            case .lost(let offsets): "lost \(offsets)"
            }
        }
        #expect(items == ["lost 2...2", "3", "4", "5"])
        #expect(ring(after: 2, byteLimit: 1).count == 1)
        #expect(ring(after: 5, byteLimit: 1_000).isEmpty)
        let page = try log.follow(one)
        #expect(page.sequences == [5, 6, 7] && page.gaps == [gap(1, 2, .overrun)])
        #expect(try log.history(one).sequences == [5, 6, 7])
        try log.append((0..<3).map { _ in author.message(topic: two, isOfMemory: true) })
        #expect(log.memoryBytes <= settings.ringsBytes)
        #expect(try log.follow(two).sequences == [8, 9, 10])
        #expect(try log.follow(one).sequences == [6, 7])
    }

    @Test("keeps the index of a memory topic compact until a second message arrives")
    mutating func singleInMemory() throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(durability: .memory), author.message(isOfMemory: true)])
        #expect(try log.follow().sequences == [2])
        #expect(log.fullIndexCount == 0)
        try log.store([author.message(isOfMemory: true)])
        #expect(try log.follow().sequences == [2, 3])
        #expect(log.fullIndexCount == 1)
    }

    @Test("keeps the index of a single message compact until the message is too old", arguments: [false, true])
    mutating func singleTooOld(isOfMemory: Bool) throws {
        var log = try Log.open(storage).log
        try log.store([author.creation(durability: isOfMemory ? .memory : .disk, retention: Retention(seconds: 10))])
        try log.store([author.message(time: 1_000, isOfMemory: isOfMemory)])
        #expect(log.statistics(of: .news, generation: 1, at: .at(11_000)).messages == 1)
        #expect(log.fullIndexCount == 0)
        #expect(log.statistics(of: .news, generation: 1, at: .at(11_001)).messages == 0)
        #expect(log.memoryBytes == 0)
    }

    @Test("keeps the full index for a memory topic's single message if it has an id or expires")
    mutating func notSingleInMemory() throws {
        var log = try Log.open(storage).log
        let other = TopicName.topic("other")
        try log.store([author.creation(durability: .memory), author.creation(other, durability: .memory)])
        try log.store([author.message(id: "x", isOfMemory: true)])
        try log.store([author.message(topic: other, expiry: 2_000, isOfMemory: true)])
        #expect(log.fullIndexCount == 2)
    }

    @Test("drops the single messages of the oldest memory topics when the memory is full")
    mutating func evictingSingles() throws {
        var settings = LogSettings()
        settings.ringsBytes = 2 * 300
        var log = try Log.open(storage, settings: settings).log
        let names = ["one", "two", "three"].map { TopicName.topic($0) }
        for name in names {
            try log.store([author.creation(name, durability: .memory), author.message(topic: name, isOfMemory: true)])
        }
        let page = try log.follow(names[0])
        #expect(page.sequences.isEmpty && page.gaps == [gap(1, 1, .overrun)])
        #expect(try log.follow(names[1]).sequences == [4])
        #expect(try log.follow(names[2]).sequences == [6])
        #expect(log.memoryBytes <= settings.ringsBytes)
    }

    @Test("stops enlarging the history of memory topics while the node is short of memory")
    mutating func ringsInShortage() throws {
        var settings = LogSettings()
        settings.ringsBytes = 40_000
        var log = try Log.open(storage, settings: settings).log
        try log.append([author.creation(durability: .memory)])
        log.setShortOfMemory(true)
        try log.append((0..<500).map { _ in author.message(isOfMemory: true) })
        #expect((1_250...2_500).contains(log.memoryBytes))
        log.setShortOfMemory(false)
        try log.append((0..<500).map { _ in author.message(isOfMemory: true) })
        #expect(log.memoryBytes > 30_000)
    }

    @Test("shrinks the history of memory topics only in a shortage, and keeps it small until that ends")
    mutating func shrinkingHistory() throws {
        var settings = LogSettings()
        settings.ringsBytes = 40_000
        var log = try Log.open(storage, settings: settings).log
        try log.append([author.creation(durability: .memory)])
        try log.append((0..<500).map { _ in author.message(isOfMemory: true) })
        var steps: [Bool] = [log.shrinkHistory()]
        log.setShortOfMemory(true)
        #expect(log.memoryBytes > 30_000)
        steps += [log.shrinkHistory(), log.shrinkHistory()]
        #expect(steps == [false, true, false])
        #expect((1_250...2_500).contains(log.memoryBytes))
        log.setShortOfMemory(true)
        try log.append((0..<500).map { _ in author.message(isOfMemory: true) })
        #expect((1_250...2_500).contains(log.memoryBytes))
    }

    @Test("keeps the messages of a memory topic when another user fills the memory")
    mutating func fairEviction() throws {
        var settings = LogSettings()
        settings.ringsBytes = 20 * 300
        var log = try Log.open(storage, settings: settings).log
        let other = TopicName.topic("other")
        try log.store([author.creation(durability: .memory), author.creation(other, durability: .memory, owner: "eve")])
        let kept = author.message(isOfMemory: true)
        try log.store([kept])
        for _ in 0..<100 { try log.store([author.message(topic: other, isOfMemory: true)]) }
        #expect(log.memoryBytes <= settings.ringsBytes)
        #expect(try log.follow().sequences == [kept.sequence])
    }

    @Test("keeps the messages of a topic that moved from memory to disk when it rewrites their segment")
    mutating func rewritingAfterMemory() throws {
        var settings = LogSettings.small
        settings.segmentBytes = 20_000
        var log = try Log.open(storage, settings: settings).log
        let other = TopicName.topic("other")
        try log.store([author.creation(other, durability: .memory, time: 2)])
        try log.store([author.message(topic: other, isOfMemory: true)])
        // Another node has created the topic earlier, on disk.
        try log.store([author.creation(other, origin: .second), author.creation(retention: Retention(messages: 1))])
        for index in 0..<150 {
            try log.store([author.message(), author.message(.second, topic: index % 20 == 0 ? other : .news)])
        }
        let onDisk = Array(try log.follow(other).sequences.dropFirst())
        #expect(try log.compact(at: .at(2_000)).rewritten == 1)
        log = try Log.open(storage, settings: settings).log
        #expect(try log.follow(other).sequences == onDisk && onDisk.count == 8)
    }

    @Test("keeps the disk messages of a topic that moved from memory to disk when other topics need the memory")
    mutating func evictingAfterMemory() throws {
        var settings = LogSettings.small
        settings.ringsBytes = 2_000
        var log = try Log.open(storage, settings: settings).log
        let other = TopicName.topic("other")
        try log.store([author.creation(durability: .memory, time: 2), author.creation(other, durability: .memory)])
        let onDisk = author.message(.third)
        try log.store([onDisk, author.message(isOfMemory: true), author.creation(origin: .second)])
        for _ in 0..<20 { try log.store([author.message(topic: other, isOfMemory: true)]) }
        #expect(try log.follow().sequences == [onDisk.sequence])
    }

    @Test(
        "applies the ring limits of a losing memory topic only to the messages in memory",
        arguments: [true, false], [true, false])
    mutating func losingRing(knowsWinner: Bool, isSharedLimit: Bool) throws {
        var settings = LogSettings.small
        if isSharedLimit { settings.ringsBytes = 2_000 } else { settings.ringMessages = 2 }
        var log = try Log.open(storage, settings: settings).log
        try log.store([author.creation(durability: .memory, time: 2)])
        if knowsWinner { try log.store([author.creation(origin: .second)]) }
        let onDisk = [author.message(.third), author.message(.third), author.message(.third)]
        try log.store(onDisk)
        for _ in 0..<20 { try log.store([author.message(isOfMemory: true)]) }
        let kept = try log.follow().sequences
        #expect(Array(kept.prefix(3)) == onDisk.map(\.sequence))
        #expect(kept.last == author.sequence)
        #expect(log.memoryBytes <= 2_000)
    }

    @Test("tells a query which messages are only in memory after a topic has moved to disk")
    mutating func surveyAfterMemory() throws {
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation(durability: .memory, time: 2)])
        let inMemory = author.message(isOfMemory: true)
        try log.store([inMemory, author.creation(origin: .second), author.message(.second)])
        let read = SurveyRead(topic: .news, generation: 1, cursor: Cursor(), through: log.appendedThrough, limit: 10)
        let page = log.survey(read, at: .at(2_000))
        #expect(page?.locations.count == 2)
        #expect(page?.records.keys.sorted() == [inMemory.sequence])
    }
}
