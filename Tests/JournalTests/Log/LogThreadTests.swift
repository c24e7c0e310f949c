import Journal
import Model
import Runtime
import Simulator
import Synchronization
import Testing

@Suite("The log's thread", .timeLimit(.minutes(30)))
struct LogThreadTests {
    /// Collects the thread's notices in order.
    private final class NoticeLog: LogObserver {
        private let mailbox = DiskMailbox<LogThread.Notice>()
        private let taken = Mutex<[LogThread.Notice]>([])

        func notify(_ notice: LogThread.Notice) { mailbox.put(notice) }

        /// Waits for the first notice for which `body` returns a value, and skips the others. Returns nil on timeout.
        func first<Value>(_ body: (LogThread.Notice) -> Value?) -> Value? {
            let deadline = LinkClock.now() + testTimeout
            while let notice = next(until: deadline) {
                if let value = body(notice) { return value }
            }
            return nil
        }

        private func next(until deadline: MonotonicTime) -> LogThread.Notice? {
            taken.withLock { taken in
                if taken.isEmpty { taken = mailbox.drain(until: deadline) }
                return taken.isEmpty ? nil : taken.removeFirst()
            }
        }

        func durable(_ sequence: UInt64) -> Bool {
            first { if case .durable(let through) = $0, through >= sequence { true } else { nil } } ?? false
        }
    }

    private let storage = MemoryStorage()
    private let notices = NoticeLog()

    private func thread(_ settings: LogThread.Settings = LogThread.Settings()) throws -> LogThread {
        LogThread(
            log: try Log.open(storage).log, storage: storage, settings: settings,
            clocks: { Now(monotonic: LinkClock.now(), wall: .at(2_000)) }, observer: notices)
    }

    private func read(_ thread: LogThread, through: UInt64 = 0) -> Result<TopicPage, StorageError>? {
        let replies = DiskMailbox<Result<TopicPage, StorageError>>()
        thread.read(
            TopicRead(
                topic: .news, generation: 1, mode: .following(cursor: Cursor(), after: 0, through: through),
                messageLimit: 10_000, byteLimit: 1 << 24)
        ) { replies.put($0) }
        return replies.drain(until: LinkClock.now() + testTimeout).first
    }

    @Test("writes in order, syncs, and reports what is durable")
    func durable() throws {
        var author = Author()
        let thread = try thread()
        thread.append([author.creation()])
        for _ in 0..<500 { thread.append([author.message()]) }
        #expect(notices.durable(501))
        #expect(try read(thread, through: 501)?.get().sequences == Array(2...501))
        thread.close()
        let (_, recovered) = try Log.open(storage)
        #expect(recovered.lastSequence == 501 && recovered.records == 501 && recovered.truncated == nil)
        #expect(storage.contents.keys.contains { $0.hasPrefix("checkpoint") })
    }

    @Test("frees a recovered topic when the topic is deleted")
    func freesRecovered() throws {
        var author = Author()
        var earlier = try Log.open(storage).log
        try earlier.store([author.creation()])
        weak var definition: TopicDefinition?
        func restart() throws -> LogThread {
            let log = try Log.open(storage).log
            definition = log.registry.topic(.news)
            return LogThread(
                log: log, storage: storage, clocks: { Now(monotonic: LinkClock.now(), wall: .at(2_000)) },
                observer: notices)
        }
        func isInMemory() -> Bool { definition != nil }
        let restarted = try restart()
        let wasLoaded = isInMemory()
        restarted.append([author.destruction()])
        #expect(notices.durable(2))
        let isKept = isInMemory()
        #expect(wasLoaded && !isKept)
        restarted.close()
    }

    @Test("does its other work between slow reads")
    func slowReads() throws {
        let spent = Mutex(Duration.zero)
        let thread = LogThread(
            log: try Log.open(storage).log, storage: storage,
            clocks: { Now(monotonic: LinkClock.now() + spent.withLock { $0 }, wall: .at(2_000)) }, observer: notices)
        let deadline = LinkClock.now() + testTimeout
        // Hold the thread, so that it receives all requests at once.
        let (entered, gate) = (DiskMailbox<Bool>(), DiskMailbox<Bool>())
        thread.statistics(of: []) { _ in
            entered.put(true)
            _ = gate.drain(until: deadline)
        }
        _ = entered.drain(until: deadline)
        let answers = DiskMailbox<String>()
        let answerSlowly: @Sendable (String) -> Void = { name in
            spent.withLock { $0 += Duration.milliseconds(5) }
            answers.put(name)
        }
        let request = TopicRead(
            topic: .news, generation: 1, mode: .resolve(.last(1), through: 0), messageLimit: 1, byteLimit: 1)
        let survey = SurveyRead(topic: .news, generation: 1, cursor: Cursor(), through: 0, limit: 1)
        for _ in 0..<2 { thread.read(request) { _ in answerSlowly("read") } }
        for _ in 0..<3 { thread.survey(survey) { _ in answerSlowly("survey") } }
        gate.put(true)
        var all: [String] = []
        while all.count < 5, LinkClock.now() < deadline { all += answers.drain(until: deadline) }
        #expect(all == ["read", "survey", "read", "survey", "survey"])
        thread.close()
    }

    @Test("syncs records without a waiting publisher together with the next urgent one")
    func deferredSync() throws {
        var author = Author()
        var settings = LogThread.Settings()
        settings.syncDelay = .seconds(3_600)
        let thread = try thread(settings)
        thread.append([author.creation()])
        #expect(notices.durable(1))
        for _ in 0..<3 {
            let message = author.message()
            thread.append([Sequenced(sequence: message.sequence, record: message.record, isSyncDeferred: true)])
        }
        #expect(try read(thread, through: 4)?.get().sequences == [2, 3, 4], "written, and to be read, at once")
        thread.append([author.message()])
        let next = notices.first { if case .durable(let through) = $0 { through } else { nil } }
        #expect(next == 5, "the first sync after them is the one for the last, which is waited for")
        thread.close()
    }

    @Test("syncs records without a waiting publisher after the delay")
    func delayed() throws {
        var author = Author()
        let thread = try thread()
        thread.append([author.creation()])
        #expect(notices.durable(1))
        let message = author.message()
        thread.append([Sequenced(sequence: message.sequence, record: message.record, isSyncDeferred: true)])
        let next = notices.first { if case .durable(let through) = $0 { through } else { nil } }
        #expect(next == 2)
        thread.close()
    }

    @Test("writes and syncs a steady stream of records without being woken for each")
    func gathered() throws {
        var author = Author()
        var settings = LogThread.Settings()
        // The thread never wakes up by itself during the test.
        settings.writeDelay = .seconds(3_600)
        let thread = try thread(settings)
        thread.append([author.creation()])
        #expect(notices.durable(1))
        for _ in 0..<3 {
            let messages = (0..<20).map { _ in author.message() }
            for message in messages {
                let batch = [Sequenced(sequence: message.sequence, record: message.record, isSyncDeferred: true)]
                #expect(!thread.enqueue(batch, bytes: 600))
            }
            #expect(notices.durable(messages.last!.sequence))
        }
        thread.close()
    }

    @Test("includes earlier records in a topic's statistics, even if no publisher waits for them")
    func readsWhatWaits() throws {
        var author = Author()
        var settings = LogThread.Settings()
        settings.writeDelay = .seconds(3_600)
        let thread = try thread(settings)
        thread.append([author.creation()])
        #expect(notices.durable(1))
        for count in 1...20 as ClosedRange<UInt64> {
            let message = author.message()
            let batch = [Sequenced(sequence: message.sequence, record: message.record, isSyncDeferred: true)]
            _ = thread.enqueue(batch, bytes: 600)
            let answers = DiskMailbox<TopicStatistics>()
            thread.statistics(of: [news]) { answers.put($0[0]) }
            #expect(answers.drain(until: LinkClock.now() + testTimeout).first?.messages == count)
        }
        thread.close()
    }

    @Test("answers other requests while it drops the messages that exceed a retention")
    func dropsInSteps() throws {
        var (author, limits) = (Author(), LogSettings())
        limits.skipLimit = 10
        var log = try Log.open(storage, settings: limits).log
        try log.store([author.creation()] + (0..<500).map { _ in author.message() })
        let thread = LogThread(
            log: log, storage: storage, clocks: { Now(monotonic: LinkClock.now(), wall: .at(2_000)) }, observer: notices
        )
        let change = author.change(retention: Retention(messages: 1), time: 2_000)
        let answers = DiskMailbox<[UInt64]>()
        // The log's thread queues these itself, so that it receives them all at once.
        thread.statistics(of: []) { _ in
            thread.append([change])
            for topics in [[news], []] { thread.statistics(of: topics) { answers.put($0.map(\.messages)) } }
        }
        var found = answers.drain(until: LinkClock.now() + testTimeout)
        if found.count < 2 { found += answers.drain(until: LinkClock.now() + testTimeout) }
        #expect(found == [[], [1]])
        thread.close()
    }

    @Test("lets a read wait for its records, and fails it when the log closes first")
    func waiting() throws {
        var author = Author()
        let thread = try thread()
        let replies = DiskMailbox<Result<TopicPage, StorageError>>()
        for through in [2, 3] as [UInt64] {
            thread.read(
                TopicRead(
                    topic: .news, generation: 1, mode: .following(cursor: Cursor(), after: 0, through: through),
                    messageLimit: 10, byteLimit: 1_000)
            ) { replies.put($0) }
        }
        thread.append([author.creation()])
        thread.append([author.message()])
        #expect(try replies.drain(until: LinkClock.now() + testTimeout).first?.get().sequences == [2])
        thread.close()
        #expect(throws: StorageError.failed("the log is closed")) {
            try replies.drain(until: LinkClock.now() + testTimeout).first?.get()
        }
    }

    @Test("fails a waiting read that is cancelled, and keeps the others")
    func cancellation() throws {
        var author = Author()
        let thread = try thread()
        let replies = DiskMailbox<Result<TopicPage, StorageError>>()
        let mode = TopicRead.Mode.following(cursor: Cursor(), after: 0, through: 2)
        let read = TopicRead(topic: .news, generation: 1, mode: mode, messageLimit: 10, byteLimit: 1_000)
        let cancellations = [ReadCancellation(), ReadCancellation()]
        for cancellation in cancellations { thread.read(read, cancellation: cancellation) { replies.put($0) } }
        cancellations[1].cancel()
        #expect(throws: StorageError.failed("the read was cancelled")) {
            try replies.drain(until: LinkClock.now() + testTimeout).first?.get()
        }
        thread.append([author.creation(), author.message()])
        #expect(try replies.drain(until: LinkClock.now() + testTimeout).first?.get().sequences == [2])
        thread.close()
    }

    @Test("writes new records before it answers the next read")
    func readsTakeTurns() throws {
        var author = Author()
        let thread = try thread()
        thread.append([author.creation(), author.message()])
        #expect(notices.durable(2))
        let read = TopicRead(
            topic: .news, generation: 1, mode: .following(cursor: Cursor(), after: 0, through: 0), messageLimit: 10,
            byteLimit: 1_000)
        let gate = DiskMailbox<Bool>()
        let next = author.message()
        let sequences = DiskMailbox<[UInt64]>()
        // Block the thread until the next two calls are both waiting. The first of them has something to write.
        thread.read(read) { _ in _ = gate.drain(until: LinkClock.now() + testTimeout) }
        thread.read(read) { page in
            thread.append([next])
            sequences.put((try? page.get().sequences) ?? [])
        }
        thread.read(read) { page in sequences.put((try? page.get().sequences) ?? []) }
        gate.put(true)
        var answers: [[UInt64]] = []
        while answers.count < 2 {
            let more = sequences.drain(until: LinkClock.now() + testTimeout)
            guard !more.isEmpty else { break }
            answers += more
        }
        #expect(answers == [[2], [2, 3]])
        thread.close()
    }

    @Test("reports a full disk, serves reads, and writes the waiting records in order once there is space")
    func full() throws {
        var author = Author()
        var settings = LogThread.Settings()
        settings.retryInterval = .milliseconds(1)
        settings.backlogLimit = 500
        let thread = try thread(settings)
        thread.append([author.creation(), author.message()])
        #expect(notices.durable(2))
        storage.capacity = storage.size
        thread.append([author.message()])
        #expect(notices.first { if case .stalled(.full) = $0 { true } else { nil } } == true)
        for _ in 0..<10 { thread.append([author.message()]) }
        #expect(!thread.hasRoom)
        #expect(try read(thread)?.get().sequences == [2])
        storage.capacity = .max
        // The two notices can come in either order. It depends on whether the retry or a compaction finds free space
        // first.
        var (isDurable, hasRecovered) = (false, false)
        _ = notices.first { notice -> Bool? in
            if case .durable(13) = notice { isDurable = true }
            if case .recovered = notice { hasRecovered = true }
            return isDurable && hasRecovered ? true : nil
        }
        #expect(isDurable && hasRecovered)
        #expect(try read(thread, through: 13)?.get().sequences == Array(2...13))
        #expect(thread.hasRoom)
        thread.close()
    }

    @Test("returns the written records to a waiting reader while the disk is full, and the rest later")
    func readsWhileFull() throws {
        var author = Author()
        var settings = LogThread.Settings()
        settings.retryInterval = .milliseconds(1)
        let thread = try thread(settings)
        thread.append([author.creation(), author.message()])
        #expect(notices.durable(2))
        storage.capacity = storage.size
        thread.append([author.message()])
        #expect(notices.first { if case .stalled(.full) = $0 { true } else { nil } } == true)
        // The reader asks for messages up to the third, which is not written yet. It gets the written ones at once.
        #expect(try read(thread, through: 3)?.get().sequences == [2])
        storage.capacity = .max
        #expect(notices.first { if case .recovered = $0 { true } else { nil } } == true)
        #expect(try read(thread, through: 3)?.get().sequences == [2, 3])
        thread.close()
    }

    @Test("reports a slow sync and its end, and loses nothing")
    func slowSync() throws {
        var author = Author()
        var settings = LogThread.Settings()
        settings.slowSyncLimit = .milliseconds(20)
        let thread = try thread(settings)
        let gate = DiskMailbox<Bool>()
        storage.onSync { _ = gate.drain(until: LinkClock.now() + testTimeout) }
        thread.append([author.creation(), author.message()])
        #expect(notices.first { if case .slow(.milliseconds(20)) = $0 { true } else { nil } } == true)
        #expect(try read(thread)?.get().sequences == [2], "reads go on")
        storage.onSync {}
        gate.put(true)
        #expect(notices.durable(2))
        #expect(notices.first { if case .recovered = $0 { true } else { nil } } == true)
        thread.close()
    }

    @Test("reports a failed sync, reports nothing as durable afterwards, and still reads")
    func failedSync() throws {
        var author = Author()
        let thread = try thread()
        thread.append([author.creation(), author.message()])
        #expect(notices.durable(2))
        storage.syncFailure = .failed("input/output error")
        thread.append([author.message()])
        let error = notices.first { if case .failed(let error) = $0 { error } else { nil } }
        #expect(error == .failed("input/output error"))
        storage.syncFailure = nil
        thread.append([author.message()])
        #expect(try read(thread)?.get().sequences == [2, 3])
        thread.close()
        #expect(try Log.open(storage).recovered.lastSequence == 3)
    }

    @Test("compacts early if it writes a lot while the disk is low on space")
    func compactsInShortage() throws {
        var author = Author()
        var settings = LogThread.Settings()
        settings.compactionInterval = .seconds(86_400)
        settings.headroomPercent = 100
        storage.capacity = 100 << 20
        let thread = LogThread(
            log: try Log.open(storage, settings: .small).log, storage: storage, settings: settings,
            clocks: { Now(monotonic: LinkClock.now(), wall: .at(2_000)) }, observer: notices)
        thread.append([author.creation(retention: Retention(messages: 1))])
        let payload = [UInt8](repeating: UInt8(ascii: "1"), count: 1 << 20)
        for _ in 0..<8 { thread.append([author.message(bytes: payload)]) }
        // Compaction deletes only segments that are synced.
        #expect(notices.durable(9))
        for _ in 0..<9 { thread.append([author.message(bytes: payload)]) }
        #expect(notices.first { if case .compacted(let done) = $0, done.dropped > 0 { true } else { nil } } == true)
        thread.close()
    }

    @Test("finishes a sweep that it has paused, even if the next one is due first", arguments: [10_000, 20])
    func pausedSweep(milliseconds: Int) throws {
        var author = Author()
        var settings = LogThread.Settings()
        settings.compactionInterval = .milliseconds(milliseconds)
        var log = try Log.open(storage, settings: .small).log
        // A sweep reaches the oldest topic last.
        try log.store([author.creation(retention: Retention(messages: 1))])
        try log.store((0..<2_000).map { author.creation(.topic("topic/\($0)")) })
        for _ in 0..<300 { try log.store([author.message()]) }
        // Each reading of the clock uses up the sweep's shortest turn.
        let readings = Atomic(0)
        let thread = LogThread(
            log: log, storage: storage, settings: settings,
            clocks: {
                let elapsed = Duration.milliseconds(3 * readings.add(1, ordering: .relaxed).newValue)
                return Now(monotonic: MonotonicTime.zero + elapsed, wall: .at(2_000))
            }, observer: notices)
        #expect(notices.first { if case .compacted(let done) = $0 { done.dropped > 5 } else { nil } } == true)
        thread.close()
    }

    @Test("runs compaction, and returns statistics and scans")
    func housekeeping() throws {
        var author = Author()
        var settings = LogThread.Settings()
        settings.compactionInterval = .milliseconds(1)
        var log = try Log.open(storage, settings: .small).log
        try log.store([author.creation(retention: Retention(messages: 1))])
        for _ in 0..<30 { try log.store([author.message()]) }
        let thread = LogThread(
            log: log, storage: storage, settings: settings,
            clocks: { Now(monotonic: LinkClock.now(), wall: .at(2_000)) }, observer: notices)
        #expect(notices.first { if case .compacted(let done) = $0 { done.dropped > 0 } else { nil } } == true)
        let statistics = DiskMailbox<TopicStatistics>()
        thread.statistics(of: [news]) { statistics.put($0[0]) }
        #expect(statistics.drain(until: LinkClock.now() + testTimeout).first?.messages == 1)
        let chunks = DiskMailbox<Result<JournalChunk, StorageError>>()
        let none = [UInt64](repeating: 0, count: Slot.count)
        thread.scan(JournalRead(origin: .first, from: 1, after: none, byteLimit: 1_000)) { chunks.put($0) }
        let chunk = try #require(try chunks.drain(until: LinkClock.now() + testTimeout).first?.get())
        #expect(chunk.isAtEnd && chunk.needsSnapshot)
        thread.close()
    }
}

private let news = TopicDefinition(
    name: .news, generation: 1, kind: .stream, durability: .disk, owner: "", groups: [], created: .zero,
    creator: .first, settings: TopicSettings())
