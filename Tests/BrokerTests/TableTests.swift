import Broker
import Model
import Testing

@Suite("A table")
struct TableTests {
    let bench = Bench()

    init() { bench.create("t", kind: .table) }

    private func write(
        _ key: String?, _ payload: String, from client: ConnectionID, readers: RowReaders?? = nil,
        event: String = "new-message"
    ) {
        var publish = Command.Publish(topic: topic("t"), payload: Array(payload.utf8), event: event, key: key)
        if let readers { publish.readers = .changed(readers) }
        bench.send(.publish(publish), from: client)
        bench.runUntilIdle()
    }

    private func open(_ index: UInt32, _ user: String, groups: [String] = [], role: String = "user") -> ConnectionID {
        let client = bench.open(index, Principal(user: user, groups: groups, roles: [role]))
        _ = bench.lines(client)
        return client
    }

    private func follow(_ client: ConnectionID, snapshot: Bool? = nil, since: Command.Since? = nil) {
        bench.send(
            .subscribe(Command.Subscribe(filters: [TopicFilter(topic("t"))], since: since, snapshot: snapshot)),
            from: client)
        bench.runUntilIdle()
    }

    @Test("gives a subscriber who asks for them the rows that there are, then every change once")
    func snapshot() {
        let writer = open(0, "alice")
        for (key, value) in [("a", "1"), ("b", "1"), ("a", "2"), ("c", "1"), ("c", "null")] {
            write(key, value, from: writer)
        }
        let reader = open(1, "bob")
        follow(reader, snapshot: true)
        #expect(
            bench.lines(reader).filter { !$0.hasPrefix("cursor") } == ["subscribed t {}", "has t b 1", "has t a 2"])
        write("b", "3", from: writer)
        write("a", "null", from: writer)
        write("d", "4", from: writer)
        #expect(
            bench.lines(reader).filter { !$0.hasPrefix("cursor") } == [
                "update t b 3", "delete t a null", "create t d 4",
            ])
    }

    @Test("gives only changes to a subscriber who does not ask for rows, or has a cursor")
    func changesOnly() {
        let writer = open(0, "alice")
        write("a", "1", from: writer)
        let place = bench.ledger.head(topic("t"))
        write("b", "1", from: writer)
        let (without, since) = (open(1, "bob"), open(2, "bob"))
        follow(without)
        follow(since, since: .start(.cursor(place)))
        write("a", "2", from: writer)
        #expect(bench.lines(without).dropFirst() == ["update t a 2"])
        #expect(bench.lines(since).dropFirst() == ["create t b 1", "update t a 2"])
    }

    /// The last value of each row that is deleted during `body`, as the client receives it.
    private func ends(_ client: ConnectionID, during body: () -> Void) -> [String?] {
        var ends: [String?] = []
        bench.onNotice = { receiver, notice in
            guard receiver == client, case .event(let item) = notice, let message = item.record.message,
                message.isRowEnd
            else { return }
            ends.append(message.formerPayload.map { String(decoding: $0, as: UTF8.self) })
        }
        body()
        return ends
    }

    private func publish(_ key: String, _ payload: String, from client: ConnectionID) {
        bench.send(.publish(Command.Publish(topic: topic("t"), payload: Array(payload.utf8), key: key)), from: client)
    }

    @Test("tells what a row was when it ends")
    func former() {
        let (writer, reader) = (open(0, "alice"), open(1, "bob"))
        follow(reader)
        let ends = ends(reader) {
            write("a", #"{"n":1}"#, from: writer)
            write("a", "null", from: writer)
        }
        #expect(ends == [#"{"n":1}"#])
    }

    @Test("counts the last value of a row towards the work limit of a delivery step")
    func workOfDeletions() {
        let bench = Bench(settings: ShardSettings(), receiversPerStep: 4)
        bench.create("t", kind: .table)
        let reader = bench.open(0, Principal(user: "bob", roles: ["user"]))
        bench.send(.follow("t"), from: reader)
        bench.runUntilIdle()
        func store(_ key: String, _ payload: String, former: FormerRow? = nil) {
            var row = RowDraft(readers: .kept, rights: .all, writer: nil)
            row.former = former
            let draft = Draft(
                topic: topic("t"), event: "new-message", key: key, publisher: "bob", source: "s9", messageID: nil,
                timeToLive: nil, payload: Array(payload.utf8), row: row)
            _ = bench.ledger.publish([draft])
        }
        for key in ["a", "b"] { store(key, String(repeating: "1", count: 20_000)) }
        bench.deliver()
        for (key, item) in zip(["a", "b"], Array(bench.ledger.records.suffix(2))) {
            store(key, "null", former: FormerRow(item.record))
        }
        bench.run { $0.deliverStep(takingAtMost: .max, at: bench.now, into: &$1) }
        #expect(bench.shard.isBehind)
    }

    @Test("keeps the order of publishes around one that waits for a row")
    func order() {
        let (writer, reader) = (open(0, "alice"), open(1, "bob"))
        follow(reader)
        _ = bench.lines(reader)
        let ends = ends(reader) {
            for (key, payload) in [
                ("a", "1"), ("b", "1"), ("a", "null"), ("a", "2"), ("b", "null"), ("a", "null"), ("c", "1"),
            ] {
                publish(key, payload, from: writer)
            }
            // The rows are read in a different order than requested, and the connection has closed in the meantime.
            bench.close(writer)
            bench.answerRead(1)
            bench.runUntilIdle()
        }
        #expect(ends == ["1", "1", "2"])
        #expect(
            bench.lines(reader) == [
                "create t a 1", "create t b 1", "delete t a null", "create t a 2", "delete t b null", "delete t a null",
                "create t c 1",
            ])
    }

    @Test("ends a row whose value cannot be read, and one of a table that is gone not at all")
    func unreadable() {
        let (writer, reader) = (open(0, "alice"), open(1, "bob"))
        follow(reader)
        write("a", "1", from: writer)
        let ends = ends(reader) {
            publish("a", "null", from: writer)
            bench.answer(bench.reads.removeFirst().id, .failure(.internal("the disk is broken")))
        }
        #expect(ends == [nil])
        publish("b", "null", from: writer)
        _ = bench.ledger.destroyTopic(topic("t"))
        _ = bench.lines(writer)
        bench.runUntilIdle()
        #expect(bench.lines(writer) == ["refused TOPIC_NOT_FOUND: topic \"t\" does not exist: create it first"])
    }

    @Test(
        "counts publishes that wait for a row among those that a connection waits for",
        arguments: [Acknowledgement.accepted, .stored])
    func pending(acknowledgement: Acknowledgement) {
        let writer = open(0, "alice")
        write("a", "1", from: writer)
        for payload in ["null", "2"] {
            let publish = Command.Publish(
                topic: topic("t"), payload: Array(payload.utf8), key: "a", acknowledgement: acknowledgement)
            bench.send(.publish(publish), from: writer)
        }
        #expect(bench.shard.pendingCount(of: writer) == 2)
        bench.runUntilIdle()
        bench.durable()
        #expect(bench.shard.pendingCount(of: writer) == 0)
    }

    @Test("writes nothing to a table that took the place of the one that it was meant for", arguments: [false, true])
    func replaced(isHeardOf: Bool) {
        let writer = open(0, "alice")
        write("a", "1", from: writer)
        _ = bench.lines(writer)
        publish("a", "null", from: writer)
        publish("b", "1", from: writer)
        _ = bench.ledger.destroyTopic(topic("t"))
        let creation = TopicCreation(
            name: topic("t"), kind: .table, durability: .disk, owner: "bob", groups: [], settings: TopicSettings())
        _ = bench.ledger.createTopic(creation)
        if isHeardOf { bench.deliver() }
        let before = bench.ledger.sequence
        bench.runUntilIdle()
        #expect(bench.shard.pendingCount(of: writer) == 0)
        #expect(bench.ledger.sequence == before)
        let refusal = "refused TOPIC_NOT_FOUND: topic \"t\" does not exist: create it first"
        #expect(bench.lines(writer) == [refusal, refusal])
    }

    @Test("takes no more than so much behind a row that is not found")
    func limit() {
        let writer = open(0, "alice")
        publish("a", "null", from: writer)
        for number in 0..<1_100 { publish("b", "\(number)", from: writer) }
        #expect(bench.lines(writer).count == 77)
        bench.runUntilIdle()
        #expect(bench.lines(writer).count == 1_024)
    }

    @Test("takes the key from the message, and the value from Daptin's shape")
    func shapes() {
        let writer = open(0, "alice")
        follow(writer)
        _ = bench.lines(writer)
        write(nil, #"{"id":"x","n":1}"#, from: writer)
        write(nil, #"{"type":"order","id":7,"attributes":{"n":2}}"#, from: writer)
        write("x", #"{"n":3}"#, from: writer)
        #expect(
            bench.lines(writer).filter { !$0.hasPrefix("published") } == [
                #"create t x {"id":"x","n":1}"#, #"create t 7 {"n":2}"#, #"update t x {"n":3}"#,
            ])
    }

    @Test("refuses what is no row, with words that say what would be right")
    func refusals() {
        let writer = open(0, "alice")
        write(nil, #"{"n":1}"#, from: writer)
        write("", "1", from: writer)
        write("y", #"{"id":"x","attributes":1}"#, from: writer)
        write("x", "1", from: writer, event: "update")
        let lines = bench.lines(writer)
        #expect(lines.count == 4 && lines.allSatisfy { $0.hasPrefix("refused INVALID_MESSAGE") })
        #expect(lines.first?.contains("set \"key\"") == true)
    }

    @Test("is written to as its mask says for what becomes of the row")
    func mask() {
        let (owner, guest) = (open(0, "alice"), open(1, "bob"))
        write("a", "1", from: guest)
        write("a", "2", from: guest)
        write("a", "null", from: guest)
        #expect(
            bench.lines(guest) == [
                "published t A:1 accepted", "published t A:2 accepted",
                "refused PERMISSION_DENIED: no permission to delete on topic \"t\"",
            ])
        write("a", "null", from: owner)
        #expect(bench.lines(owner) == ["published t A:3 accepted"])
    }

    @Test("shows a row to its readers and to admins alone, and its end to those who could read it before")
    func readers() {
        let writer = open(0, "alice")
        let (bob, carl, admin) = (open(1, "bob"), open(2, "carl", groups: ["staff"]), open(3, "root", role: "admin"))
        for client in [bob, carl, admin] { follow(client) }
        for client in [bob, carl, admin] { _ = bench.lines(client) }
        write("a", "1", from: writer)
        write("a", "2", from: writer, readers: RowReaders(users: ["bob", "alice"], groups: []))
        write("a", "3", from: writer)
        write("a", "4", from: writer, readers: RowReaders(users: ["alice"], groups: ["staff"]))
        write("a", "5", from: writer, readers: .some(nil))
        func rows(_ client: ConnectionID) -> [String] { bench.lines(client).filter { !$0.hasPrefix("cursor") } }
        #expect(rows(bob) == ["create t a 1", "update t a 2", "update t a 3", "delete t a null", "update t a 5"])
        #expect(rows(carl) == ["create t a 1", "delete t a null", "update t a 4", "update t a 5"])
        #expect(rows(admin) == ["create t a 1", "update t a 2", "update t a 3", "update t a 4", "update t a 5"])
    }

    @Test("tells nobody else of a row that was never for them, but where their cursor stands")
    func hidden() {
        let writer = open(0, "alice")
        write("secret", "1", from: writer, readers: RowReaders(users: ["alice"], groups: []))
        let bob = open(1, "bob")
        follow(bob)
        write("secret", "2", from: writer)
        write("open", "3", from: writer)
        bench.send(.history(Command.History(topic: topic("t"), since: .beginning)), from: bob)
        bench.runUntilIdle()
        for key in ["secret", "open", "none"] {
            bench.send(.row(topic("t"), key: key), from: bob)
            bench.runUntilIdle()
        }
        let lines = bench.lines(bob)
        #expect(!lines.contains { $0.contains("event") || $0.contains("t secret") })
        #expect(
            lines.suffix(5) == [
                "create t open 3", "history t 1 {A:3}",
                "refused ROW_NOT_FOUND: table \"t\" has no row \"secret\" that you may read", "row t 3",
                "refused ROW_NOT_FOUND: table \"t\" has no row \"none\" that you may read",
            ])
    }

    @Test("tells the log who reads its history, unless the reader is an admin")
    func viewer() {
        let bob = open(0, "bob")
        let admin = open(1, "root", role: "admin")
        bench.runUntilIdle()
        for client in [bob, admin] {
            bench.send(.history(Command.History(topic: topic("t"), since: .beginning)), from: client)
        }
        let viewers: [String] = bench.reads.map { $0.read.viewer?.user ?? "nobody" }
        #expect(viewers == ["bob", "nobody"])
    }

    @Test("tells its size only to operators if it has hidden rows")
    func statistics() {
        var sizes: [UInt64] = []
        bench.onReply = { _, _, reply in
            if case .topic(let topic) = reply { sizes.append(topic.statistics.messages + topic.statistics.bytes) }
        }
        let (bob, admin) = (open(0, "bob"), open(1, "root", role: "admin"))
        for (client, isRestricted) in [(bob, false), (bob, true), (admin, true)] {
            bench.send(.describeTopic(topic("t")), from: client)
            let (id, definition) = bench.describes.removeFirst()
            let description = TopicDescription(
                definition: definition, statistics: TopicStatistics(messages: 1, bytes: 6, isRestricted: isRestricted),
                subscribers: 0, heads: Cursor())
            bench.run { $0.described(id, .success(description), into: &$1) }
        }
        #expect(sizes == [7, 0, 7])
    }

    @Test("has no retention, and is kept on disk")
    func settings() {
        let client = open(0, "alice")
        bench.send(
            .createTopic(Command.CreateTopic(name: topic("u"), kind: .table, retention: Retention(messages: 1))),
            from: client)
        bench.send(.createTopic(Command.CreateTopic(name: topic("u"), kind: .table, durability: .memory)), from: client)
        bench.send(.changeTopic(topic("t"), retention: Retention(seconds: 1), permission: nil), from: client)
        let lines = bench.lines(client)
        #expect(lines.count == 3 && lines.allSatisfy { $0.hasPrefix("refused NOT_SUPPORTED: a table") })
    }
}
