import Broker
import Model
import Testing

@Suite("A shard that delivers a burst to many receivers")
struct DeliveryBacklogTests {
    private let bench: Bench
    private let readers: [ConnectionID]
    private let publisher: ConnectionID
    private let bystander: ConnectionID
    private let burst = (1...30).map { Command.publish(.init(topic: topic("t"), payload: Array("\($0)".utf8))) }

    init() {
        var settings = ShardSettings()
        settings.groups.perTopic = 4
        settings.topics.limit = 6
        let bench = Bench(settings: settings, receiversPerStep: 256)
        self.bench = bench
        bench.create("t")
        bench.create("quiet")
        readers = (0..<100).map { bench.open($0) }
        (publisher, bystander) = (bench.open(100), bench.open(101))
        for reader in readers {
            bench.send(.follow("t"), from: reader)
            bench.runUntilIdle()
            _ = bench.lines(reader)
        }
    }

    /// Submits commands as an event loop does, and returns how many of them ran.
    @discardableResult
    private func submit(
        _ commands: [Command], from client: ConnectionID, mayStopEarly: Bool = true, arrival: Arrival? = nil
    ) -> Int {
        let reference = RequestReference(id: nil, method: "test")
        let requests = commands.map { (connection: client, request: Request(reference: reference, command: $0)) }
        var count = 0
        bench.run {
            count = $0.execute(requests, mayStopEarly: mayStopEarly, arrival: arrival, at: bench.now, into: &$1)
        }
        return count
    }

    private func step() { bench.run { $0.deliverStep(takingAtMost: 512, at: bench.now, into: &$1) } }

    private func finish() {
        for _ in 0..<100 where bench.shard.isBehind { step() }
        #expect(!bench.shard.isBehind)
    }

    /// The payloads that a client, by default the first reader, has received since the last call.
    private func received(by client: ConnectionID? = nil) -> [Int] {
        bench.lines(client ?? readers[0]).compactMap { $0.split(separator: " ").last.flatMap { Int($0) } }
    }

    @Test("delivers a few messages in each step, in order, even after many cheap ones")
    func steps() {
        let cheap = Array(repeating: Command.publish(.init(topic: topic("quiet"), payload: [49])), count: 600)
        #expect(submit(cheap + burst, from: publisher) == 630)
        #expect(received() == [1, 2, 3])
        step()
        #expect(received() == [4, 5, 6])
        bench.publish("t", "31")
        finish()
        #expect(received() == Array(7...31))
    }

    @Test("makes the publisher wait, but not other clients")
    func publisherWaits() {
        #expect(submit(burst + [.ping], from: publisher) == 30)
        #expect(submit(burst, from: publisher) == 0)
        #expect(submit([.ping, .publish(.init(topic: topic("quiet"), payload: [49]))], from: bystander) == 2)
        #expect(received() == [1, 2, 3])
        finish()
        #expect(submit([.ping], from: publisher) == 1)
    }

    @Test("counts the messages of a batch together, even if other requests separate them")
    func interleaved() {
        #expect(submit(burst.flatMap { [$0, .ping] }, from: publisher) == 7)
        #expect(received() == [1, 2, 3])
    }

    @Test("lets no request overtake a change to its topic, even if the change is newer than the request")
    func topicChange() {
        submit(burst, from: publisher)
        let arrival = bench.shard.markArrival()
        _ = bench.ledger.destroyTopic(topic("quiet"))
        let publish = Command.publish(.init(topic: topic("quiet"), payload: [49]))
        #expect(submit([.ping, .topicPermission(topic("t")), publish], from: bystander, arrival: arrival) == 2)
        #expect(submit([.listTopics(.init())], from: bystander) == 0)
        #expect(received() == [1, 2, 3])
        finish()
        #expect(submit([publish], from: bystander) == 1)
    }

    @Test("lets no request overtake the creation of its private twin", arguments: [false, true])
    func newTwin(subscribes: Bool) {
        let arrival = bench.shard.markArrival()
        submit(burst, from: publisher)
        let creation = TopicCreation(
            name: topic("twin"), kind: .stream, durability: .disk, owner: "alice", groups: [],
            settings: TopicSettings(permission: .ownerOnly))
        _ = bench.ledger.createTopic(creation)
        var publish = Command.Publish(topic: topic("quiet"), payload: [49])
        publish.twin = topic("twin")
        var subscribe = Command.Subscribe(filters: [filter("quiet")])
        subscribe.channel.twin = topic("twin")
        let command: Command = subscribes ? .subscribe(subscribe) : .publish(publish)
        #expect(submit([command], from: bystander, arrival: arrival) == 0)
        finish()
        #expect(submit([command], from: bystander) == 1)
        #expect(bench.lines(bystander).last?.hasPrefix("refused INVALID_MESSAGE") == true)
    }

    @Test("lets a subscription wait only for the messages that were there before it, and starts it in the backlog")
    func noStarvation() {
        submit(burst, from: publisher)
        #expect(submit([.follow("t")], from: bystander) == 0)
        let arrival = bench.shard.markArrival()
        for number in 31...60 { _ = bench.ledger.publish([draft("\(number)")]) }
        for _ in 0..<10 { step() }
        _ = bench.lines(bystander)
        #expect(submit([.follow("t")], from: bystander, arrival: arrival) == 1)
        #expect(received() == Array(1...33))
        finish()
        #expect(received() == Array(34...60))
        #expect(received(by: bystander).suffix(27) == Array(34...60))
    }

    @Test("lets a request wait for a topic that it creates on first use")
    func firstUse() {
        submit(burst, from: publisher)
        #expect(submit([publishToNewTopic], from: bystander) == 0)
        #expect(bench.ledger.definition(of: topic("new")) != nil)
        #expect(received() == [1, 2, 3])
        finish()
        #expect(submit([publishToNewTopic], from: bystander) == 1)
        #expect(!bench.ledger.head(topic("new")).offsets.isEmpty)
    }

    @Test("refuses a request that needs undelivered messages and cannot be postponed")
    func cannotWait() {
        #expect(submit(burst + [.ping], from: publisher, mayStopEarly: false) == 31)
        #expect(received() == [1, 2, 3])
        _ = bench.lines(bystander)
        #expect(submit([.follow("quiet"), publishToNewTopic, .ping], from: bystander, mayStopEarly: false) == 3)
        #expect(bench.lines(bystander).map { $0.hasPrefix("refused") } == [true, true, false])
        #expect(received().isEmpty)
        finish()
        #expect(received() == Array(4...30))
    }

    @Test("delivers a burst at once for a request that creates a topic, unless it is long", arguments: [30, 400])
    func urgentDelivery(count: Int) {
        for number in 1...count { _ = bench.ledger.publish([draft("\(number)")]) }
        _ = bench.lines(bystander)
        submit([publishToNewTopic], from: bystander, mayStopEarly: false)
        let early = received()
        #expect(early.count == min(count, 164))
        #expect(bench.lines(bystander).contains { $0.hasPrefix("refused") } == (early.count < count))
        finish()
        #expect(early + received() == Array(1...count))
    }

    @Test("finds the records that are still in the mailbox")
    func checkMailbox() {
        #expect(!bench.shard.checkMailbox(takingAtMost: 2))
        for number in 1...3 { _ = bench.ledger.publish([draft("\(number)")]) }
        #expect(bench.shard.checkMailbox(takingAtMost: 2))
        finish()
        #expect(received() == [1, 2, 3])
        #expect(!bench.shard.checkMailbox(takingAtMost: 2))
    }

    @Test("delivers nothing past the fence, even for a request that needs a later record at once")
    func fence() {
        for number in 1...10 { _ = bench.ledger.publish([draft("\(number)")]) }
        bench.fence.follow { [last = bench.ledger.lastSequence] in last }
        let position = bench.fence.raise()
        for number in 11...20 { _ = bench.ledger.publish([draft("\(number)")]) }
        _ = bench.lines(bystander)
        submit([publishToNewTopic], from: bystander, mayStopEarly: false)
        #expect(received() == Array(1...10))
        #expect(bench.lines(bystander).map { $0.hasPrefix("refused") } == [true])
        bench.fence.lower(position)
        finish()
        #expect(received() == Array(11...20))
    }

    @Test("counts a new group towards the limits before its record is delivered")
    func groupLimit() {
        let clients = (102..<106).map { bench.open($0, Principal(user: "mallory", roles: ["user"])) }
        let arrival = bench.shard.markArrival()
        submit(burst, from: publisher)
        for (number, client) in clients.enumerated() {
            let group = Command.GroupOptions(name: "\(number)", acknowledges: true)
            #expect(submit([.follow("quiet", group: group)], from: client, arrival: arrival) == 1)
        }
        #expect(bench.shard.isBehind)
        bench.runUntilIdle()
        let refused = clients.flatMap(bench.lines).filter { $0.hasPrefix("refused CONNECTION_LIMIT") }
        #expect(refused.count == 2)
    }

    @Test("counts a new topic towards the limit before its record is delivered")
    func topicLimit() {
        let clients = (102..<108).map { bench.open($0, Principal(user: "mallory", roles: ["user"])) }
        let arrival = bench.shard.markArrival()
        submit(burst, from: publisher)
        for (number, client) in clients.enumerated() {
            #expect(submit([.createTopic(.init(name: topic("new\(number)")))], from: client, arrival: arrival) == 1)
        }
        #expect(bench.shard.isBehind)
        #expect(bench.ledger.registry.liveCount == 6)
    }

    @Test("keeps waiting inputs in order, and releases each when its records are delivered")
    func waitingInputs() {
        var (inputs, order) = (WaitingInputs(), [UInt64]())
        for sequence: UInt64 in [5, 9, 2] { inputs.append(needing: sequence) { order.append(sequence) } }
        while let input = inputs.removeNext(deliveredThrough: 8) { input() }
        #expect(order == [5])
        while let input = inputs.removeNext(deliveredThrough: 9) { input() }
        #expect(order == [5, 9, 2] && inputs.isEmpty)
    }

    @Test("delivers nothing past the record that a waiting input needs")
    func heldRecords() {
        let start = bench.ledger.lastSequence
        submit(burst, from: publisher)
        bench.shard.holdRecords(after: start + 4)
        for _ in 0..<3 { step() }
        #expect(received() == [1, 2, 3, 4] && bench.shard.isDeliveryHeld)
        bench.shard.holdRecords(after: nil)
        finish()
        #expect(received() == Array(5...30))
    }

    @Test("does not skip unread messages past the record that a waiting input needs")
    func heldUnreadRecords() {
        let last = bench.ledger.lastSequence + 2
        bench.shard.holdRecords(after: last)
        submit(Array(repeating: .publish(.init(topic: topic("quiet"), payload: [49])), count: 9), from: publisher)
        #expect(bench.shard.deliveredThrough == last)
    }

    @Test("limits the number of waiting inputs, except for those that have their own limit")
    func waitingCount() {
        var inputs = WaitingInputs()
        inputs.append(needing: 1, hasOwnLimit: true) {}
        for _ in 0..<65_535 { inputs.append(needing: 1) {} }
        #expect(!inputs.isFull)
        inputs.append(needing: 1) {}
        _ = inputs.removeNext(deliveredThrough: 1)
        #expect(inputs.isFull)
        _ = inputs.removeNext(deliveredThrough: 1)
        #expect(!inputs.isFull)
    }

    @Test("limits the bytes of waiting inputs", arguments: [8, 64])
    func waitingBytes(mebibytes: Int) {
        var inputs = WaitingInputs(byteLimit: mebibytes << 20)
        for _ in 0..<mebibytes { inputs.append(needing: 1, bytes: 1 << 20) {} }
        #expect(inputs.isFull)
        _ = inputs.removeNext(deliveredThrough: 1)
        #expect(!inputs.isFull)
    }

    @Test("refuses large requests and replies while too many bytes wait")
    func payloadBudget() {
        let budget = PayloadBudget(limit: 4_000)
        let id = RequestID(origin: TestLedger.origin(2), loop: 1, number: 7)
        let large = [UInt8](repeating: 0x31, count: 2_000)
        func outcome(_ message: PeerMessage) -> String {
            switch budget.admit(message) {
            case .admitted(.failed(id, _, "s"), 0): "failed"
            case .admitted(_, let reserved): "\(reserved)"
            case .declined(.unanswered(id, .busy, "s"), id.origin.node, 1): "busy"
            case .declined: "other"
            }
        }
        let reply = PeerMessage.reply(id, payload: large, isLast: false, from: "s")
        let request = PeerMessage.request(
            RoutedRequest(
                id: id, connection: publisher, session: "s", topic: topic("t"), user: "", timeout: .seconds(1),
                payload: large))
        let small = PeerMessage.reply(id, payload: [0x31], isLast: true, from: "s")
        #expect([reply, request, reply, request, small].map(outcome) == ["2000", "2000", "failed", "busy", "0"])
        budget.release(2_000)
        #expect([reply, reply].map(outcome) == ["2000", "failed"])
    }

    private var publishToNewTopic: Command {
        var publish = Command.Publish(topic: topic("new"), payload: [49])
        publish.createsTopic = TopicDefaults()
        return .publish(publish)
    }

    private func draft(_ text: String) -> Draft {
        Draft(
            topic: topic("t"), event: "", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: Array(text.utf8), isAwaited: false)
    }
}
