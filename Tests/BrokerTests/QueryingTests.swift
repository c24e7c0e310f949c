import Broker
import Model
import Testing

@Suite("A shard with queries")
struct QueryingTests {
    let bench = Bench()

    private func query(_ sql: String) -> Command { .query(Query(sql: sql)) }

    private func chunk(_ number: Int, rows: Int = 1, end: QueryEnd? = nil) -> QueryChunk {
        QueryChunk(
            number: number, columns: [QueryColumn(name: "a")],
            rows: Array(repeating: QueryRow(values: [.integer(1)]), count: rows), figures: QueryFigures(), end: end)
    }

    private func deliver(_ place: Int, _ chunk: QueryChunk) {
        let id = bench.queries[place].id
        bench.run { $0.queried(id, chunk, at: bench.now, into: &$1) }
    }

    private func refuse(_ place: Int, _ refusal: Refusal) {
        let id = bench.queries[place].id
        bench.run { $0.queryRefused(id, refusal, at: bench.now, into: &$1) }
    }

    @Test("starts a query with the topics that it names, and passes its chunks on until the end")
    func passesOn() {
        bench.create("orders")
        bench.create("chat/1")
        let client = bench.open(0)
        bench.send(query("SELECT * FROM orders JOIN \"chat/1\" USING (id) JOIN orders AS again"), from: client)
        #expect(bench.queries[0].task.topics.map(\.name.text) == ["orders", "chat/1"])
        deliver(0, chunk(0))
        deliver(0, chunk(1, end: .complete))
        #expect(bench.lines(client) == ["opened alice", "rows 0 of 1 …", "rows 1 of 1 complete"])
        #expect(bench.queryCalls == ["resume 0"])
    }

    @Test("ends a query of a stream with private rows if a new token may read fewer of them")
    func mergedStream() {
        bench.create("merged")
        let client = bench.open(0, Principal(user: "bob", groups: ["board"], roles: ["user"]))
        bench.ledger.receiveRow(in: topic("merged"), readers: RowReaders(users: [], groups: ["board"]))
        bench.deliver()
        bench.send(query("SELECT * FROM merged"), from: client)
        bench.send(.authenticate(token: "token"), from: client)
        let reference = bench.verifications.removeFirst().reference
        let principal = Principal(user: "bob", roles: ["user"])
        bench.run { $0.verified(client, reference, .success(principal), at: bench.now, into: &$1) }
        deliver(0, chunk(0))
        let lines = bench.lines(client)
        #expect(lines.contains { $0.hasSuffix("run the query again") })
        #expect(lines.allSatisfy { !$0.hasPrefix("rows") })
    }

    @Test("knows no topic that the session may not read, and says nothing that tells it from a missing one")
    func access() {
        bench.create("secret", mask: .ownerOnly)
        let (owner, guest) = (bench.open(0), bench.open(1, Principal(user: "bob", roles: ["user"])))
        bench.send(query("SELECT * FROM secret"), from: owner)
        bench.send(query("SELECT * FROM secret"), from: guest)
        bench.send(query("SELECT * FROM nowhere"), from: guest)
        bench.send(query("SELECT * FROM \"no#name\""), from: guest)
        #expect(bench.queries.count == 1)
        #expect(
            bench.lines(guest).dropFirst() == [
                "refused TABLE_NOT_FOUND: there is no topic \"secret\" that you may read",
                "refused TABLE_NOT_FOUND: there is no topic \"nowhere\" that you may read",
                "refused TABLE_NOT_FOUND: there is no topic \"no#name\" that you may read",
            ])
    }

    @Test("does not parse a query again, but still checks the right to read its topics")
    func parsedQuery() throws {
        bench.create("secret", mask: .ownerOnly)
        var query = Query(sql: "parsing this would fail")
        query.statement = try SQLStatement("SELECT * FROM secret")
        let (owner, guest) = (bench.open(0), bench.open(1, Principal(user: "bob", roles: ["user"])))
        for client in [owner, guest] { bench.send(.query(query), from: client) }
        #expect(bench.queries.map(\.task.connection) == [owner])
    }

    @Test("refuses what is no query, with the reason")
    func refusal() {
        let client = bench.open(0)
        bench.send(query("DELETE FROM orders"), from: client)
        #expect(
            bench.lines(client).last
                == "refused QUERY_ERROR: a query must be one SELECT: SQL access is read-only")
        bench.create("orders")
        bench.send(query("SELECT a FROM orders"), from: client)
        refuse(0, .queryWrong("near \"a\""))
        #expect(bench.lines(client) == ["refused QUERY_ERROR: near \"a\""])
    }

    @Test("lets a query wait while its client does not read")
    func backPressure() {
        bench.create("orders")
        let client = bench.open(0)
        bench.send(query("SELECT a FROM orders"), from: client)
        bench.congest(client)
        deliver(0, chunk(0))
        #expect(bench.queryCalls.isEmpty)
        bench.drain(client)
        #expect(bench.queryCalls == ["resume 0"])
    }

    @Test("ends a query when its connection closes, and answers nothing after that")
    func closing() {
        bench.create("orders")
        let client = bench.open(0)
        bench.send(query("SELECT a FROM orders"), from: client)
        bench.close(client)
        #expect(bench.queryCalls == ["cancel 0"])
        deliver(0, chunk(0, end: .complete))
        #expect(bench.lines(client) == ["opened alice"])
    }

    @Test("ends the queries of an id when the client asks for it, also one that has not begun")
    func cancelling() {
        var settings = ShardSettings()
        settings.queries.perConnection = 1
        let bench = Bench(settings: settings)
        bench.create("orders")
        let client = bench.open(0)
        for id in ["1", "1", "2"] { bench.send(query("SELECT a FROM orders"), from: client, id: id) }
        #expect(bench.queries.count == 1)
        let first = bench.queries[0].id
        bench.run { $0.queried(first, chunk(0), at: bench.now, into: &$1) }
        bench.send(.cancelQuery(Array("1".utf8)), from: client)
        #expect(
            bench.lines(client).dropFirst() == [
                "rows 0 of 1 …", "rows 0 of 0 cancelled", "rows 1 of 0 cancelled", "cancelled 2",
            ])
        #expect(bench.queryCalls == ["resume 0", "cancel 0"])
        #expect(bench.queries.count == 2)
    }

    @Test("runs a few queries of a connection at once, lets some wait, and refuses the rest")
    func turns() {
        var settings = ShardSettings()
        settings.queries.perConnection = 2
        settings.queries.waitingPerConnection = 1
        let bench = Bench(settings: settings)
        bench.create("orders")
        let client = bench.open(0)
        for _ in 0..<4 { bench.send(query("SELECT a FROM orders"), from: client) }
        #expect(bench.queries.count == 2)
        #expect(
            bench.lines(client).last?.hasPrefix("refused RATE_LIMIT_EXCEEDED: a connection may queue at most 1")
                == true)
        let second = bench.queries[1].id
        bench.run { $0.queried(second, chunk(0, end: .complete), at: bench.now, into: &$1) }
        #expect(bench.queries.count == 3)
    }

    @Test("refuses queries that would wait with more bytes than may, and takes one of any size")
    func waitingBytes() {
        var settings = ShardSettings()
        settings.queries.perConnection = 1
        settings.queries.waitingBytesPerConnection = 100
        let bench = Bench(settings: settings)
        bench.create("orders")
        let client = bench.open(0)
        let long = Query(
            sql: "SELECT a FROM orders", parameters: .positional([.text(String(repeating: "a", count: 200))]))
        bench.send(query("SELECT a FROM orders"), from: client)
        bench.send(.query(long), from: client)
        #expect(bench.lines(client) == ["opened alice"])
        bench.send(query("SELECT a FROM orders"), from: client)
        #expect(bench.lines(client).last?.contains("with 100 bytes of text and parameters") == true)
    }

    @Test("ends a query whose topic may no longer be read")
    func revocation() {
        bench.create("orders")
        let guest = bench.open(1, Principal(user: "bob", roles: ["user"]))
        bench.send(query("SELECT a FROM orders"), from: guest)
        guard case .success = bench.ledger.changeTopic(topic("orders"), retention: nil, permission: .ownerOnly) else {
            preconditionFailure("the topic is there")
        }
        bench.deliver()
        deliver(0, chunk(0))
        #expect(bench.lines(guest).last == "refused TABLE_NOT_FOUND: there is no topic \"orders\" that you may read")
        #expect(bench.queryCalls == ["cancel 0"])
    }

    enum Loss: CaseIterable { case permission, deletion, token }

    @Test("ends a query as soon as its topic may no longer be read, and hides its error", arguments: Loss.allCases)
    func silentQuery(loss: Loss) {
        bench.create("orders")
        let guest = bench.open(1, Principal(user: "bob", roles: ["user"]))
        bench.send(query("SELECT a FROM orders"), from: guest)
        switch loss {
        case .permission: _ = bench.ledger.changeTopic(topic("orders"), retention: nil, permission: .ownerOnly)
        case .deletion: bench.send(.destroyTopic(topic("orders")), from: bench.open(0))
        case .token: bench.send(.assume(Principal(user: "bob", roles: ["nobody"])), from: guest)
        }
        bench.deliver()
        #expect(bench.queryCalls == ["cancel 0"])
        refuse(0, .queryWrong("JSON path error near 'a secret'"))
        #expect(bench.lines(guest).last == "refused TABLE_NOT_FOUND: there is no topic \"orders\" that you may read")
    }

    @Test("hides a result that is newer than a change of permissions in the loop's mailbox", arguments: [true, false])
    func earlyResult(isError: Bool) {
        bench.create("orders")
        let guest = bench.open(1, Principal(user: "bob", roles: ["user"]))
        bench.send(query("SELECT a FROM orders"), from: guest)
        _ = bench.ledger.changeTopic(topic("orders"), retention: nil, permission: .ownerOnly)
        if isError { refuse(0, .queryWrong("JSON path error near 'a secret'")) } else { deliver(0, chunk(0)) }
        #expect(
            bench.lines(guest).dropFirst() == [
                "refused TABLE_NOT_FOUND: there is no topic \"orders\" that you may read"
            ])
    }

    @Test("starts a queued query after a running one has lost its topic")
    func afterRevocation() {
        var settings = ShardSettings()
        settings.queries.perConnection = 1
        let bench = Bench(settings: settings)
        for name in ["orders", "news"] { bench.create(name) }
        let guest = bench.open(1, Principal(user: "bob", roles: ["user"]))
        for name in ["orders", "news"] { bench.send(query("SELECT a FROM \(name)"), from: guest) }
        _ = bench.ledger.changeTopic(topic("orders"), retention: nil, permission: .ownerOnly)
        bench.deliver()
        bench.turn()
        #expect(bench.queries.map { $0.task.topics[0].name.text } == ["orders", "news"])
    }

    @Test("survives a change of permissions that ends a query while the client cancels it")
    func revocationWhileCancelling() {
        var settings = ShardSettings()
        settings.queries.perConnection = 2
        let bench = Bench(settings: settings)
        for name in ["news", "orders"] { bench.create(name) }
        let guest = bench.open(1, Principal(user: "bob", roles: ["user"]))
        for name in ["news", "orders"] { bench.send(query("SELECT a FROM \(name)"), from: guest, id: "1") }
        bench.send(query("SELECT a FROM unknown"), from: guest, id: "2")
        _ = bench.ledger.changeTopic(topic("orders"), retention: nil, permission: .ownerOnly)
        bench.ledger.hidesTopicChanges = true
        bench.send(.cancelQuery(Array("1".utf8)), from: guest)
        #expect(bench.queryCalls == ["cancel 0", "cancel 1"])
    }

    @Test("tells values apart by their kind and by every byte", arguments: [0, 7, 8, 21])
    func distinctValues(length: Int) {
        func makeValues() -> [QueryValue] {
            (0...length).flatMap { (changed: Int) -> [QueryValue] in
                var bytes = [UInt8](repeating: 0x31, count: length)
                if changed < length { bytes[changed] = 0x32 }
                return [.text(String(decoding: bytes, as: UTF8.self)), .json(bytes), .blob(bytes)]
            }
        }
        for (index, left) in makeValues().enumerated() {
            for (other, right) in makeValues().enumerated() {
                let (isSame, isEqual) = (index == other, left == right)
                let hasSameHash = left.hashValue == right.hashValue
                #expect(isEqual == isSame)
                #expect(hasSameHash == isSame)
            }
        }
    }

    @Test("counts the memory of short parameters")
    func shortParameters() {
        let value = QueryValue.json(Array("[]".utf8))
        #expect(QueryParameters.positional([value]).size >= 72)
        #expect(QueryParameters.named([(name: "a", value: value)]).size >= 88)
    }

    @Test("counts the memory of short values in a waiting result")
    func shortValues() {
        let rows = [QueryRow(values: [.blob([1])])]
        let waiting = QueryChunk(number: 0, columns: [], rows: rows, figures: QueryFigures(), end: nil)
        #expect(waiting.waitingBytes >= 72)
    }

    @Test("counts empty values towards the size of a chunk")
    func emptyValues() {
        let values: [QueryValue] = [.null, .text(""), .blob([]), .text("0123456789")]
        #expect(values.map(\.size) == [8, 8, 8, 10])
    }

    private static let staff = Principal(user: "bob", groups: ["staff"], roles: ["user"])
    private static let admin = Principal(user: "bob", roles: ["admin"])
    private static let guest = Principal(user: "bob", roles: ["user"])
    private static let renewals: [(name: String, before: Principal, after: Principal, continues: Bool)] = [
        ("rows", staff, guest, false), ("rows", admin, staff, false), ("$schedules", admin, guest, false),
        ("rows", guest, Principal(user: "eve", roles: ["user"]), false), ("rows", staff, staff, true),
        ("rows", guest, staff, true), ("rows", staff, admin, true), ("stream", admin, guest, true),
    ]

    @Test("ends a query if a new token may read fewer of its rows", arguments: renewals)
    func renewal(name: String, before: Principal, after: Principal, continues: Bool) {
        bench.create(name, kind: name == "rows" ? .table : .stream)
        let client = bench.open(0, before)
        bench.send(query("SELECT a FROM \"\(name)\""), from: client)
        bench.send(.assume(after), from: client)
        deliver(0, chunk(0))
        #expect(bench.lines(client).last?.hasPrefix(continues ? "rows 0" : "refused QUERY_ERROR") == true)
        #expect(bench.queryCalls == [continues ? "resume 0" : "cancel 0"])
    }

    @Test("parses one long statement of a connection at a time, and serves other connections meanwhile")
    func longStatements() {
        bench.create("orders")
        let (client, other) = (bench.open(0), bench.open(1))
        _ = bench.lines(client)
        let columns = String(repeating: "a, ", count: 1_000)
        for _ in 0..<3 { bench.send(query("SELECT \(columns) a FROM nowhere"), from: client) }
        bench.send(query("SELECT a FROM orders"), from: other)
        #expect(bench.lines(client).count == 1 && bench.queries.count == 1)
        for _ in 0..<2 {
            bench.wait(.milliseconds(7))
            #expect(bench.lines(client).count == 1)
        }
    }

    /// Returns a query that reads `table` and has a little more than `bytes` bytes.
    private func query(from table: String, bytes: Int) -> Command {
        query("SELECT a FROM \(table)" + String(repeating: " ", count: bytes))
    }

    @Test("shares the time for parsing between all connections, and lets users take turns")
    func manyConnections() {
        for name in ["first", "second"] { bench.create(name) }
        let clients = (0..<10).map { bench.open(UInt32($0)) }
        let bob = bench.open(10, Principal(user: "bob", roles: ["user"]))
        // Each of these statements is charged a little more than 100 ms.
        for client in clients { bench.send(query(from: "first", bytes: 50_000), from: client) }
        bench.send(query(from: "second", bytes: 50_000), from: bob)
        #expect(bench.queries.count == 1)
        bench.close(clients[1])
        for count in 2...10 {
            bench.wait(.milliseconds(101))
            #expect(bench.queries.count == count)
        }
        #expect(bench.queries.firstIndex { $0.task.user == "bob" } == 2)
    }

    @Test("pauses after short statements from many connections")
    func shortStatementsOfManyConnections() {
        bench.create("orders")
        // The loop parses 16 KiB at once, and one more statement.
        for index in 0..<20 { bench.send(query(from: "orders", bytes: 2_000), from: bench.open(UInt32(index))) }
        #expect(bench.queries.count == 9)
        for count in [18, 20] {
            bench.wait(.milliseconds(40))
            #expect(bench.queries.count == count)
        }
    }

    @Test("does not make a short statement wait for the long statements of other connections")
    func shortAfterLong() {
        bench.create("orders")
        for index in 0..<3 { bench.send(query(from: "orders", bytes: 50_000), from: bench.open(UInt32(index))) }
        bench.send(query("SELECT a FROM orders"), from: bench.open(3))
        #expect(bench.queries.map(\.task.query.sql.utf8.count) == [50_020, 20])
    }

    @Test("pauses a connection after many short statements as after a long one")
    func manyShortStatements() {
        let client = bench.open(0)
        _ = bench.lines(client)
        // Three of these statements exceed 2 KiB, and are charged 5.5 ms.
        let short = query("SELECT \(String(repeating: "a, ", count: 300)) a FROM nowhere")
        for _ in 0..<9 { bench.send(short, from: client) }
        #expect(bench.lines(client).count == 3)
        for _ in 0..<2 {
            bench.wait(.milliseconds(6))
            #expect(bench.lines(client).count == 3)
        }
    }

    @Test("does not pause a connection that sends short statements at a moderate rate")
    func spacedShortStatements() {
        let client = bench.open(0)
        _ = bench.lines(client)
        let short = query("SELECT \(String(repeating: "a, ", count: 300)) a FROM nowhere")
        for _ in 0..<5 {
            for _ in 0..<2 { bench.send(short, from: client) }
            #expect(bench.lines(client).count == 2)
            bench.wait(.milliseconds(4))
        }
    }
}
