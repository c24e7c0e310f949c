import Broker
import Model
import Testing

@Suite("The queue groups of a loop")
struct QueueGroupsTests {
    private let key = GroupKey(topic: topic("work"), name: "g", acknowledges: false)
    private let location = ShardLocation(origin: TestLedger.origin(1))

    /// An event that says that a session on another node joined or left the group.
    private func member(_ session: String, _ what: PresenceEvent.What = .joined) -> PresenceEvent {
        var state = ByteWriter()
        for number: UInt64 in [0, 9, 1] { state.varint(number) }
        state.u8(0)
        state.varint(30_000)
        state.string("g")
        let entry = PresenceEntry(user: "", since: WallTime(milliseconds: 1), state: state.bytes)
        let key = PresenceKey(.groupMember, in: key.topic, connection: session)
        return PresenceEvent(what, key, entry, node: "b", id: NodeID(rawValue: 2), count: 1)
    }

    /// Creates a ledger with the topic, and the topics that a loop knows.
    private func start(durability: TopicDefinition.Durability = .disk) -> (TestLedger, Topics) {
        let ledger = TestLedger()
        let creation = TopicCreation(
            name: key.topic, kind: .stream, durability: durability, owner: "alice", groups: [],
            settings: TopicSettings())
        guard case .success(let write) = ledger.createTopic(creation) else { preconditionFailure("the topic is new") }
        _ = ledger.drainMailbox()
        var topics = Topics(deliveredThrough: ledger.sequence)
        topics.insert(write.definition, heads: Cursor())
        return (ledger, topics)
    }

    private func publish(_ ledger: TestLedger, to groups: inout QueueGroups, _ topics: inout Topics, _ turn: inout Turn)
    {
        let draft = Draft(
            topic: key.topic, event: "e", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: Array("1".utf8))
        _ = ledger.publish([draft])
        for item in ledger.drainMailbox() { groups.offer(item, item.record.message!, &topics, &turn) }
    }

    /// Returns groups in which `ann` has just created a group in each of `count` topics.
    private func withPendingGroups(_ count: UInt64) -> QueueGroups {
        var groups = QueueGroups(settings: ShardSettings(), location: location)
        for number in 1...count {
            let key = GroupKey(topic: topic("work/\(number)"), name: "g", acknowledges: true)
            for _ in 1...2 { groups.addPending(key, of: "ann", sequence: number) }
        }
        return groups
    }

    @Test("count each new group towards its user's limit until its record is delivered")
    func pendingGroups() {
        let share = ShardSettings().groups.limit / 2
        var groups = withPendingGroups(UInt64(share))
        func refusal(_ name: String, to user: String = "ann", deliveredThrough: UInt64 = 0) -> Refusal? {
            let key = GroupKey(topic: topic(name), name: "g", acknowledges: true)
            return groups.refusal(
                of: key, to: user, isManager: false, isAdmin: false, deliveredThrough: deliveredThrough)
        }
        #expect(refusal("new") == .groupLimit(nil, own: share, all: share))
        #expect(refusal("new", to: "bob") == nil && refusal("work/1") == nil)
        #expect(refusal("new", deliveredThrough: 1) == nil)
    }

    @Test(
        "check the limits without visiting the groups that are being created",
        .enabled(if: InstructionCount.isOptimized, "instructions are counted in release builds"))
    func pendingGroupsCost() {
        let counts: [Int] = [20, 1_000].compactMap { (size: UInt64) -> Int? in
            var groups = withPendingGroups(size)
            return InstructionCount.ofSecondRun {
                _ = groups.refusal(of: key, to: "bob", isManager: false, isAdmin: false, deliveredThrough: 0)
            }
        }
        if counts.count == 2 { #expect(counts[1] - counts[0] < 5_000) }
    }

    private func work(in turn: Turn) -> [GroupDelivery] {
        turn.effects.compactMap { effect in
            guard case .peerMessage(.work(let work), _, _, _) = effect else { return nil }
            return work
        }
    }

    @Test("give each message to one member, in turn")
    func turns() {
        let start = start()
        let ledger = start.0
        var topics = start.1
        var groups = QueueGroups(settings: ShardSettings(), location: location)
        var turn = Turn()
        for session in ["x", "y"] { groups.memberChanged(member(session), &topics, &turn) }
        for _ in 0..<2 { publish(ledger, to: &groups, &topics, &turn) }
        #expect(turn.words == ["work 1 for x to node 2", "work 2 for y to node 2"])
    }

    @Test("send declined messages again before a later one that was waiting for room")
    func declinedOrder() {
        let start = start()
        let ledger = start.0
        var topics = start.1
        var settings = ShardSettings()
        settings.groups.window = 2
        var groups = QueueGroups(settings: settings, location: location)
        var turn = Turn()
        groups.memberChanged(member("x"), &topics, &turn)
        for _ in 0..<3 { publish(ledger, to: &groups, &topics, &turn) }
        for delivery in work(in: turn) { groups.declined(delivery.id, by: "x", &topics, &turn) }
        groups.memberChanged(member("y"), &topics, &turn)
        #expect(work(in: turn).map { $0.item.record.message?.offset } == [1, 2, 1, 2])
    }

    @Test(
        "keep their messages within the memory limit, and still fill a member's window",
        arguments: [TopicDefinition.Durability.disk, .memory])
    func memory(durability: TopicDefinition.Durability) {
        let start = start(durability: durability)
        let ledger = start.0
        var topics = start.1
        var settings = ShardSettings()
        settings.groups.memoryBytes = 2_000
        var groups = QueueGroups(settings: settings, location: location)
        var turn = Turn()
        groups.memberChanged(member("x"), &topics, &turn)
        var most = 0
        for _ in 0..<100 {
            publish(ledger, to: &groups, &topics, &turn)
            most = max(most, groups.loadedBytes)
        }
        #expect((1_000...2_000).contains(most) && work(in: turn).count == settings.groups.window)
        groups.memberChanged(member("x", .left), &topics, &turn)
        #expect(groups.loadedBytes == 0)
    }

    @Test("count the headers of a message once")
    func memoryOfHeaders() {
        let start = start()
        var topics = start.1
        var groups = QueueGroups(settings: ShardSettings(), location: location)
        var turn = Turn()
        groups.memberChanged(member("x"), &topics, &turn)
        let header = MessageHeader(name: "h", value: [UInt8](repeating: 48, count: 2_000))
        let draft = Draft(
            topic: key.topic, event: "e", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: Array("1".utf8), metadata: MessageMetadata(contentType: .json, headers: [header]))
        _ = start.0.publish([draft])
        for item in start.0.drainMailbox() { groups.offer(item, item.record.message!, &topics, &turn) }
        #expect((2_000..<3_000).contains(groups.loadedBytes))
    }

    @Test("give no table row to a member")
    func rows() {
        let start = start()
        var topics = start.1
        var groups = QueueGroups(settings: ShardSettings(), location: location)
        var turn = Turn()
        groups.memberChanged(member("x"), &topics, &turn)
        start.0.publishRemotely(key.topic, "1", from: 1)
        let record = start.0.records[start.0.records.count - 1].record
        for (offset, row): (UInt64, RowVersion?) in [(1, RowVersion(revision: 1)), (2, nil)] {
            let message = Message(
                topic: key.topic, generation: 1, offset: offset, event: "create", key: "k", publisher: "", source: "",
                messageID: nil, expiry: nil, payload: Array("1".utf8), row: row)
            let item = Sequenced(sequence: 1 + offset, record: record.with(.message(message)))
            groups.offer(item, message, &topics, &turn)
        }
        #expect(work(in: turn).compactMap { $0.item.record.message?.offset } == [2])
    }

    @Test("give a message that one member has declined to another, as the same attempt")
    func declined() {
        let start = start()
        let ledger = start.0
        var topics = start.1
        var groups = QueueGroups(settings: ShardSettings(), location: location)
        var turn = Turn()
        for session in ["x", "y"] { groups.memberChanged(member(session), &topics, &turn) }
        publish(ledger, to: &groups, &topics, &turn)
        groups.declined(work(in: turn)[0].id, by: "y", &topics, &turn)
        #expect(work(in: turn).count == 1, "it was not given to this one")
        groups.declined(work(in: turn)[0].id, by: "x", &topics, &turn)
        #expect(work(in: turn).map(\.session) == ["x", "y"] && work(in: turn).map(\.attempt) == [1, 1])
    }

    @Test("offer one message after each pause to a member that keeps declining, and more once it accepts")
    func slowStart() {
        let start = start()
        var topics = start.1
        var groups = QueueGroups(settings: ShardSettings(), location: location)
        var turn = Turn()
        groups.memberChanged(member("x"), &topics, &turn)
        for _ in 0..<100 { publish(start.0, to: &groups, &topics, &turn) }
        var counts = [work(in: turn).count]
        for round in 1...6 {
            if round <= 3 { for each in work(in: turn) { groups.declined(each.id, by: "x", &topics, &turn) } }
            // A new turn would use the same delivery numbers again.
            let lastNumber = turn.nextNumber()
            turn = Turn(after: .seconds(round))
            while turn.nextNumber() < lastNumber {}
            publish(start.0, to: &groups, &topics, &turn)
            counts.append(work(in: turn).count)
        }
        #expect(counts == [64, 64, 1, 1, 4, 16, 43])
    }

    @Test("end with their last member, if nobody acknowledges, and with their topic")
    func ends() {
        let start = start()
        let ledger = start.0
        var topics = start.1
        var groups = QueueGroups(settings: ShardSettings(), location: location)
        var turn = Turn()
        #expect(groups.isEmpty)
        groups.memberChanged(member("x"), &topics, &turn)
        #expect(groups.contains(key) && !groups.isEmpty)
        groups.memberChanged(member("x", .left), &topics, &turn)
        #expect(!groups.contains(key) && groups.isEmpty)
        groups.memberChanged(member("x"), &topics, &turn)
        groups.topicEnded(key.topic, &topics, &turn)
        publish(ledger, to: &groups, &topics, &turn)
        #expect(groups.isEmpty && turn.words == [])
    }

    @Test("are no concern of an event loop that another one gives messages for")
    func otherLoop() {
        var topics = start().1
        let loops = (0..<4).map { loop in
            var groups = QueueGroups(
                settings: ShardSettings(), location: ShardLocation(origin: location.origin, loop: loop, loops: 4))
            var turn = Turn()
            groups.memberChanged(member("x"), &topics, &turn)
            return groups.contains(key)
        }
        #expect(loops.count { $0 } == 1)
    }
}

private func groupDelivery(_ number: UInt64, from origin: UInt64 = 2, to member: ConnectionID = .number(1))
    -> GroupDelivery
{
    let key = GroupKey(topic: topic("work"), name: "g", acknowledges: true)
    let message = Message(
        topic: key.topic, generation: 1, offset: number, event: "e", key: nil, publisher: "", source: "",
        messageID: nil, expiry: nil, payload: Array("1".utf8))
    let origin = TestLedger.origin(origin)
    let record = Record(
        origin: origin, slot: .system, position: number, time: HybridTime(milliseconds: 1), seen: 0,
        body: .message(message))
    return GroupDelivery(
        id: DeliveryID(origin: origin, loop: 0, number: number), connection: member, session: "s1", key: key,
        attempt: 1, item: Sequenced(sequence: 0, record: record))
}

@Suite("The memberships of a loop's connections")
struct GroupMembershipsTests {
    private let key = GroupKey(topic: topic("work"), name: "g", acknowledges: true)

    @Test("accept messages once they are live, and settle those that are acknowledged")
    func acknowledge() {
        var memberships = GroupMemberships(settings: ShardSettings(), location: ShardLocation())
        var turn = Turn()
        memberships.join(key, ackTimeout: .seconds(30), Participant(1), &turn)
        #expect(!memberships.accepts(groupDelivery(1)))
        memberships.activate(in: key.topic, .number(1), heads: nil)
        #expect(memberships.accepts(groupDelivery(1)))
        let number: UInt64 = 1
        memberships.add(groupDelivery(1), as: number, &turn)
        memberships.acknowledge(number, .named("1"), Participant(2), &turn)
        #expect(turn.words.last?.hasPrefix("2 refused INVALID_MESSAGE") == true, "the number is another connection's")
        memberships.acknowledge(number, .named("1"), Participant(1), &turn)
        #expect(turn.words.suffix(2) == ["settled by s1 to node 2", "1 acknowledged"])
        memberships.acknowledge(number, .named("1"), Participant(1), &turn)
        #expect(turn.words.last?.hasPrefix("1 refused INVALID_MESSAGE") == true, "it was acknowledged before")
    }

    @Test("forget what a node has given that is gone")
    func gone() {
        var memberships = GroupMemberships(settings: ShardSettings(), location: ShardLocation())
        var turn = Turn()
        memberships.join(key, ackTimeout: .seconds(30), Participant(1), &turn)
        memberships.activate(in: key.topic, .number(1), heads: nil)
        let (kept, lost): (UInt64, UInt64) = (1, 2)
        memberships.add(groupDelivery(1), as: kept, &turn)
        memberships.add(groupDelivery(1, from: 3), as: lost, &turn)
        memberships.forgetDeliveries(ofRunsExcept: [TestLedger.origin(2)], &turn)
        memberships.acknowledge(lost, .named("1"), Participant(1), &turn)
        memberships.acknowledge(kept, .named("2"), Participant(1), &turn)
        #expect(turn.words.last == "1 acknowledged" && turn.words.count == 4)
    }
}

@Suite("Deliveries that wait for changes to topics")
struct HeldDeliveriesTests {
    @Test("are limited, and keep their order and their origins when some are removed")
    func removal() {
        var held = HeldDeliveries()
        for number: UInt64 in 1...4_096 {
            let delivery = groupDelivery(number, from: number <= 2 ? 2 : 3)
            held.append(HeldDeliveries.Entry(delivery: .queueGroup(delivery), deadline: .after(.seconds(number))))
        }
        #expect(held.isFull && held.origins.count == 2)
        let numbers = held.remove { $0.deadline <= .after(.seconds(2)) }.map { delivery -> UInt64? in
            guard case .queueGroup(let work) = delivery else { return nil }
            return work.item.record.position
        }
        #expect(numbers == [1, 2] && !held.isFull && held.origins == [TestLedger.origin(3)])
    }

    @Test("are returned only once, and only if they are meant for the member that leaves")
    func leavingMember() {
        var held = HeldDeliveries()
        func append(_ number: UInt64) {
            held.append(HeldDeliveries.Entry(delivery: .queueGroup(groupDelivery(number)), deadline: .zero))
        }
        for number: UInt64 in 1...3 { append(number) }
        var counts: [Int] = []
        counts.append(held.removeWork(for: .number(2), in: nil).count)
        counts.append(held.removeWork(for: .number(1), in: topic("other")).count)
        counts.append(held.removeWork(for: .number(1), in: topic("work")).count)
        #expect(held.isEmpty && held.origins.isEmpty)
        append(4)
        counts.append(held.removeWork(for: .number(1), in: nil).count)
        counts.append(held.remove { _ in true }.count)
        #expect(counts == [0, 0, 3, 1, 0])
    }

    @Test("stay in order for the other members when one member leaves")
    func remainingMembers() {
        var held = HeldDeliveries()
        for number: UInt64 in 1...5 {
            let delivery = groupDelivery(number, to: .number(number.isMultiple(of: 2) ? 1 : 2))
            held.append(HeldDeliveries.Entry(delivery: .queueGroup(delivery), deadline: .after(.seconds(number))))
        }
        func numbers(_ deliveries: [HeldDeliveries.Delivery]) -> [UInt64] {
            deliveries.compactMap { if case .queueGroup(let work) = $0 { work.item.record.position } else { nil } }
        }
        #expect(numbers(held.removeWork(for: .number(1), in: nil)) == [2, 4])
        #expect(numbers(held.remove { $0.deadline <= .after(.seconds(2)) }) == [1])
        #expect(numbers(held.removeWork(for: .number(2), in: topic("work"))) == [3, 5])
        #expect(held.isEmpty)
    }
}

@Suite("The partitions that a node gives to groups")
struct GroupSharesTests {
    private let key = GroupKey(topic: topic("work"), name: "g", acknowledges: true)
    private let own = TestLedger.origin(1)
    private let other = TestLedger.origin(2)

    private func partition(_ origin: Origin) -> Partition { Partition(origin: origin, generation: 1) }

    @Test("are its own, and those of ended runs once nothing has changed for a while")
    func takeover() {
        let settings = ShardSettings()
        var shares = GroupShares(own: own, settings: settings)
        let begin = shares.scheduleFirstAssignment(at: .zero)
        #expect(begin == .after(settings.groups.firstTakeover))
        _ = shares.update([other], ignoringIfUnchanged: false, at: .zero)
        _ = shares.reassign(at: begin)
        #expect(shares.includes(partition(own), of: key) && !shares.includes(partition(other), of: key))
        let due = shares.update([], ignoringIfUnchanged: false, at: begin)
        #expect(due == begin + settings.groups.takeoverDelay && !shares.includes(partition(other), of: key))
        #expect(shares.reassign(at: due!) != nil)
        #expect(shares.includes(partition(other), of: key))
        let withoutAck = GroupKey(topic: key.topic, name: "g", acknowledges: false)
        #expect(!shares.includes(partition(other), of: withoutAck))
    }

    @Test("go to exactly one of the living nodes")
    func oneOfMany() {
        let living = (1...5).map { TestLedger.origin($0) }
        for ended in 10..<60 {
            let takers = living.filter { own in
                var shares = GroupShares(own: own, settings: ShardSettings())
                _ = shares.update(Set(living).subtracting([own]), ignoringIfUnchanged: false, at: .zero)
                _ = shares.reassign(at: .zero)
                return shares.includes(partition(TestLedger.origin(UInt64(ended))), of: key)
            }
            #expect(takers.count == 1, "run \(ended)")
        }
    }
}
