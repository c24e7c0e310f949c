import Broker
import Model
import Testing

@Suite("What is told of schedules")
struct ScheduleReportTests {
    private let bench = Bench()
    private let bob = Principal(user: "bob", roles: ["user"])

    init() {
        for name in ["$schedules", "open"] { bench.create(name) }
        bench.create("closed", mask: .ownerOnly)
    }

    private func report(_ id: Int, _ topics: String) {
        bench.publish("$schedules", #"{"schedule_id":\#(id),"topics":\#(topics)}"#)
        bench.deliver()
    }

    @Test("is shown to its creator, and to those who may read every topic that it is about, live and in history")
    func visibility() {
        let (own, other) = (bench.open(0), bench.open(1, bob))
        let admin = bench.open(2, Principal(user: "root", roles: ["admin"]))
        let clients = [own, other, admin]
        for client in clients { bench.send(.follow("$schedules"), from: client) }
        bench.runUntilIdle()
        for client in clients { _ = bench.lines(client) }
        let topics = [#"["open"]"#, #"["closed"]"#, #"["open","closed"]"#, #"["gone"]"#, "[]", "7", #"["open",7]"#]
        for (id, names) in topics.enumerated() { report(id, names) }
        bench.publish("$schedules", #"{"schedule_id":7,"owner":"bob","topics":["closed"]}"#)
        bench.publish("$schedules", "text")
        bench.deliver()
        let events = clients.map { bench.lines($0).filter { $0.hasPrefix("event") }.count }
        #expect(events == [4, 2, 9])
        // A new topic with the name of a deleted one reveals nothing about its predecessor.
        bench.create("gone")
        for (client, count) in zip(clients, events) {
            bench.send(.history(Command.History(topic: topic("$schedules"), limit: 100)), from: client)
            bench.runUntilIdle()
            #expect(bench.lines(client).last?.hasPrefix("history $schedules \(count) ") == true)
        }
    }

    @Test("is hidden from other users if the schedule may have seen rows or reports that they may not read")
    func hiddenRows() {
        bench.create("table", kind: .table)
        let (creator, other) = (bench.open(0), bench.open(1, bob))
        for client in [creator, other] { bench.send(.follow("$schedules"), from: client) }
        bench.runUntilIdle()
        for topics in [#"["table"]"#, #"["open","table"]"#, #"["$schedules"]"#] {
            bench.publish("$schedules", #"{"rows_returned":3,"owner":"alice","topics":\#(topics)}"#)
        }
        bench.deliver()
        #expect([creator, other].map { bench.lines($0).filter { $0.hasPrefix("event") }.count } == [3, 0])
    }

    @Test("is hidden from other users if a stream has private rows, as after a merge with a table")
    func rowsInStream() {
        let (creator, other) = (bench.open(0), bench.open(1, bob))
        for client in [creator, other] { bench.send(.follow("$schedules"), from: client) }
        bench.runUntilIdle()
        bench.ledger.receiveRow(in: topic("open"), readers: RowReaders(users: ["alice"], groups: []))
        bench.publish("$schedules", #"{"rows_returned":1,"owner":"alice","topics":["open"]}"#)
        bench.deliver()
        #expect([creator, other].map { bench.lines($0).filter { $0.hasPrefix("event") }.count } == [1, 0])
    }

    @Test("is hidden from other users if a stream got its private rows before a restart")
    func rowsBeforeRestart() {
        bench.ledger.receiveRow(in: topic("open"), readers: RowReaders(users: ["alice"], groups: []))
        let restarted = Bench(ledger: bench.ledger, restrictedTopics: [topic("open")])
        let (creator, other) = (restarted.open(0), restarted.open(1, bob))
        for client in [creator, other] { restarted.send(.follow("$schedules"), from: client) }
        restarted.runUntilIdle()
        restarted.publish("$schedules", #"{"rows_returned":1,"owner":"alice","topics":["open"]}"#)
        restarted.deliver()
        #expect([creator, other].map { restarted.lines($0).filter { $0.hasPrefix("event") }.count } == [1, 0])
    }

    @Test(
        "is hidden from other users if it is about another generation of the topic", arguments: [0, 1, 2] as [UInt32])
    func otherGeneration(generation: UInt32) {
        let admin = bench.open(0, Principal(user: "root", roles: ["admin"]))
        let other = bench.open(1, bob)
        bench.send(.follow("$schedules"), from: other)
        bench.runUntilIdle()
        var publish = Command.Publish(topic: topic("$schedules"), payload: Array(#"{"topics":["open"]}"#.utf8))
        publish.headers = [ScheduleReport.header(generations: [generation])]
        bench.send(.publish(publish), from: admin)
        bench.runUntilIdle()
        #expect(bench.lines(other).filter { $0.hasPrefix("event") }.count == (generation == 1 ? 1 : 0))
    }

    @Test("is shown or hidden for each subscriber, whoever was checked before")
    func manySubscribers() {
        let clients = [bench.open(0, bob), bench.open(1), bench.open(2, bob), bench.open(3)]
        for client in clients { bench.send(.follow("$schedules"), from: client) }
        bench.runUntilIdle()
        report(1, #"["open","closed"]"#)
        #expect(clients.map { bench.lines($0).filter { $0.hasPrefix("event") }.count } == [0, 1, 0, 1])
    }

    @Test("cannot be had by SQL or by a queue group, which would show all of it")
    func ways() {
        let client = bench.open(0, bob)
        _ = bench.lines(client)
        bench.send(.query(Query(sql: #"SELECT * FROM "$schedules""#)), from: client)
        bench.send(.follow("$schedules", group: Command.GroupOptions(name: "g", acknowledges: false)), from: client)
        bench.runUntilIdle()
        let lines = bench.lines(client)
        #expect(lines.count == 2 && bench.queries.isEmpty)
        #expect(lines[0].hasPrefix("refused NOT_SUPPORTED") && lines[1].hasPrefix("refused PERMISSION_DENIED"))
    }
}
