import Journal
import Model
import Runtime
import Simulator
import Testing

@Suite("While a read waits for the disk, the log's thread", .timeLimit(.minutes(30)))
struct SlowReadTests {
    enum Reader: CaseIterable {
        case history, catchUp, background, peer, scrub
    }

    private var author = Author()
    private let storage = MemoryStorage()
    private let notices = DiskMailbox<LogThread.Notice>()
    /// The offsets of the messages in each answer.
    private let answers = DiskMailbox<[UInt64]?>()
    /// Ends the wait for the disk.
    private let gate = DiskMailbox<Bool>()
    private let deadline = LinkClock.now() + testTimeout
    /// The topic that fills most of the first segment.
    private static let other = TopicName.topic("other")

    /// Starts the thread and a read of two messages. Returns when the read is waiting for the disk.
    private mutating func start(_ reader: Reader, count: Int = 1) throws -> LogThread {
        var log = try Log.open(storage, settings: .small).log
        let filler = { (author: inout Author) in (0..<40).map { _ in author.message(.second, topic: Self.other) } }
        try log.store(
            [author.creation(), author.creation(Self.other)] + filler(&author) + [author.message(), author.message()])
        try log.store(filler(&author))
        let entered = DiskMailbox<Bool>()
        storage.beforeNextRead { [gate] in
            entered.put(true)
            _ = gate.drain(until: .distantFuture)
        }
        var settings = LogThread.Settings()
        settings.compactionInterval = .milliseconds(10)
        settings.scrubDelay = reader == .scrub ? .zero : .seconds(3_600)
        let thread = LogThread(
            log: log, storage: storage, settings: settings,
            clocks: { Now(monotonic: LinkClock.now(), wall: .at(2_000)) }, observer: NoticeForwarder(mailbox: notices))
        thread.enableRepairs()
        for _ in 0..<count { read(as: reader, from: thread) }
        _ = entered.drain(until: deadline)
        return thread
    }

    private func read(as reader: Reader, from thread: LogThread) {
        func page(_ mode: TopicRead.Mode) {
            var read = TopicRead(topic: .news, generation: 1, mode: mode, messageLimit: 10, byteLimit: 1_000)
            read.isBackground = reader == .background
            thread.read(read) { [answers] in answers.put(try? $0.get().messages.compactMap(\.record.message?.offset)) }
        }
        switch reader {
        case .history: page(.history(since: nil, until: nil, before: nil))
        case .catchUp, .background: page(.following(cursor: Cursor(), after: 0, through: 0))
        case .peer:
            let none = [UInt64](repeating: 0, count: Slot.count)
            thread.scan(JournalRead(origin: .first, from: 1, after: none, byteLimit: 10_000)) { [answers] result in
                let chunk = try? result.get()
                let offsets = chunk?.items.compactMap {
                    if case .record(let record) = $0 { record.message?.offset } else { nil }
                }
                answers.put(chunk?.isHeldUp == false ? offsets : nil)
            }
        case .scrub: break
        }
    }

    private func isNotified(_ matches: (LogThread.Notice) -> Bool) -> Bool {
        while LinkClock.now() < deadline {
            if notices.drain(until: deadline).contains(where: matches) { return true }
        }
        return false
    }

    @Test("writes and syncs new records, and answers all waiting reads later", arguments: Reader.allCases)
    mutating func appends(reader: Reader) throws {
        let count = reader == .scrub ? 0 : 40
        let thread = try start(reader, count: count)
        let message = author.message(.second, topic: Self.other)
        thread.append([message])
        let isSynced = isNotified { if case .durable(message.sequence) = $0 { true } else { false } }
        #expect(isSynced)
        gate.put(true)
        var all: [[UInt64]?] = []
        while all.count < count, LinkClock.now() < deadline { all += answers.drain(until: deadline) }
        #expect(all == Array(repeating: [1, 2], count: count))
        thread.close()
    }

    @Test("answers the reads of all other classes", arguments: [Reader.history, .background, .peer])
    mutating func otherClasses(blocked: Reader) throws {
        let thread = try start(blocked, count: 40)
        for reader in [Reader.history, .background, .peer] where reader != blocked {
            read(as: reader, from: thread)
            #expect(answers.drain(until: deadline) == [[1, 2]])
        }
        gate.put(true)
        thread.close()
    }

    @Test(
        "can rewrite the segment, and the read still finds its messages", arguments: [Reader.history, .catchUp, .peer])
    mutating func rewritten(reader: Reader) throws {
        let thread = try start(reader)
        thread.append([author.destruction(Self.other)])
        let isRewritten = isNotified { if case .compacted(let done) = $0 { done.rewritten > 0 } else { false } }
        #expect(isRewritten)
        gate.put(true)
        #expect(answers.drain(until: deadline) == [[1, 2]])
        thread.close()
    }
}

/// Puts the log thread's notices into a mailbox.
private struct NoticeForwarder: LogObserver {
    let mailbox: DiskMailbox<LogThread.Notice>

    func notify(_ notice: LogThread.Notice) { mailbox.put(notice) }
}
