import Broker
import Model
import Testing

@Suite("The records of queue groups")
struct GroupRecordsTests {
    private let key = GroupKey(topic: topic("work"), name: "g", acknowledges: true)
    private let members = GroupMembers(home: NodeID(rawValue: 1))
    private let topics: Topics
    private let generation: UInt32

    init() {
        let ledger = TestLedger()
        let creation = TopicCreation(
            name: key.topic, kind: .stream, durability: .disk, owner: "alice", groups: [], settings: TopicSettings())
        guard case .success(let write) = ledger.createTopic(creation) else { preconditionFailure("the topic is new") }
        var topics = Topics(deliveredThrough: ledger.sequence)
        topics.insert(write.definition, heads: Cursor())
        self.topics = topics
        generation = write.definition.generation
    }

    /// A time after the start, on the clocks of all nodes.
    private func now(_ duration: Duration) -> Now { Turn(after: duration).now }

    /// Merges a record that another node wrote at this time.
    private func merge(
        _ records: inout GroupRecords, user: String = "bob", start: UInt64, at duration: Duration = .zero
    ) -> GroupRecords.Change {
        let partition = Partition(origin: TestLedger.origin(2), generation: generation)
        let record = GroupRecord(key: key, generation: generation, user: user, start: Cursor([partition: start]))
        let now = now(duration)
        let message = Message(
            topic: GroupRecord.topic, generation: 1, offset: 1, event: "group", key: nil, publisher: "", source: "",
            messageID: nil, expiry: nil, payload: [])
        let item = Sequenced(
            sequence: 1,
            record: Record(
                origin: TestLedger.origin(2), slot: .system, position: 1,
                time: HybridTime(milliseconds: UInt64(now.wall.milliseconds)), seen: 0, body: .message(message)))
        return records.merge(record, from: item, hasMembers: false, topics, at: now.monotonic)
    }

    @Test("create a group once, and then merge its progress")
    func merge() {
        var records = GroupRecords(settings: ShardSettings(), origin: TestLedger.origin(1))
        guard case .created = merge(&records, start: 9) else {
            Issue.record("the group is new")
            return
        }
        guard case .merged(let before, let after) = merge(&records, start: 7) else {
            Issue.record("the group is known")
            return
        }
        #expect(before.start.offsets.values.first == 9 && after.start.offsets.values.first == 7)
        #expect(records.count == 1 && records[key] == after)
    }

    @Test(
        "expire without members and new records, later if the topic's owner created the group",
        arguments: [("bob", .seconds(3_600)), ("alice", .seconds(14 * 86_400))] as [(String, Duration)])
    func expire(user: String, lifetime: Duration) {
        var records = GroupRecords(settings: ShardSettings(), origin: TestLedger.origin(1))
        _ = merge(&records, user: user, start: 1, at: .seconds(5))
        let end = Duration.seconds(5) + lifetime
        let isExpiredEarly = !records.removeExpired(members, topics, TestLedger(), at: now(end)).isEmpty
        #expect(!isExpiredEarly)
        #expect(!records.isExpired(key, hasMembers: true, at: now(end + .seconds(1)).wall, topics))
        let expired = records.removeExpired(members, topics, TestLedger(), at: now(end + .seconds(1)))
        #expect(expired == [key] && records.count == 0)
    }

    @Test("start a new group when a record arrives after the old one has expired")
    func replace() {
        var records = GroupRecords(settings: ShardSettings(), origin: TestLedger.origin(1))
        _ = merge(&records, start: 1)
        guard case .created = merge(&records, start: 9, at: .seconds(3_601)) else {
            Issue.record("the old group has expired")
            return
        }
        #expect(records[key]?.start.offsets.values.first == 9)
    }

    @Test("are written again before newer ones push them out of the topic")
    func renew() {
        var settings = ShardSettings()
        settings.groups.refreshInterval = 20
        var records = GroupRecords(settings: settings, origin: TestLedger.origin(1))
        _ = merge(&records, start: 1)
        var due: [Int] = []
        for count in 1...24 {
            let isCheckDue = records.countArrival()
            let keys = records.dueRenewals(of: [key], members, topics, at: now(.seconds(1)))
            #expect(isCheckDue == (count % 2 == 0))
            if !keys.isEmpty { due.append(count) }
        }
        #expect(due == [22, 24])
    }
}
