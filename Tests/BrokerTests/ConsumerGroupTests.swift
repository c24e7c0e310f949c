import Broker
import Model
import Testing

@Suite("A consumer group")
final class ConsumerGroupTests {
    private var bench = Bench()
    private var clients: UInt32 = 0
    private var inboxPositions: () -> Range<Int> = { 0..<0 }

    init() { start { _ in } }

    /// Starts a new shard. Only `alice` may consume `jobs/alice`, and only `eve` may consume `jobs/eve`.
    private func start(_ configure: (inout ShardSettings) -> Void) {
        var settings = ShardSettings()
        configure(&settings)
        bench = Bench(settings: settings, groupInboxPositions: { [unowned self] in inboxPositions() })
        bench.run { [bench] in $0.startQueueGroups(at: bench.now, into: &$1) }
        for user in ["alice", "eve"] {
            _ = bench.ledger.createTopic(
                TopicCreation(
                    name: topic("jobs/\(user)"), kind: .stream, durability: .disk, owner: user, groups: [],
                    settings: TopicSettings(permission: .ownerOnly)))
        }
        bench.deliver()
    }

    private func runUntilIdle() {
        for _ in 0..<3 {
            _ = bench.announced()
            bench.runUntilIdle()
            bench.run { $0.replicated(through: bench.ledger.sequence, into: &$1) }
        }
        bench.runUntilIdle()
    }

    private func open(_ user: String, role: String = "user", window: Int = 64) -> ConnectionID {
        clients += 1
        let client = bench.open(clients, Principal(user: user, roles: [role]))
        let options = ConsumerOptions(name: "\(clients)", resumes: false, expiry: .zero, window: window)
        bench.send(.consumer(.open(options)), from: client)
        runUntilIdle()
        return client
    }

    /// Returns the reply.
    @discardableResult
    private func join(_ client: ConnectionID, _ text: String = "jobs/+", groups: Range<Int> = 0..<1) -> String {
        let ids = groups.map { ConsumerSubscription.ID(filter(text), group: "g\($0)") }
        bench.send(.consumer(.subscribe(ids.map { .init($0, guarantee: .atLeastOnce) })), from: client)
        runUntilIdle()
        return bench.lines(client).first { $0.contains("subscribed") } ?? "no reply"
    }

    private func member(_ user: String, window: Int = 64) -> ConnectionID {
        let client = open(user, window: window)
        join(client)
        return client
    }

    private func publish(_ name: String, _ payloads: [String]) {
        for payload in payloads { bench.publish(name, payload) }
        bench.deliver()
        runUntilIdle()
    }

    /// Acknowledges messages until no more arrive, or for a number of rounds. Returns their payloads.
    private func process(_ client: ConnectionID, rounds: Int = .max) -> [String] {
        var payloads: [String] = []
        for _ in 0..<rounds {
            let lines = bench.lines(client)
            if lines.isEmpty { break }
            for words in lines.map({ $0.split(separator: " ") }) where words[0].hasPrefix("#") {
                payloads.append(String(words[1]))
                bench.send(.consumer(.acknowledge(UInt16(words[0].dropFirst())!)), from: client, wantsReply: false)
            }
            runUntilIdle()
        }
        return payloads
    }

    private func numbers(_ count: Int) -> [String] { (0..<count).map { "\($0)" } }

    @Test("serves other topics while a member is busy, and loses or repeats nothing", arguments: [2, 2_000])
    func busyMember(count: Int) {
        let (alice, eve) = (member("alice"), member("eve", window: count == 2 ? 1 : 64))
        publish("jobs/eve", numbers(count))
        publish("jobs/alice", ["job"])
        #expect(process(alice) == ["job"])
        #expect(process(eve) == numbers(count))
    }

    @Test("returns to a postponed topic even if other topics keep all members busy")
    func noStarvation() {
        bench.create("jobs/open")
        let (alice, eve) = (member("alice", window: 1), member("eve", window: 1))
        publish("jobs/open", ["a", "b"])
        publish("jobs/alice", ["job"])
        publish("jobs/open", numbers(50))
        // Eve has room first, so the group postpones the topic that she may not consume.
        #expect(process(eve, rounds: 1).count == 1)
        #expect(process(alice, rounds: 2).last == "job")
    }

    @Test("serves other topics while hundreds of topics wait for a busy member")
    func manyWaitingTopics() {
        let (alice, eve) = (member("alice", window: 8), member("eve"))
        for name in numbers(400) {
            bench.create("jobs/\(name)", mask: .ownerOnly)
            bench.publish("jobs/\(name)", name)
        }
        publish("jobs/eve", ["job"])
        #expect(process(eve) == ["job"])
        #expect(process(alice).sorted() == numbers(400).sorted())
    }

    @Test("does not let one user's members fill its window", arguments: [(1_300, 1), (8, 1 << 20)], [false, true])
    func fullWindow(load: (count: Int, bytes: Int), leaves: Bool) {
        let alice = member("alice")
        let others = (0..<17).map { _ in member("eve") }
        publish("jobs/eve", Array(repeating: String(repeating: "1", count: load.bytes), count: load.count))
        if leaves { for client in others { bench.close(client) } }
        runUntilIdle()
        publish("jobs/alice", ["job"])
        #expect(process(alice) == ["job"])
        guard leaves else { return }
        let successor = open("eve")
        bench.send(
            .consumer(.subscribe([.init(.init(filter("jobs/+"), group: "g0"), guarantee: .atLeastOnce)])),
            from: successor)
        runUntilIdle()
        #expect(process(successor).count == load.count)
    }

    @Test(
        "is refused if its user is in 20 groups that can match the same topic", arguments: ["jobs/eve", "#", "+/eve"])
    func overlappingGroups(text: String) {
        let (first, second) = (open("eve"), open("eve"))
        #expect(!join(first, "jobs/#", groups: 0..<20).contains("failure"))
        #expect(join(second, text).contains("failure"))
        #expect(!join(second, "jobs/#").contains("failure"))
        #expect(!join(second, "other/+").contains("failure"))
        #expect(!join(open("alice"), "jobs/#", groups: 20..<21).contains("failure"))
        bench.close(first)
        runUntilIdle()
        #expect(!join(second, text).contains("failure"))
    }

    @Test("is refused if it would keep another group of its user from joining again")
    func rejoining() {
        let (wide, narrow) = (open("eve"), open("eve"))
        #expect(!join(wide, "x/#").contains("failure"))
        let accepted = (0..<20).count { !join(narrow, "x/\($0)/#").contains("failure") }
        #expect(accepted == 19)
        bench.close(wide)
        runUntilIdle()
        #expect(!join(open("eve"), "x/#").contains("failure"))
    }

    @Test("is refused if its user is in 200 groups")
    func manyGroups() {
        let members = (0..<3).map { _ in open("eve") }
        for number in 0..<10 { #expect(!join(members[number % 2], "t\(number)", groups: 0..<20).contains("failure")) }
        #expect(join(members[2], "another").contains("failure"))
    }

    /// Stores a consumer with a state of this size.
    private func store(bytes: Int, as user: String) {
        clients += 1
        let client = bench.open(clients, Principal(user: user, roles: ["user"]))
        let options = ConsumerOptions(name: "stored", resumes: false, expiry: .seconds(60), window: 1)
        bench.send(.consumer(.open(options)), from: client)
        runUntilIdle()
        bench.send(.consumer(.setState([UInt8](repeating: 1, count: bytes))), from: client)
        runUntilIdle()
    }

    @Test("starts although the user of its oldest member has no storage left", arguments: [false, true])
    func oldestMemberWithoutQuota(lacksBytes: Bool) {
        start { if lacksBytes { $0.consumers.bytes = 40_000 } else { $0.consumers.limit = 3 } }
        for name in numbers(lacksBytes ? 50 : 0).map({ "jobs/\($0)" + String(repeating: "x", count: 100) }) {
            bench.create(name)
            bench.publish(name, "old")
        }
        bench.deliver()
        store(bytes: 20_000, as: "eve")
        #expect(join(open("eve")) == "no reply")
        let alice = open("alice")
        let reply = join(alice)
        bench.wait(.seconds(1))
        runUntilIdle()
        #expect(([reply] + bench.lines(alice)).contains { $0.contains("success") })
        publish("jobs/alice", ["job"])
        #expect(process(alice) == ["job"])
    }

    @Test("serves a member while many users never acknowledge", arguments: ["jobs/+", "jobs/open"])
    func collusion(text: String) {
        bench.create("jobs/open")
        let idle = (0..<20).map { open("idle\($0)") }
        for client in idle { join(client, text) }
        publish("jobs/open", numbers(1_400))
        let held = idle.flatMap(bench.lines).count
        let alice = open("alice")
        bench.send(
            .consumer(.subscribe([.init(.init(filter(text), group: "g0"), guarantee: .atLeastOnce)])), from: alice)
        runUntilIdle()
        #expect(process(alice).count == 1_400 - held)
    }

    @Test("reads its backlog while messages for idle users are in flight and set aside")
    func collusionWithPrivateTopics() {
        let alice = member("alice")
        for user in ["eve", "ivy", "joe"] {
            _ = bench.ledger.createTopic(
                TopicCreation(
                    name: topic("jobs/of-\(user)"), kind: .stream, durability: .disk, owner: user, groups: [],
                    settings: TopicSettings(permission: .ownerOnly)))
            for _ in 0..<8 { _ = member(user) }
            publish("jobs/of-\(user)", numbers(user == "joe" ? 125 + 256 : user == "ivy" ? 250 : 500))
        }
        publish("jobs/alice", numbers(300))
        #expect(process(alice) == numbers(300))
    }

    @Test("returns to a postponed topic although most users who may consume it never acknowledge")
    func manyKindsOfIdleMembers() {
        let idle = (0..<60).map { _ in
            clients += 1
            let client = bench.open(clients, Principal(user: "eve", groups: ["\(clients)"], roles: ["user"]))
            bench.send(
                .consumer(.open(.init(name: "\(clients)", resumes: false, expiry: .zero, window: 1))), from: client)
            join(client)
            return client
        }
        // Alice is always free, but may not consume the topic.
        let (_, worker) = (member("alice"), member("eve", window: 1))
        publish("jobs/eve", numbers(idle.count + 5))
        var count = 0
        for _ in 0..<5 {
            count += process(worker).count
            bench.wait(.seconds(1))
        }
        #expect(count == 5)
    }

    @Test("loses nothing if it closes with more deliveries than its record can hold")
    func overfullRecord() {
        bench.create("jobs/open")
        let keeper = bench.open(1_000)
        bench.send(.consumer(.open(.init(name: "k", resumes: true, expiry: .seconds(60), window: 1))), from: keeper)
        runUntilIdle()
        join(keeper, "jobs/open")
        var members = [keeper]
        func add(_ users: Range<Int>) {
            for user in users {
                members.append(open("idle\(user)"))
                join(members.last!, "jobs/open")
            }
        }
        add(0..<16)
        publish("jobs/open", numbers(1_900))
        add(16..<60)
        for client in members { bench.close(client) }
        runUntilIdle()
        let alice = open("alice")
        bench.send(
            .consumer(.subscribe([.init(.init(filter("jobs/open"), group: "g0"), guarantee: .atLeastOnce)])),
            from: alice)
        runUntilIdle()
        #expect(Set(process(alice)) == Set(numbers(1_900)))
    }

    @Test("leaves messages in the log if its user has no memory left, and loses none")
    func messageLimit() {
        start { $0.consumers.groupMessageBytes = 10_000 }
        let eve = open("eve", window: 8)
        join(eve, groups: 0..<4)
        let payloads = numbers(30).map { $0 + String(repeating: "x", count: 1_000) }
        publish("jobs/eve", payloads)
        #expect(bench.shard.consumerGroupBytes.messages <= 10_000)
        #expect(process(eve).sorted() == payloads.flatMap { Array(repeating: $0, count: 4) }.sorted())
        #expect(bench.shard.consumerGroupBytes.messages == 0)
    }

    @Test("frees messages when the node becomes short of memory, and loses none")
    func shortage() {
        start { $0.groupBytesInShortage.messages = 10_000 }
        let eve = open("eve", window: 8)
        join(eve, groups: 0..<4)
        let payloads = numbers(10).map { $0 + String(repeating: "x", count: 1_000) }
        publish("jobs/eve", payloads)
        #expect(bench.shard.consumerGroupBytes.messages > 10_000)
        bench.run { [bench] in $0.setShortOfMemory(true, at: bench.now, into: &$1) }
        #expect(bench.shard.consumerGroupBytes.messages <= 10_000)
        #expect(process(eve).sorted() == payloads.flatMap { Array(repeating: $0, count: 4) }.sorted())
    }

    @Test("is suspended until one of its users has room for its positions", arguments: [false, true])
    func positionLimit(isJoinedByAlice: Bool) {
        start { $0.consumers.groupPositionBytes = 10 * 256 }
        let members = [open("eve"), open("eve")]
        for (index, client) in members.enumerated() { join(client, "\(index)/+") }
        for name in numbers(2).flatMap({ level in numbers(12).map { "\(level)/\($0)" } }) {
            bench.create(name)
            publish(name, [name])
        }
        #expect(process(members[0]).count == 12)
        var received = process(members[1])
        for _ in 0..<3 { bench.wait(.seconds(1)) }
        #expect(received.count == 1 && bench.shard.counters[.groupSuspensions] == 1)
        #expect(bench.shard.consumerGroupBytes.positions == 12 * 256)
        if isJoinedByAlice {
            let alice = open("alice")
            bench.send(
                .consumer(.subscribe([.init(.init(filter("1/+"), group: "g0"), guarantee: .atLeastOnce)])), from: alice)
            runUntilIdle()
            received += process(alice)
        } else {
            bench.close(members[0])
            runUntilIdle()
            bench.wait(.seconds(1))
            runUntilIdle()
        }
        #expect(Set(received + process(members[1])).count == 12)
    }

    @Test("finds the only user with room for its positions among many")
    func positionLimitOfManyUsers() {
        start { $0.consumers.groupPositionBytes = 10 * 256 }
        func publishToNewTopics(under level: String) {
            for number in numbers(12) {
                bench.create("\(level)/\(number)")
                publish("\(level)/\(number)", [number])
            }
        }
        let users: [String] = numbers(20).map { "user\($0)" }
        for (index, user) in users.enumerated() { join(open(user), "own/+", groups: (index + 1)..<(index + 2)) }
        publishToNewTopics(under: "own")
        var members: [ConnectionID] = users.map { open($0) }
        for client in members { join(client, "shared/+") }
        publishToNewTopics(under: "shared")
        var received: [String] = members.flatMap { process($0) }
        #expect(received.count < 12)

        members.append(open("alice"))
        let subscription = ConsumerSubscription.ID(filter("shared/+"), group: "g0")
        bench.send(.consumer(.subscribe([.init(subscription, guarantee: .atLeastOnce)])), from: members[20])
        for _ in 0..<5 {
            runUntilIdle()
            bench.wait(.seconds(1))
            received += members.flatMap { process($0) }
        }
        #expect(Set(received).count == 12)
    }

    /// Passes the messages between dispatchers and members through an inbox. Calls `overflow` if the inbox is full.
    ///
    /// - Returns: a function that processes the messages in the inbox.
    private func divert(
        to inbox: GroupInbox, overflow: @escaping (GroupInbox.Outcome) -> Void
    ) -> () -> Void {
        var inbox = inbox
        inboxPositions = { inbox.positions }
        bench.losesPeerMessage = { message in
            switch message {
            case .consumer(.assigned), .consumer(.returned):
                let outcome = inbox.append(message)
                if case .queued = outcome {} else { overflow(outcome) }
                return true
            default: return false
            }
        }
        return { [bench] in
            while let message = inbox.next() { bench.run { $0.route(message, at: bench.now, into: &$1) } }
        }
    }

    @Test("soon repeats the messages that a full inbox has declined", arguments: [(8, Int.max), (1_000, 3_500)])
    func fullInbox(countLimit: Int, byteLimit: Int) {
        let alice = member("alice")
        var answers: [PeerMessage] = []
        let drain = divert(to: GroupInbox(portion: 1, countLimit: countLimit, byteLimit: byteLimit)) {
            if case .declined(let answer, _, _) = $0 { answers.append(answer) }
        }
        let payloads = numbers(10).map { $0 + String(repeating: "x", count: 1_000) }
        publish("jobs/alice", payloads)
        #expect(answers.count == 6)
        var received: [String] = []
        for _ in 0..<4 {
            while let answer = answers.popLast() { bench.run { [bench] in $0.route(answer, at: bench.now, into: &$1) } }
            drain()
            received += process(alice)
            drain()
            bench.wait(.milliseconds(200))
        }
        #expect(received == payloads)
    }

    @Test("offers ever fewer messages to a member that keeps declining, and all of them once it has room")
    func keepsDeclining() {
        let alice = member("alice")
        var answers: [PeerMessage] = []
        var offers = 0
        bench.losesPeerMessage = { message in
            guard case .consumer(.assigned) = message,
                case .declined(let answer, _, _) = PayloadBudget.refusal(of: message)
            else { return false }
            answers.append(answer)
            offers += 1
            return true
        }
        func declineAll() {
            while let answer = answers.popLast() { bench.run { [bench] in $0.route(answer, at: bench.now, into: &$1) } }
        }
        publish("jobs/alice", numbers(20))
        declineAll()
        for _ in 0..<150 {
            bench.wait(.milliseconds(200))
            declineAll()
        }
        // Two full windows, and then one message after each pause.
        #expect((41...50).contains(offers))
        bench.losesPeerMessage = { _ in false }
        for _ in 0..<40 { bench.wait(.milliseconds(200)) }
        #expect(process(alice) == numbers(20))
    }

    @Test("repeats a message after the ack timeout if a full inbox has dropped the acknowledgement")
    func droppedAcknowledgement() {
        let alice = member("alice")
        publish("jobs/alice", numbers(5))
        var dropped = 0
        let drain = divert(to: GroupInbox(portion: 1, countLimit: 4)) { if case .dropped = $0 { dropped += 1 } }
        #expect(process(alice) == numbers(5) && dropped == 1)
        drain()
        bench.wait(.seconds(60))
        drain()
        #expect(process(alice) == ["4"])
    }

    @Test("does not repeat a message that still waits in the inbox")
    func waitingDelivery() {
        _ = member("alice")
        _ = divert(to: GroupInbox(portion: 1)) { _ in }
        publish("jobs/alice", numbers(5))
        for _ in 0..<3 { bench.wait(.seconds(60)) }
        #expect(inboxPositions() == 0..<5)
    }

    @Test("does not repeat a message whose acknowledgement still waits in the inbox")
    func waitingAcknowledgement() {
        let alice = member("alice")
        publish("jobs/alice", numbers(5))
        let drain = divert(to: GroupInbox(portion: 1)) { _ in }
        #expect(process(alice) == numbers(5))
        for _ in 0..<2 {
            bench.wait(.seconds(60))
            drain()
        }
        #expect(process(alice) == [])
    }

    @Test("repeats an overdue message even if the inbox never becomes empty")
    func busyInbox() {
        let alice = member("alice")
        publish("jobs/alice", ["job"])
        _ = bench.lines(alice)
        inboxPositions = { 0..<5 }
        bench.wait(.seconds(60))
        #expect(process(alice) == [])
        inboxPositions = { 5..<1_000 }
        bench.wait(.seconds(1))
        #expect(process(alice) == ["job"])
    }

    @Test("shares a limit on the work for one input with all other groups")
    func pacing() {
        let members = (0..<10).map { _ in open("root", role: "admin", window: 1_000) }
        for (index, client) in members.enumerated() { join(client, "jobs/eve", groups: 10 * index..<10 * index + 10) }
        for payload in numbers(60) { bench.publish("jobs/eve", payload) }
        bench.deliver()
        let first = members.flatMap(bench.lines).count
        #expect(first <= 4_096)
        runUntilIdle()
        #expect(first + members.flatMap(bench.lines).count == 6_000)
    }
}
