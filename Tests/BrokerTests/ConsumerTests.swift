import Broker
import Model
import Testing

@Suite("A durable consumer")
struct ConsumerTests {
    private let bench = Bench()

    init() {
        bench.run { [bench] in $0.startQueueGroups(at: bench.now, into: &$1) }
        bench.create("a")
    }

    /// Lets the shard finish its work, and reports all its writes as replicated.
    private func replicate() {
        bench.runUntilIdle()
        bench.run { $0.replicated(through: bench.ledger.sequence, into: &$1) }
        bench.runUntilIdle()
    }

    private func open(_ index: UInt32, name: String = "c", window: Int = 10) -> ConnectionID {
        let client = bench.open(index, Principal(user: "carol", roles: ["user"]))
        _ = bench.lines(client)
        let options = ConsumerOptions(name: name, resumes: true, expiry: .seconds(60), window: window)
        bench.send(.consumer(.open(options)), from: client)
        replicate()
        return client
    }

    private func subscriber(_ guarantee: DeliveryGuarantee, to text: String = "a", window: Int = 10) -> ConnectionID {
        let client = open(0, window: window)
        bench.send(.consumer(.subscribe([.init(.init(filter(text)), guarantee: guarantee)])), from: client)
        replicate()
        _ = bench.lines(client)
        return client
    }

    private func send(_ command: ConsumerCommand, from client: ConnectionID) {
        bench.send(.consumer(command), from: client, wantsReply: false)
        bench.runUntilIdle()
    }

    private func publish(_ payloads: String...) {
        for payload in payloads { bench.publish("a", payload) }
        bench.deliver()
        bench.runUntilIdle()
    }

    @Test("replicates each step of an exactly-once delivery first, with one write for many messages")
    func exactlyOnce() {
        let client = subscriber(.exactlyOnce)
        let before = bench.ledger.sequence
        publish("7", "8", "9")
        #expect(bench.lines(client).isEmpty && bench.ledger.sequence == before + 4)
        replicate()
        #expect(bench.lines(client) == ["#1 7", "#2 8", "#3 9"])
        send(.confirmReceipt(2), from: client)
        #expect(bench.lines(client).isEmpty)
        replicate()
        #expect(bench.lines(client) == ["#2 released"])
        #expect(bench.lines(open(1)) == ["resumed", "#1 7 again", "#2 released", "#3 9 again"])
        #expect(bench.lines(client) == ["taken over"])
    }

    @Test("saves again after a write was not replicated in time")
    func retry() {
        let client = subscriber(.exactlyOnce)
        publish("7")
        bench.wait(.seconds(5))
        bench.wait(.seconds(1))
        #expect(bench.lines(client).isEmpty)
        replicate()
        #expect(bench.lines(client) == ["#1 7"])
    }

    @Test("releases the number of an exactly-once message that is gone when it resumes")
    func goneMessage() {
        let client = subscriber(.exactlyOnce)
        bench.ledger.expire(bench.ledger.sequence + 1)
        publish("7")
        replicate()
        bench.close(client)
        let successor = open(1)
        replicate()
        let lines = bench.lines(successor)
        #expect(lines.count == 3 && lines[1].hasPrefix("gap") && lines[2] == "#1 released")
    }

    @Test("skips 0 and the numbers in flight when its numbers wrap around")
    func wrapAround() {
        let client = subscriber(.atLeastOnce)
        publish("7")
        let filler = ConsumerCommand.enqueue(bench.ledger.records.last!, .unacknowledged, tag: [1])
        for _ in 2...UInt16.max { send(filler, from: client) }
        publish("8")
        #expect(bench.lines(client).suffix(2) == ["#65535 7", "#2 8"])
    }

    @Test("sends nothing to a congested connection, and catches up from the log")
    func congestion() {
        let client = subscriber(.unacknowledged)
        bench.congest(client)
        for number in 1...1_000 { publish("\(number)") }
        #expect(bench.lines(client).isEmpty)
        bench.drain(client)
        #expect(bench.reads.count == 1)
        publish("1001")
        #expect(bench.lines(client) == (1...1_001).map { "#\($0) \($0)" })
    }

    /// Lets a consumer fall behind, and calls `arrive` during its last read of the log. Returns what the client gets
    /// after the messages of that read.
    private func linesAfterCatchUp(_ arrive: () -> Void) throws -> [String] {
        let client = subscriber(.unacknowledged)
        bench.congest(client)
        for number in 1...300 { publish("\(number)") }
        bench.drain(client)
        try #require(bench.reads.count == 1)
        let (id, read) = bench.reads.removeFirst()
        let page = bench.ledger.read(read)
        try #require(!page.more)
        arrive()
        bench.deliver()
        bench.answer(id, .success(page))
        return bench.lines(client).dropFirst(300) + linesWhenIdle(client)
    }

    private func linesWhenIdle(_ client: ConnectionID) -> [String] {
        bench.runUntilIdle()
        return bench.lines(client)
    }

    @Test("gets a gap for offsets that are skipped while it finishes catching up")
    func jumpDuringCatchUp() throws {
        let lines = try linesAfterCatchUp {
            bench.ledger.publishRemotely(topic("a"), "7")
            bench.ledger.publishRemotely(topic("a"), "8", lost: 2)
        }
        #expect(lines == ["gap a B:2-3 lost", "#301 7", "#302 8"])
    }

    @Test("gets no gap for a duplicate that arrives while it finishes catching up")
    func duplicateDuringCatchUp() throws {
        let lines = try linesAfterCatchUp {
            bench.ledger.publishRemotely(topic("a"), "7", isSilent: true)
            bench.ledger.publishRemotely(topic("a"), "8")
        }
        #expect(lines == ["#301 8"])
    }

    enum Ending: CaseIterable { case permission, topic, subscription }

    @Test("drops a waiting message when its reason ends", arguments: Ending.allCases)
    func dropped(ending: Ending) {
        let client = subscriber(.atLeastOnce, window: 1)
        publish("7", "8")
        switch ending {
        case .permission: _ = bench.ledger.changeTopic(topic("a"), retention: nil, permission: .ownerOnly)
        case .topic: _ = bench.ledger.destroyTopic(topic("a"))
        case .subscription: send(.unsubscribe([.init(filter("a"))]), from: client)
        }
        bench.deliver()
        send(.acknowledge(1), from: client)
        #expect(bench.lines(client) == ["#1 7"])
    }

    @Test("drops a waiting row that its new token may not read")
    func hiddenRow() {
        bench.create("t", kind: .table)
        let client = subscriber(.atLeastOnce, to: "t", window: 1)
        func logIn(groups: [String]) {
            bench.send(.authenticate(token: "token"), from: client)
            let reference = bench.verifications.removeFirst().reference
            let principal = Principal(user: "carol", groups: groups, roles: ["user"])
            bench.run { $0.verified(client, reference, .success(principal), at: bench.now, into: &$1) }
            bench.runUntilIdle()
        }
        logIn(groups: ["board"])
        let writer = bench.open(1)
        for value in ["7", "8", "9"] {
            var row = Command.Publish(topic: topic("t"), payload: Array(value.utf8), key: value)
            if value != "9" { row.readers = .changed(RowReaders(users: [], groups: ["board"])) }
            bench.send(.publish(row), from: writer)
            bench.runUntilIdle()
        }
        logIn(groups: [])
        send(.acknowledge(1), from: client)
        let deliveries = bench.lines(client).filter { $0.hasPrefix("#") }
        #expect(deliveries == ["#1 7", "#3 9"])
    }

    @Test("keeps a subscription to many topics although the connection closes before the reply")
    func earlyClose() {
        for number in 0..<600 {
            bench.create("many/\(number)")
            bench.publish("many/\(number)", "0")
        }
        let client = open(0)
        bench.send(.consumer(.subscribe([.init(.init(filter("many/#")), guarantee: .atLeastOnce)])), from: client)
        bench.close(client)
        bench.publish("many/99", "7")
        #expect(bench.lines(open(1)) == ["resumed", "#1 7"])
    }

    @Test("leaves its row to another consumer after it has expired")
    func rowReuse() {
        for name in ["c", "d", "c"] {
            let client = open(0, name: name)
            #expect(bench.lines(client) == ["created"])
            bench.close(client)
            for _ in 0..<10 { bench.wait(.seconds(20)) }
        }
        #expect(Set(bench.ledger.records.compactMap { $0.record.message?.key }).count == 1)
    }

    @Test("opens without a majority only if it is not stored")
    func minority() {
        bench.ledger.memberCount = 3
        let client = open(0)
        bench.wait(.seconds(5))
        #expect(bench.lines(client).first?.hasPrefix("refused INTERNAL_ERROR") == true)
        bench.send(.consumer(.open(.init(name: "c", resumes: true, expiry: .zero, window: 1))), from: client)
        #expect(bench.lines(client) == ["created"] && bench.shard.pendingCount(of: client) == 0)
    }

    @Test("is refused if its user has half of all consumers")
    func limit() {
        var settings = ShardSettings()
        settings.consumers.limit = 2
        let bench = Bench(settings: settings)
        bench.run { $0.startQueueGroups(at: bench.now, into: &$1) }
        let refusals = ["ann", "ann", "bob", "eve"].enumerated().map { index, user in
            let client = bench.open(UInt32(index), Principal(user: user, roles: ["user"]))
            let options = ConsumerOptions(name: "\(index)", resumes: true, expiry: .seconds(1), window: 1)
            bench.send(.consumer(.open(options)), from: client)
            return bench.lines(client).contains { $0.hasPrefix("refused") }
        }
        #expect(refusals == [false, true, false, true])
    }

    @Test("can resume while a node is out of memory, but cannot be created", arguments: [false, true])
    func outOfMemory(isPeer: Bool) {
        _ = open(0, name: "old")
        (bench.ledger.isOutOfMemory, bench.ledger.isAllowanceUsedUp) = (!isPeer, isPeer)
        let resumed: [String] = bench.lines(open(1, name: "old"))
        let created: [String] = bench.lines(open(2, name: "new"))
        let refusals: [Bool] = [resumed, created].map { lines in lines.contains { $0.hasPrefix("refused") } }
        #expect(refusals == [false, true])
    }

    @Test("can resume while its user is suspended, but cannot be created")
    func suspension() {
        _ = open(0, name: "old")
        bench.ledger.isSuspending = true
        let resumed: [String] = bench.lines(open(1, name: "old"))
        let created: [String] = bench.lines(open(2, name: "new"))
        let refusals: [Bool] = [resumed, created].map { lines in lines.contains { $0.contains("the busiest users") } }
        #expect(refusals == [false, true])
    }

    @Test(
        "of a suspended user is saved only if it is small, or keeps about the same size",
        arguments: [(300, 10, true), (4_500, 4_400, true), (4_500, 3_000, false), (3_000, 4_500, false)])
    func savesWhileSuspended(oldSize: Int, newSize: Int, isSaved: Bool) {
        let client = open(0, name: "device")
        for size in [oldSize, newSize] {
            _ = bench.lines(client)
            send(.setState([UInt8](repeating: 1, count: size)), from: client)
            bench.wait(.seconds(2))
            replicate()
            bench.ledger.isSuspending = true
        }
        #expect(bench.lines(client).contains { $0.contains("the busiest users") } != isSaved)
    }

    @Test("counts towards its user's allowance until it ends")
    func allowance() {
        let client = subscriber(.atLeastOnce)
        #expect(bench.ledger.growth > 0)
        send(.close(expiry: .zero, keepsWill: false), from: client)
        replicate()
        #expect(bench.ledger.growth == 0)
    }

    @Test("counts its name and its will's headers as storage, and resumes if that is full", arguments: [false, true])
    func storageLimit(hasWill: Bool) {
        var settings = ShardSettings()
        settings.consumers.bytes = hasWill ? 12_000 : 2_000
        let bench = Bench(settings: settings)
        bench.run { $0.startQueueGroups(at: bench.now, into: &$1) }
        bench.create("a")
        var will = Command.Publish(topic: topic("a"), payload: [48])
        will.headers = (0..<100).map { MessageHeader(name: "h\($0)", value: [48]) }
        let refusals = ["a", "b", "a"].enumerated().map { index, letter in
            let client = bench.open(UInt32(index), Principal(user: "ann", roles: ["user"]))
            let name = String(repeating: letter, count: hasWill ? 1 : 1_000)
            var options = ConsumerOptions(name: name, resumes: true, expiry: .seconds(60), window: 1)
            if hasWill { options.will = LastWill(will, delay: .seconds(60)) }
            bench.send(.consumer(.open(options)), from: client)
            bench.runUntilIdle()
            bench.wait(.milliseconds(100))  // A holder with a will keeps its consumer for this long.
            bench.replicateAll()
            return bench.lines(client).contains { $0.hasPrefix("refused") }
        }
        #expect(refusals == [false, true, false])
    }

    @Test("holds back its will while the node is fenced", arguments: [0, 60])
    func fencedWill(expirySeconds: Int) {
        let client = bench.open(0)
        var options = ConsumerOptions(name: "c", resumes: true, expiry: .seconds(expirySeconds), window: 1)
        options.will = LastWill(Command.Publish(topic: topic("a"), payload: [48]), delay: .zero)
        bench.send(.consumer(.open(options)), from: client)
        replicate()
        func countWillsLater() -> Int {
            for _ in 0..<3 {
                replicate()
                bench.wait(.seconds(1))
            }
            return bench.ledger.records.filter { $0.record.message?.topic.text == "a" }.count
        }
        bench.ledger.fenceReason = "stalled"
        bench.close(client)
        let whileFenced = countWillsLater()
        bench.ledger.fenceReason = nil
        let afterwards = countWillsLater()
        #expect(whileFenced == 0)
        #expect(afterwards == 1)
    }

    @Test("holds back its will for a limited time on a node that lacks the will's topic", arguments: [30, 120])
    func willBeforeTopic(seconds: Int) throws {
        var options = ConsumerOptions(name: "c", resumes: true, expiry: .zero, window: 1)
        options.will = LastWill(Command.Publish(topic: topic("a"), payload: [48]), delay: .zero)
        bench.send(.consumer(.open(options)), from: bench.open(0))
        replicate()
        // The surviving node has received only the consumer's record.
        let ledger = TestLedger()
        try ledger.copyLastRow(of: bench.ledger)
        ledger.home = TestLedger.origin(3)
        let survivor = Bench(ledger: ledger)
        survivor.run { $0.startQueueGroups(at: survivor.now, into: &$1) }
        survivor.runUntilIdle()
        for _ in 0..<seconds { survivor.wait(.seconds(1)) }
        survivor.create("a")
        for _ in 0..<3 { survivor.wait(.seconds(1)) }
        let isPublished = !ledger.head(topic("a")).isEmpty
        #expect(isPublished == (seconds == 30))
    }

    @Test("waits between two saves of a large record")
    func pacedSaves() {
        let client = open(0)
        send(.setState([UInt8](repeating: 1, count: 65_536)), from: client)
        replicate()
        let before = bench.ledger.sequence
        send(.setState([UInt8](repeating: 2, count: 65_536)), from: client)
        #expect(bench.ledger.sequence == before)
        bench.wait(.milliseconds(25))
        #expect(bench.ledger.sequence == before + 1)
    }

    @Test("needs more than the right to read to join a group on a wildcard")
    func wildcardGroup() {
        let client = open(0)
        for actions in [[.read], [.read, .consume]] as [[AccessAction]] {
            let policy = AccessPolicy(roles: ["user": [Grant(actions, on: [.everything])]])
            bench.run { $0.setAccess(policy, into: &$1) }
            send(.subscribe([.init(.init(filter("jobs/#"), group: "g"), guarantee: .atLeastOnce)]), from: client)
            let hasJoined = !bench.announced(echoing: false).isEmpty
            #expect(hasJoined == actions.contains(.consume))
        }
    }

    @Test("waits for room if it resumes while its group is full", arguments: [false, true])
    func fullGroup(announcementsHaveArrived: Bool) {
        let join = ConsumerCommand.subscribe([.init(.init(filter("a"), group: "g"), guarantee: .atLeastOnce)])
        let first = open(0)
        send(join, from: first)
        bench.close(first)
        let others = (1...1_000).map { open($0, name: "\($0)") }
        for client in others { send(join, from: client) }
        _ = bench.announced(echoing: announcementsHaveArrived)
        replicate()
        let resumed = open(0)
        #expect(bench.lines(resumed).map { $0.prefix(21) } == ["told CONNECTION_LIMIT", "resumed"])
        #expect(bench.announced().isEmpty)
        bench.close(others[999])
        _ = bench.announced(echoing: announcementsHaveArrived)
        bench.wait(.seconds(10))
        #expect(bench.announced(echoing: false).count { $0.hasPrefix("set") } == 1)
    }
}

@Suite("A consumer with a will that another connection opens")
struct TakeoverGraceTests {
    private let bench = Bench.withConsumers()
    private let carol = Principal(user: "carol", roles: ["user"])
    private let old: ConnectionID

    init() {
        bench.create("will")
        old = bench.openConsumer(0, as: carol, will: "will")
        _ = bench.lines(old)
    }

    private var willCount: Int { bench.ledger.records.count { $0.record.message?.topic == topic("will") } }

    private func wait(milliseconds: Int) {
        bench.wait(.milliseconds(milliseconds))
        bench.replicateAll()
    }

    @Test("moves at once and without the will if the old connection's close arrives in time")
    func overtakenClose() {
        let new = bench.openConsumer(1, as: carol)
        wait(milliseconds: 50)
        bench.send(.consumer(.close(expiry: nil, keepsWill: false)), from: old)
        bench.replicateAll()
        #expect(bench.lines(new) == ["resumed"])
        wait(milliseconds: 1_000)
        #expect(willCount == 0)
    }

    @Test("moves after 100 ms and publishes the will, however often it is opened meanwhile")
    func silentHolder() {
        _ = bench.openConsumer(1, as: carol)
        wait(milliseconds: 60)
        let new = bench.openConsumer(2, as: carol)
        #expect(bench.lines(old).isEmpty)
        wait(milliseconds: 40)
        #expect(bench.lines(old) == ["taken over"])
        #expect(bench.lines(new) == ["resumed"])
        #expect(willCount == 1)
    }
}
