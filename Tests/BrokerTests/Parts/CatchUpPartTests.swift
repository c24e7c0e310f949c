import Broker
import Model
import Testing

@Suite("The reads of a session")
struct SessionReadsTests {
    @Test("start in order, and wait while the limit is reached")
    func limit() {
        var reads = SessionReads<String>()
        for job in ["a", "b", "c"] { reads.enqueue(job) }
        var started: [String] = []
        while let job = reads.dequeue(limit: 2) {
            reads.readStarted()
            started.append(job)
        }
        #expect(started == ["a", "b"])
        reads.readEnded()
        reads.requeue("rest of a")
        let next = (0..<3).map { _ in reads.dequeue(limit: 2) }
        #expect(next == ["rest of a", "c", nil])
    }

    @Test("keep their counts while the queue is empty")
    func emptyQueue() {
        var reads = SessionReads<String>()
        reads.readStarted()
        reads.enqueue("a")
        let next = [reads.dequeue(limit: 1), reads.dequeue(limit: 2)]
        #expect(next == [nil, "a"])
        reads.countCheckedNames(3)
        reads.readEnded()
        #expect(reads.namesChecked == 3)
    }
}

@Suite("A catch-up buffer")
struct CatchUpBufferTests {
    private func append(_ sequences: ClosedRange<UInt64>, to buffer: inout CatchUpBuffer, size: Int = 1) throws {
        var settings = ShardSettings()
        (settings.reads.recentMessages, settings.reads.recentBytes) = (3, 100)
        for sequence in sequences {
            let message = Message(
                topic: try TopicName("a"), generation: 1, offset: sequence, event: "", key: nil, publisher: "",
                source: "", messageID: nil, expiry: nil, payload: [UInt8](repeating: 49, count: size))
            let record = Record(
                origin: TestLedger.origin(1), slot: .system, position: 0, time: .zero, seen: 0, body: .message(message))
            buffer.append(Sequenced(sequence: sequence, record: record), within: settings)
        }
    }

    @Test("has the messages since its first reader came, until the last one leaves")
    func readers() throws {
        var buffer = CatchUpBuffer()
        try append(1...2, to: &buffer)
        buffer.addReader(after: 2)
        try append(3...4, to: &buffer)
        buffer.addReader(after: 4)
        buffer.removeReader()
        #expect(buffer.after(1, allowedAfter: 0) == nil)
        #expect(buffer.after(2, allowedAfter: 0)?.map(\.sequence) == [3, 4])
        #expect(buffer.after(2, allowedAfter: 3) == nil)
        buffer.removeReader()
        buffer.addReader(after: 4)
        #expect(buffer.after(3, allowedAfter: 0) == nil)
    }

    @Test("sends a reader back to the log if its limits have dropped a message")
    func limits() throws {
        var buffer = CatchUpBuffer()
        buffer.addReader(after: 0)
        try append(1...4, to: &buffer)
        #expect(buffer.after(0, allowedAfter: 0) == nil)
        #expect(buffer.after(1, allowedAfter: 0)?.map(\.sequence) == [2, 3, 4])
        try append(5...5, to: &buffer, size: 101)
        #expect(buffer.after(4, allowedAfter: 0) == nil)
        #expect(buffer.after(5, allowedAfter: 0)?.isEmpty == true)
    }
}

/// No shard starts the queued reads here, so the tests call `readNextPage` themselves.
@Suite("The catch-up of a subscriber")
struct CatchUpWithoutShardTests {
    private let catchUp: CatchUp
    private let session: SessionIndex
    private let notes: TopicIndex
    private var turn = Turn(after: .zero)

    /// Creates a session, and a topic whose five messages are only in the log.
    init() throws {
        let ledger = TestLedger()
        let creation = TopicCreation(
            name: topic("notes"), kind: .stream, durability: .disk, owner: "alice", groups: [],
            settings: TopicSettings())
        let definition = try ledger.createTopic(creation).get().definition
        let context = ShardContext(access: .standard, ledger: ledger, deliveredThrough: 5)
        let partition = Partition(origin: TestLedger.origin(1), generation: definition.generation)
        notes = context.topics.insert(definition, heads: Cursor([partition: 5]))
        session = context.open(1, user: "alice")
        let authorizer = Authorizer(context: context)
        catchUp = CatchUp(
            context: context, reads: ReadScheduler(context: context, authorizer: authorizer),
            monitoring: MonitoringHandler(context: context), feeds: Feeds(context: context, authorizer: authorizer))
    }

    @Test("reads one page at a time, and accepts the result of each read once")
    mutating func onePage() throws {
        catchUp.followFromBeginning(session, notes, &turn)
        for _ in 0..<2 { catchUp.readNextPage(session, notes, &turn) }
        #expect(turn.words == ["read notes"])
        let ids = turn.effects.compactMap { effect -> ReadID? in
            guard case .read(let id, _) = effect else { return nil }
            return id
        }
        let id = try #require(ids.first)
        let first = catchUp.pageRead(id, .failure(.rateLimited), session, notes, &turn)
        let second = catchUp.pageRead(id, .failure(.rateLimited), session, notes, &turn)
        #expect(first == .rateLimited)
        #expect(second == nil)
    }

    @Test("reads nothing for a congested connection")
    mutating func congestion() {
        catchUp.congested(.number(1), &turn)
        catchUp.followFromBeginning(session, notes, &turn)
        catchUp.readNextPage(session, notes, &turn)
        #expect(turn.words == [])
    }
}
