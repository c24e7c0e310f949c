import Broker
import Model
import Testing

@Suite("The row deletions of a loop")
struct RowDeletionsTests {
    private typealias Read = (id: ReadID, table: TopicName)

    private let table = topic("table")

    private func append(_ event: RowEvent, _ key: String, to deletions: inout RowDeletions, in name: TopicName? = nil) {
        let table = name ?? self.table
        let draft = Draft(
            topic: table, event: event.rawValue, key: key, publisher: "alice", source: "s1", messageID: nil,
            timeToLive: nil, payload: event == .delete ? Message.null : Array("{}".utf8),
            row: RowDraft(readers: .kept, rights: .all, writer: nil))
        let entry = PublishBatch.Entry(
            connection: .number(1), reference: .named(key), topic: table, acknowledgement: .accepted)
        deletions.append(draft, entry)
    }

    @Test("hold later publishes until the row is read, and release them in order even if the read fails")
    func order() throws {
        var (deletions, sessions, turn) = (RowDeletions(readBytes: 1_000), Sessions(), Turn())
        append(.delete, "a", to: &deletions)
        append(.update, "b", to: &deletions)
        for _ in 0..<2 { deletions.readRows(of: table, through: 0, Topics(), &turn) }
        #expect(turn.words == ["read table"])
        #expect(deletions.isBlocking(table) && !deletions.isBlocking(topic("other")))
        let id = try #require(turn.effects.compactMap { if case .read(let id, _) = $0 { id } else { nil } }.first)
        let batch = deletions.rowRead(id, .failure(.rateLimited), of: table, &sessions)
        #expect(batch.drafts.map(\.key) == ["a", "b"])
        #expect(!deletions.isBlocking(table))
    }

    @Test("are limited, and are refused when their table is deleted")
    func tableEnded() {
        var (deletions, sessions, turn) = (RowDeletions(readBytes: 1_000), Sessions(), Turn())
        for index in 0..<1_024 { append(.delete, "\(index)", to: &deletions) }
        #expect(!deletions.hasRoom(for: write([0x31], to: table), heldBytes: 100))
        deletions.tableEnded(table, &sessions, &turn)
        #expect(turn.effects.count == 1_024 && !deletions.isBlocking(table))
    }

    @Test("count the memory of short headers, not just their text")
    func shortHeaders() {
        var deletions = RowDeletions(readBytes: 1_000)
        let headers = [MessageHeader](repeating: MessageHeader(name: "", value: [0x31]), count: 256)
        let draft = Draft(
            topic: table, event: "", key: "a", publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: Message.null, row: write(Message.null, to: table).row,
            metadata: MessageMetadata(contentType: .json, headers: headers))
        let entry = PublishBatch.Entry(
            connection: .number(1), reference: .named("a"), topic: table, acknowledgement: .accepted)
        for _ in 0..<600 { deletions.append(draft, entry) }
        #expect(!deletions.hasRoom(for: draft, heldBytes: 100))
    }

    /// Starts the reads that are possible, and returns them.
    private func startReads(of table: TopicName, in deletions: inout RowDeletions, _ turn: inout Turn) -> [Read] {
        let earlier = turn.effects.count
        deletions.readRows(of: table, through: 0, Topics(), &turn)
        return turn.effects.dropFirst(earlier).compactMap { effect -> Read? in
            guard case .read(let id, let read) = effect else { return nil }
            return (id, read.topic)
        }
    }

    @Test("keep at most 64 rows in memory, and finish in any order of reads", arguments: [false, true], [1, 2])
    func rowLimit(newestFirst: Bool, deletionsPerKey: Int) {
        var (deletions, sessions, turn) = (RowDeletions(readBytes: 1_000), Sessions(), Turn())
        var (reads, answered, finished) = ([Read](), 0, 0)
        for name in (0..<100).map({ topic("table\($0)") }) {
            for index in 0..<8 { append(.delete, "\(index / deletionsPerKey)", to: &deletions, in: name) }
            reads += startReads(of: name, in: &deletions, &turn)
        }
        #expect(reads.count == 64)
        while !reads.isEmpty {
            let read = newestFirst ? reads.removeLast() : reads.removeFirst()
            answered += 1
            finished += deletions.rowRead(read.id, .failure(.rateLimited), of: read.table, &sessions).drafts.count
            reads += startReads(of: read.table, in: &deletions, &turn)
            #expect(reads.count + answered - finished <= 64)
        }
        #expect(finished == 800)
    }

    @Test("keep fewer rows and writes on a small node")
    func smallNode() {
        var (deletions, turn) = (RowDeletions(readBytes: 1_000, byteLimit: 8 << 20), Turn())
        for index in 0..<64 { append(.delete, "\(index)", to: &deletions) }
        let reads = startReads(of: table, in: &deletions, &turn)
        #expect(reads.count == 8)
        var entry = PublishBatch.Entry(
            connection: .number(1), reference: .named("b"), topic: table, acknowledgement: .accepted)
        entry.heldBytes = 8 << 20
        deletions.append(write([0x31], to: table), entry)
        #expect(!deletions.hasRoom(for: write(Message.null, to: topic("other")), heldBytes: 2_000))
    }

    @Test("give the room of a deleted table's rows to other tables")
    func rowsOfEndedTable() {
        var (deletions, sessions, turn) = (RowDeletions(readBytes: 1_000), Sessions(), Turn())
        let other = topic("other")
        for index in 0..<64 {
            for name in [table, other] { append(.delete, "\(index)", to: &deletions, in: name) }
        }
        let reads = startReads(of: table, in: &deletions, &turn)
        #expect(startReads(of: other, in: &deletions, &turn).isEmpty)
        for read in reads.suffix(60) { _ = deletions.rowRead(read.id, .failure(.rateLimited), of: table, &sessions) }
        deletions.tableEnded(table, &sessions, &turn)
        for read in reads.prefix(4) { _ = deletions.rowRead(read.id, .failure(.rateLimited), of: table, &sessions) }
        #expect(startReads(of: table, in: &deletions, &turn).map { $0.table } == Array(repeating: other, count: 64))
    }

    /// Queues a deletion and eight writes of 1 MiB for each of eight tables. Returns these tables.
    private func fill(_ deletions: inout RowDeletions) -> [TopicName] {
        let names = (0..<8).map { topic("full\($0)") }
        let payload = [UInt8](repeating: 0x31, count: 1 << 20)
        for name in names {
            append(.delete, "a", to: &deletions, in: name)
            for _ in 0..<8 {
                var entry = PublishBatch.Entry(
                    connection: .number(1), reference: .named("b"), topic: name, acknowledgement: .accepted)
                entry.heldBytes = payload.count
                deletions.append(write(payload, to: name), entry)
            }
        }
        return names
    }

    private func write(_ payload: [UInt8], to name: TopicName) -> Draft {
        let event: RowEvent = payload == Message.null ? .delete : .update
        return Draft(
            topic: name, event: event.rawValue, key: "b", publisher: "alice", source: "s1", messageID: nil,
            timeToLive: nil, payload: payload, row: RowDraft(readers: .kept, rights: .all, writer: nil))
    }

    @Test("accept writes that need not wait, and one small deletion for each table, even at their shared limit")
    func otherTables() {
        var deletions = RowDeletions(readBytes: 1_000)
        _ = fill(&deletions)
        let deletion = write(Message.null, to: table)
        #expect(deletions.hasRoom(for: write([0x31], to: table), heldBytes: 1 << 20))
        #expect(deletions.hasRoom(for: deletion, heldBytes: 1_024))
        #expect(!deletions.hasRoom(for: deletion, heldBytes: 1_025))
        append(.delete, "a", to: &deletions)
        #expect(!deletions.hasRoom(for: deletion, heldBytes: 100))
    }

    @Test("are limited for all tables together, until a row is read or a table ends", arguments: [false, true])
    func totalLimit(tableEnds: Bool) throws {
        var (deletions, sessions, turn) = (RowDeletions(readBytes: 1_000), Sessions(), Turn())
        let update = write([0x31], to: table)
        append(.delete, "a", to: &deletions)
        #expect(deletions.hasRoom(for: update, heldBytes: 100))
        let full = fill(&deletions)[0]
        #expect(!deletions.hasRoom(for: update, heldBytes: 100))
        if tableEnds {
            deletions.tableEnded(full, &sessions, &turn)
        } else {
            deletions.readRows(of: full, through: 0, Topics(), &turn)
            let id = try #require(turn.effects.compactMap { if case .read(let id, _) = $0 { id } else { nil } }.first)
            let batch = deletions.rowRead(id, .success(TopicPage()), of: full, &sessions)
            #expect(batch.drafts.count == 9)
        }
        #expect(deletions.hasRoom(for: update, heldBytes: 100))
    }
}
