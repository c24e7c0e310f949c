import Broker
import Model
import Testing

@Suite("The record of what users do")
struct AuditTests {
    let bench = Bench()

    /// The audit records since the last call.
    private func records() -> [String] {
        defer { bench.records = [] }
        return bench.records
    }

    @Test("has who created, changed and deleted a topic, also when they are gone before the answer")
    func topics() {
        let client = bench.open(0)
        bench.send(.createTopic(Command.CreateTopic(name: topic("t"))), from: client)
        let mask = PermissionMask(guest: [.read], owner: .all, group: [])
        bench.send(.changeTopic(topic("t"), retention: Retention(messages: 5), permission: mask), from: client)
        bench.send(.destroyTopic(topic("t")), from: client)
        #expect(
            records() == [
                "alice: create-topic t done",
                "alice: change-topic t permission \(mask.rawValue), keeps 5 messages done",
                "alice: delete-topic t done",
            ])
        #expect(!bench.lines(client).contains("destroyed t"), "the disk has nothing yet")
    }

    @Test("has what was forbidden, and not what was only wrong")
    func refusals() {
        bench.create("t")
        _ = records()
        let stranger = bench.open(0, Principal(user: "eve", roles: ["none"]))
        bench.send(.destroyTopic(topic("t")), from: stranger)
        let client = bench.open(1)
        bench.send(.createTopic(Command.CreateTopic(name: topic("t"))), from: client)
        bench.send(.destroyTopic(topic("missing")), from: client)
        #expect(records() == ["eve: delete-topic t PERMISSION_DENIED"])
    }

    @Test("has whose messages were traced, and nothing that anybody published or the nodes did")
    func others() {
        bench.create("t")
        _ = records()
        let admin = bench.open(0, Principal(user: "root", roles: ["admin"]))
        bench.send(.trace(Command.Trace(TraceSubject(user: "bob"))), from: admin)
        bench.send(.say("t"), from: admin)
        let node = bench.open(1, Principal(user: "$schedule", roles: ["admin"]))
        bench.send(.createTopic(Command.CreateTopic(name: topic("$schedules"))), from: node)
        #expect(records() == ["root: trace bob a user done"])
    }

    @Test("is read by those who may monitor, and written by nobody")
    func access() throws {
        let everything = try [TopicFilter("#"), TopicFilter("$audit"), TopicFilter("$audit/#")]
        let policy = AccessPolicy(roles: [
            "watcher": [Grant([.monitor], on: [.everything])],
            "curious": [Grant([.read, .write, .consume, .create, .manage], on: everything)],
        ])
        func allowed(_ role: String, _ narrowing: TopicNarrowing? = nil) -> [AccessAction] {
            let principal = Principal(user: "ann", roles: [role], narrowing: narrowing)
            return [.read, .write, .consume, .manage].filter {
                policy.refusal(of: $0, on: .audit, nil, for: principal) == nil
            }
        }
        #expect(allowed("watcher") == [.read])
        #expect(allowed("curious") == [])
        #expect(allowed("admin") == [.read, .consume, .manage])
        #expect(allowed("watcher", TopicNarrowing(read: [.everything], write: [], manage: [])) == [])
        #expect(allowed("watcher", TopicNarrowing(read: [TopicFilter(.audit)], write: [], manage: [])) == [.read])
    }

    @Test("is hidden from those who may monitor only some topics, or none")
    func limitedMonitoring() throws {
        let ann = Principal(user: "ann", roles: ["watcher"])
        func policy(_ filters: [TopicFilter]) -> AccessPolicy {
            AccessPolicy(roles: ["watcher": [Grant([.monitor], on: filters)]])
        }
        let (shop, empty) = (policy([try TopicFilter("shop/#")]), policy([]))
        #expect(shop.refusal(of: .read, on: .audit, nil, for: ann) != nil)
        #expect(shop.monitoringRefusal(for: ann) == nil)
        #expect(empty.refusal(of: .read, on: .audit, nil, for: ann) != nil)
        #expect(empty.monitoringRefusal(for: ann) != nil)
        #expect(policy([TopicFilter(.audit)]).refusal(of: .read, on: .audit, nil, for: ann) == nil)
    }

    @Test("keeps only the beginning of what a client makes very long")
    func length() {
        let long = String(repeating: "é", count: 50_000)
        let action = AuditedAction(.disconnect, on: long, long)
        #expect(action.object == String(long.prefix(AuditedAction.textLimit)) && action.detail == action.object)
    }

    @Test("gives each user a limited share per day, and counts what is beyond it")
    func quota() {
        var quota = AuditQuota()
        func time(_ hours: Int64) -> WallTime { WallTime(milliseconds: (20_000 * 24 + hours) * 3_600_000) }
        func admits(_ kind: AuditedAction.Kind, by user: String, _ hours: Int64) -> Bool {
            quota.admits(kind, bytes: 1_000, by: user, at: time(hours))
        }
        func counted(_ hours: Int64, isLast: Bool = false) -> [String] {
            quota.drainSummaries(at: time(hours), isLast: isLast).map { "\($0.user): \($0.action.detail)" }
        }
        #expect(counted(0).isEmpty)
        var bytes = 0
        while admits(.createTopic, by: "eve", 0) { bytes += 1_000 }
        #expect(bytes > 400_000 && bytes <= AuditQuota.bytesPerDay)
        for _ in 0..<3 { #expect(!admits(.deleteTopic, by: "eve", 0)) }
        #expect(admits(.createTopic, by: "ann", 0))
        #expect(counted(0).isEmpty)
        #expect(counted(1) == ["eve: more actions: 1 create-topic, 3 delete-topic"])
        #expect(counted(2).isEmpty)
        #expect(!admits(.trace, by: "eve", 23))
        #expect(admits(.trace, by: "eve", 24))
        #expect(counted(24, isLast: true) == ["eve: more actions: 1 trace"])
    }

    @Test("gives users beyond the limit one share together")
    func crowd() {
        var quota = AuditQuota()
        let now = WallTime(milliseconds: 1_700_000_000_000)
        var recorded = 0
        for number in 0..<AuditQuota.userLimit + 1_000
        where quota.admits(.trace, bytes: 2_000, by: "u\(number)", at: now) {
            recorded += 1
        }
        #expect(recorded < AuditQuota.userLimit + 300 && recorded >= AuditQuota.userLimit)
    }
}
