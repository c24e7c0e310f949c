import Broker
import Model
import Testing

@Suite("A shard that is far behind with its deliveries")
struct DeliveryLagTests {
    private let bench = Bench(settings: Self.settings, receiversPerStep: 256)
    private let eve = Principal(user: "eve", roles: ["user"])
    private let filtered = Command.follow("t", conditions: [.event("new-message")])

    /// With 20 subscribers, the limit is reached after 100 messages.
    private static var settings: ShardSettings {
        var settings = ShardSettings()
        settings.lag.steps = 10_000
        settings.lag.userSteps = 2_000
        return settings
    }

    init() {
        bench.run { $0.startQueueGroups(at: bench.now, into: &$1) }
        bench.create("t")
    }

    private func subscribe(_ command: Command, count: UInt32 = 20, on open: (UInt32) -> ConnectionID) -> [ConnectionID]
    {
        (0..<count).map { index in
            let session = open(index)
            bench.send(command, from: session)
            bench.runUntilIdle()
            _ = bench.lines(session)
            return session
        }
    }

    private func openConsumer(_ index: UInt32) -> ConnectionID {
        let client = bench.openConsumer(index, as: eve, name: "c\(index)")
        bench.send(.consumer(.subscribe([.init(.init(filter("t")), guarantee: .unacknowledged)])), from: client)
        bench.replicateAll()
        _ = bench.lines(client)
        return client
    }

    private func publish(_ numbers: Range<Int>) { for number in numbers { bench.publish("t", "\(number)") } }

    private func step() { bench.run { $0.deliverStep(takingAtMost: 512, at: bench.now, into: &$1) } }

    /// Empties the mailbox, and returns the number of delivery steps that this took.
    @discardableResult
    private func deliverBacklog() -> Int {
        var count = 0
        repeat {
            step()
            count += 1
        } while bench.shard.isBehind
        return count
    }

    /// The numbers that a client has received since the last call.
    private func received(_ client: ConnectionID) -> [Int] {
        bench.lines(client).compactMap { (line: String) -> Int? in
            let space = line.utf8.lastIndex(of: UInt8(ascii: " "))
            return Int(line[(space.map(line.utf8.index(after:)) ?? line.startIndex)...])
        }
    }

    /// Checks that a burst of 1,000 messages does not delay another topic, and that `clients` still get all of it.
    private func expectPostponed(_ clients: [ConnectionID]) {
        bench.create("other")
        let bystander = bench.open(100)
        bench.send(.follow("other"), from: bystander)
        bench.runUntilIdle()
        publish(0..<1_000)
        bench.publish("other", "7")
        // Serving 20 clients would take 79 steps.
        #expect(deliverBacklog() < 20)
        #expect(received(bystander) == [7])
        let early = clients.map(received)
        #expect(early.allSatisfy { $0.count < 200 })
        bench.wait(.milliseconds(100))
        bench.runUntilIdle()
        publish(1_000..<1_001)
        deliverBacklog()
        #expect(zip(early, clients).allSatisfy { $0 + received($1) == Array(0...1_000) })
        #expect(bench.closes.isEmpty)
    }

    /// 512 filters that miss the topics `a/a/a/a/a/<number>` only at the last level.
    private var nearMisses: [String] {
        (0..<32).flatMap { (shape: Int) -> [String] in
            let prefix: String = (0..<5).map { shape >> $0 & 1 == 1 ? "+/" : "a/" }.joined()
            return (0..<16).map { "\(prefix)+/\($0)" }
        }
    }

    @Test("counts the search for a message's consumers as work, even if it finds none", arguments: [1, 2])
    func searchForConsumers(topics: Int) {
        for number in 0..<topics { bench.create("a/a/a/a/a/\(number)") }
        #expect(bench.consume(nearMisses, from: openConsumer(1)))
        deliverBacklog()
        for number in 0..<20 { bench.publish("a/a/a/a/a/\(number % topics)", "1") }
        step()
        // Consecutive messages of one topic need only one search.
        #expect(bench.shard.isBehind == (topics == 2))
    }

    @Test("inspects a limited number of records in one step, even if they have no receivers")
    func recordsWithoutReceivers() {
        bench.create("unread")
        _ = openConsumer(1)
        for _ in 0..<2_000 { bench.publish("unread", "1") }
        bench.run { $0.deliverStep(takingAtMost: .max, at: bench.now, into: &$1) }
        #expect(bench.shard.isBehind)
        #expect(deliverBacklog() == 1)
    }

    @Test("serves the many connections of one user from the log", arguments: ["eve", ""])
    func filters(user: String) {
        expectPostponed(subscribe(filtered) { bench.open($0, Principal(user: user, roles: ["user"])) })
    }

    @Test("serves a user from the log if a burst is spread over many topics", arguments: [1, 15])
    func spreadBurst(messagesPerTopic: Int) {
        let topicCount = 1_500 / messagesPerTopic
        for number in 0..<topicCount { bench.create("many/\(number)") }
        let clients = (0..<20).map { bench.open($0, eve) }
        for client in clients { bench.send(.follow("many/+", conditions: [.event("new-message")]), from: client) }
        bench.wait(.seconds(1))
        bench.runUntilIdle()
        for client in clients { _ = bench.lines(client) }
        for number in 0..<1_500 { bench.publish("many/\(number % topicCount)", "\(number)") }
        deliverBacklog()
        let early = clients.map(received)
        #expect(early.allSatisfy { $0.count < 200 })
        for _ in 0..<100 {
            bench.wait(.milliseconds(10))
            bench.runUntilIdle()
        }
        #expect(zip(early, clients).allSatisfy { ($0 + received($1)).sorted() == Array(0..<1_500) })
    }

    @Test("serves the many subscriptions of one connection from the log")
    func branches() {
        let connection = bench.open(99, eve)
        expectPostponed(subscribe(.follow("t")) { bench.branch($0, of: connection) })
    }

    @Test(
        "serves a single subscriber from the log only if its checks are slow",
        arguments: [
            (HeaderCondition.Test.contains([98]), 8, false), (HeaderCondition.Test.contains([98]), 1_024, true),
            (HeaderCondition.Test.isOneOf(HeaderCondition.Candidates([[98]])), 1_024, false),
        ])
    func slowChecks(test: HeaderCondition.Test, headerBytes: Int, isSlow: Bool) {
        let misses = [HeaderCondition](repeating: .header("tag", test), count: 20)
        let command = Command.follow("t", conditions: [.headers(.not(.any(misses)))])
        let client = subscribe(command, count: 1) { bench.open($0, eve) }[0]
        let header = MessageHeader(name: "tag", value: [UInt8](repeating: 97, count: headerBytes))
        for number in 0..<400 {
            let draft = Draft(
                topic: topic("t"), event: "new-message", key: nil, publisher: "bob", source: "s9", messageID: nil,
                timeToLive: nil, payload: Array("\(number)".utf8),
                metadata: MessageMetadata(contentType: .json, headers: [header]))
            _ = bench.ledger.publish([draft])
        }
        deliverBacklog()
        #expect(bench.shard.counters[.postponements] == (isSlow ? 1 : 0))
        bench.wait(.milliseconds(100))
        bench.runUntilIdle()
        #expect(received(client) == Array(0..<400))
    }

    @Test("serves subscribers with a small filter from the log if payloads are slow to parse", arguments: [2, 1_000])
    func slowParsing(members: Int) {
        let command = Command.follow("t", conditions: [.field("0", equals: [48])])
        let clients = subscribe(command, count: 2) { bench.open($0, Principal(user: "user\($0)", roles: ["user"])) }
        let fields: [String] = (0..<members).map { "\"\($0)\":0" }
        let payload: String = "{" + fields.joined(separator: ",") + "}"
        for _ in 0..<100 { bench.publish("t", payload) }
        deliverBacklog()
        let expected: UInt64 = members == 2 ? 0 : 2
        #expect(bench.shard.counters[.postponements] == expected)
        bench.wait(.milliseconds(100))
        bench.runUntilIdle()
        for client in clients { #expect(bench.lines(client).count(where: { $0.hasSuffix(payload) }) == 100) }
    }

    @Test("judges a subscriber by a row's headers only if it may read the row", arguments: ["eve", "bob"], ["a", "b"])
    func privateRows(reader: String, guess: String) {
        bench.create("rows", kind: .table)
        let misses = [HeaderCondition](repeating: .header("tag", .contains([98])), count: 20)
        // The slow tests run only after a right guess.
        let probe = HeaderCondition.all([.header(guess, .exists), .any(misses)])
        _ = subscribe(.follow("rows", conditions: [.headers(probe)]), count: 1) { bench.open($0, eve) }
        // These subscribers overload the loop, but each of them is too cheap to be postponed.
        _ = subscribe(.follow("rows", conditions: [.event("never")]), count: 40) {
            bench.open(1 + $0, Principal(user: "user\($0)", roles: ["user"]))
        }
        let headers = ["a", "tag"].map { MessageHeader(name: $0, value: [UInt8](repeating: 97, count: 1_024)) }
        let row = RowDraft(readers: .changed(RowReaders(users: [reader], groups: [])), rights: .all, writer: nil)
        for number in 0..<400 {
            let draft = Draft(
                topic: topic("rows"), event: "create", key: "\(number)", publisher: "bob", source: "s99",
                messageID: nil, timeToLive: nil, payload: [49], row: row,
                metadata: MessageMetadata(contentType: .json, headers: headers))
            _ = bench.ledger.publish([draft])
        }
        deliverBacklog()
        let isSlow = reader == "eve" && guess == "a"
        #expect(bench.shard.counters[.postponements] == (isSlow ? 1 : 0))
    }

    @Test("serves consumers from the log")
    func consumers() { expectPostponed((0..<20).map(openConsumer)) }

    @Test("serves a user's consumers from the log if a burst is spread over many topics")
    func spreadBurstToConsumers() {
        for number in 0..<100 { bench.create("many/\(number)") }
        let clients = (0..<20).map { (index: UInt32) -> ConnectionID in
            let client = bench.openConsumer(index, as: eve, name: "c\(index)")
            let subscription = ConsumerSubscription(.init(filter("many/+")), guarantee: .unacknowledged)
            bench.send(.consumer(.subscribe([subscription])), from: client)
            bench.replicateAll()
            return client
        }
        bench.wait(.seconds(1))
        for client in clients { _ = bench.lines(client) }
        for number in 0..<1_500 { bench.publish("many/\(number % 100)", "\(number)") }
        deliverBacklog()
        let early = clients.map(received)
        #expect(early.allSatisfy { $0.count < 200 })
        for _ in 0..<100 {
            bench.wait(.milliseconds(10))
            bench.runUntilIdle()
        }
        #expect(zip(early, clients).allSatisfy { ($0 + received($1)).sorted() == Array(0..<1_500) })
    }

    /// Creates the topics `a/0` and so on, and 20 clients with a filter that subscribe to them all.
    private func subscribeToTopics(count: Int) -> [ConnectionID] {
        for index in 0..<count { bench.create("a/\(index)") }
        return subscribe(.follow("a/#", conditions: [.event("new-message")])) { bench.open($0, eve) }
    }

    @Test("does not let consumers back in during a burst")
    func consumersWait() {
        let clients = (0..<20).map(openConsumer)
        publish(0..<1_000)
        repeat {
            step()
            bench.runUntilIdle()
        } while bench.shard.isBehind
        #expect(clients.allSatisfy { received($0).count < 200 })
    }

    @Test("does not let subscribers back in while a burst rotates over several topics")
    func rotatingTopics() {
        let clients = subscribeToTopics(count: 20)
        for number in 0..<4_000 { bench.publish("a/\(number % 20)", "\(number)") }
        var steps = 0
        repeat {
            step()
            bench.runUntilIdle()
            steps += 1
        } while bench.shard.isBehind
        // Serving the clients would take 308 steps.
        #expect(steps < 60)
        #expect(clients.allSatisfy { received($0).sorted() == Array(0..<4_000) })
    }

    @Test("keeps subscribers live if each topic has only a few messages, and the overload is short")
    func manyTopics() {
        let clients = subscribeToTopics(count: 100)
        for number in 0..<110 { bench.publish("a/\(number % 100)", "\(number)") }
        deliverBacklog()
        #expect(clients.allSatisfy { received($0) == Array(0..<110) })
    }

    @Test("gives the connections of one user more time than one connection with many subscriptions")
    func twoLimits() {
        var settings = Self.settings
        settings.lag.userSteps = 1_000_000
        let bench = Bench(settings: settings, receiversPerStep: 256)
        bench.create("t")
        let connection = bench.open(99, eve)
        let (branches, clients) = ((0..<20).map { bench.branch($0, of: connection) }, (20..<40).map { bench.open($0) })
        for session in branches + clients { bench.send(filtered, from: session) }
        bench.runUntilIdle()
        for session in branches + clients { _ = bench.lines(session) }
        for _ in 0..<1_000 { bench.publish("t", "1") }
        bench.deliver()
        #expect(branches.allSatisfy { bench.lines($0).count < 200 })
        #expect(clients.allSatisfy { bench.lines($0).count == 1_000 })
    }

    @Test("keeps users with few subscriptions live", arguments: [TopicDefinition.Durability.disk, .memory])
    func otherUsers(durability: TopicDefinition.Durability) {
        bench.create("m", durability: durability)
        let command = Command.follow("m", conditions: [.event("new-message")])
        let costly = subscribe(command) { bench.open($0, eve) }
        let others = subscribe(command) { bench.open(20 + $0, Principal(user: "user\($0)", roles: ["user"])) }
        for number in 0..<1_000 { bench.publish("m", "\(number)") }
        deliverBacklog()
        #expect(costly.allSatisfy { received($0).count < 1_000 })
        #expect(others.allSatisfy { received($0) == Array(0..<1_000) })
    }

    @Test("does not postpone a subscriber because of consumers that may not read its topic")
    func strangers() {
        bench.create("private", mask: .ownerOnly)
        for index: UInt32 in 0..<20 {
            bench.consume(["+"], from: bench.openConsumer(index, as: eve, name: "c\(index)"))
        }
        let owner = bench.openConsumer(20, as: Principal(user: "alice", roles: ["user"]))
        bench.send(.consumer(.subscribe([.init(.init(filter("private")), guarantee: .unacknowledged)])), from: owner)
        bench.replicateAll()
        _ = bench.lines(owner)
        for number in 0..<1_000 { bench.publish("private", "\(number)") }
        deliverBacklog()
        #expect(received(owner) == Array(0..<1_000))
    }

    @Test("serves a new consumer while all others of its topic are behind")
    func newConsumer() {
        for index: UInt32 in 0..<20 { bench.congest(openConsumer(index)) }
        publish(0..<1_000)
        deliverBacklog()
        let client = openConsumer(20)
        publish(1_000..<1_001)
        deliverBacklog()
        #expect(received(client) == [1_000])
    }

    @Test("keeps subscribers live if they share their output")
    func sharedOutput() {
        let clients = subscribe(.follow("t")) { bench.open($0, eve) }
        publish(0..<1_000)
        deliverBacklog()
        #expect(clients.allSatisfy { received($0).count == 1_000 })
    }

    @Test("keeps a few subscribers with filters live")
    func cheapMessages() {
        let clients = subscribe(filtered, count: 15) { bench.open($0, eve) }
        publish(0..<1_000)
        deliverBacklog()
        #expect(clients.allSatisfy { received($0).count == 1_000 })
    }

    @Test("keeps subscribers live if it is always busy, but no message waits long")
    func steadyLoad() {
        let clients = subscribe(filtered) { bench.open($0, eve) }
        publish(0..<40)
        // One step delivers 13 messages.
        for first in stride(from: 40, to: 1_340, by: 13) {
            publish(first..<first + 13)
            step()
        }
        deliverBacklog()
        #expect(clients.allSatisfy { received($0).count == 1_340 })
    }

    @Test("acts sooner if its mailbox fills up", arguments: [false, true])
    func fillingMailbox(isFilling: Bool) {
        let bench = Bench(receiversPerStep: 256)
        bench.create("t")
        bench.ledger.isMailboxFilling = isFilling
        let connection = bench.open(100)
        for index: UInt32 in 0..<100 {
            bench.send(.follow("t", conditions: [.event("never")]), from: bench.branch(index, of: connection))
        }
        bench.runUntilIdle()
        for _ in 0..<1_000 { bench.publish("t", "1") }
        repeat { bench.run { $0.deliverStep(takingAtMost: 512, at: bench.now, into: &$1) } } while bench.shard.isBehind
        bench.turn()
        #expect(bench.reads.count == (isFilling ? 100 : 0))
    }

    @Test("reads nothing from the log for the members of a queue group")
    func queueGroup() {
        for index: UInt32 in 0..<20 {
            bench.send(.follow("t", group: Command.GroupOptions(name: "g")), from: bench.open(index, eve))
            bench.replicate()
            _ = bench.announced()
            bench.runUntilIdle()
        }
        publish(0..<1_000)
        #expect(deliverBacklog() < 60)
        bench.turn()
        // The group itself may read.
        #expect(bench.reads.count <= 1)
    }

    @Test("loses and repeats nothing, whatever happens meanwhile", arguments: 0..<20 as Range<UInt64>)
    func randomEvents(seed: UInt64) {
        var chance = RandomSource(seed: seed)
        let clients = subscribe(filtered) { bench.open($0, eve) } + (20..<40).map(openConsumer)
        var count = 0
        for _ in 0..<300 {
            let client = clients[Int(chance.next() % 40)]
            switch chance.next() % 16 {
            case 0:
                let end = count + Int(chance.next() % 150)
                publish(count..<end)
                count = end
            case 1: bench.congest(client)
            case 2, 3: bench.drain(client)
            case 4: bench.turn()
            case 5: bench.wait(.milliseconds(20))
            case 6...9: for _ in 0..<min(bench.reads.count, 10) { bench.answerRead() }
            default: step()
            }
        }
        for client in clients { bench.drain(client) }
        deliverBacklog()
        bench.wait(.milliseconds(100))
        bench.runUntilIdle()
        #expect(clients.allSatisfy { received($0) == Array(0..<count) })
    }
}
