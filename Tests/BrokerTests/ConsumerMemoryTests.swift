import Broker
import Model
import Testing

@Suite("A stored consumer on a node that is short of memory")
struct ConsumerMemoryTests {
    private final class Memory {
        var isShort = false
        /// Whether the queue of announcements to other nodes is full.
        var hasBacklog = false
        /// The most bytes that the node can spare at once, even if it is not short of memory.
        var spareBytes = Int.max
    }

    private let memory = Memory()
    private let bench: Bench

    init() {
        bench = Bench(
            hasMemory: { [memory] bytes in !memory.isShort && bytes <= memory.spareBytes },
            hasBacklog: { [memory] in memory.hasBacklog })
        bench.run { [bench] in $0.startQueueGroups(at: bench.now, into: &$1) }
        bench.create("a")
    }

    /// Lets the shard finish its work, and reports all its writes as replicated.
    private func replicate() {
        bench.runUntilIdle()
        bench.run { $0.replicated(through: bench.ledger.sequence, into: &$1) }
        bench.runUntilIdle()
    }

    private func startOpening(_ index: UInt32, expiry: Int = 60) -> ConnectionID {
        let client = bench.open(index)
        _ = bench.lines(client)
        let options = ConsumerOptions(name: "c", resumes: true, expiry: .seconds(expiry), window: 1_000)
        bench.send(.consumer(.open(options)), from: client)
        return client
    }

    private func open(_ index: UInt32) -> ConnectionID {
        let client = startOpening(index)
        replicate()
        return client
    }

    private func subscriber(to texts: [String]) -> ConnectionID {
        let client = open(0)
        let wanted = texts.map { ConsumerSubscription(.init(filter($0)), guarantee: .atLeastOnce) }
        bench.send(.consumer(.subscribe(wanted)), from: client)
        replicate()
        _ = bench.lines(client)
        return client
    }

    /// Stores a consumer that has missed one message in the topic `a`.
    private func store(alsoFollowing texts: [String], missing payload: String = "7") {
        bench.close(subscriber(to: ["a"] + texts))
        replicate()
        bench.publish("a", payload)
        bench.deliver()
    }

    private func expectRefusalAndRecovery(of client: ConnectionID) {
        replicate()
        #expect(bench.lines(client).map { $0.contains("short of memory") } == [true])
        memory.isShort = false
        #expect(bench.lines(open(2)) == ["resumed", "#1 7"])
    }

    @Test("resumes if it is small")
    func small() {
        store(alsoFollowing: ["t/#"])
        memory.isShort = true
        #expect(bench.lines(open(1)) == ["resumed", "#1 7"])
    }

    @Test("is refused if it has many subscriptions, and keeps its state", arguments: [20, 200], [0, 60])
    func manySubscriptions(count: Int, expiry: Int) {
        let prefix = String(repeating: "x", count: 50)
        store(alsoFollowing: (0..<count).map { "\(prefix)/\($0)/+" })
        memory.isShort = true
        expectRefusalAndRecovery(of: startOpening(1, expiry: expiry))
    }

    @Test("is refused if the shortage begins while it is opening", arguments: [0, 60])
    func lateShortage(expiry: Int) {
        store(alsoFollowing: (0..<20).map { "t/\($0)/+" })
        let client = startOpening(1, expiry: expiry)
        memory.isShort = true
        expectRefusalAndRecovery(of: client)
    }

    @Test("is refused if its wildcard matches many topics", arguments: [0, 60])
    func manyTopics(expiry: Int) {
        store(alsoFollowing: ["t/#"])
        for number in 0..<100 { bench.create("t/\(number)") }
        memory.isShort = true
        expectRefusalAndRecovery(of: startOpening(1, expiry: expiry))
    }

    @Test("cannot add a wildcard that needs many cursors")
    func manyCursors() {
        for number in 0..<100 {
            bench.create("t/\(number)")
            bench.publish("t/\(number)", "1")
        }
        bench.deliver()
        memory.spareBytes = 4_096
        let client = subscriber(to: ["a", "t/#"])
        bench.publish("t/0", "2")
        bench.publish("a", "7")
        bench.deliver()
        #expect(bench.lines(client) == ["#1 7"])
    }

    @Test("loses its connection but no message if its wildcard gains many topics")
    func growingWildcard() {
        let client = subscriber(to: ["t/#"])
        memory.isShort = true
        for number in 0..<200 {
            bench.create("t/\(number)")
            bench.publish("t/\(number)", "1")
        }
        bench.deliver()
        #expect(bench.closes == ["evicted"])
        memory.isShort = false
        bench.publish("t/199", "2")
        bench.deliver()
        bench.close(client)
        let deliveries = bench.lines(open(1)).filter { $0.hasPrefix("#") }
        #expect(deliveries.count == 201)
    }

    @Test("starts an unconfirmed subscription when it closes only if there is memory", arguments: [false, true])
    func pendingSubscription(isShort: Bool) {
        for number in 0..<1_000 { bench.create("t/\(number)") }
        let client = subscriber(to: ["a"])
        let wanted = ConsumerSubscription(.init(filter("t/#")), guarantee: .atLeastOnce)
        bench.send(.consumer(.subscribe([wanted])), from: client)
        close(client, isShort: isShort)
        bench.publish("a", "7")
        bench.publish("t/0", "8")
        bench.deliver()
        let expected: [String] = isShort ? ["7"] : ["7", "8"]
        #expect(payloadsAfterResuming() == expected)
    }

    @Test("returns to its last save if it is large and closes in a shortage", arguments: [1, 20_000], [false, true])
    func finalState(bytes: Int, isShort: Bool) {
        let client = subscriber(to: ["a"])
        bench.send(.consumer(.setState([UInt8](repeating: 0, count: bytes))), from: client)
        replicate()
        bench.publish("a", "7")
        bench.publish("a", "8")
        bench.deliver()
        bench.send(.consumer(.acknowledge(1)), from: client)
        close(client, isShort: isShort)
        let expected: [String] = isShort && bytes > 1 ? ["7", "8"] : ["8"]
        #expect(payloadsAfterResuming() == expected)
    }

    @Test("keeps an unsaved enqueued message if it closes in a shortage")
    func enqueuedMessage() {
        bench.publish("a", "7")
        let item = bench.ledger.records[bench.ledger.records.count - 1]
        bench.deliver()
        let client = subscriber(to: ["a"])
        bench.send(.consumer(.setState([UInt8](repeating: 0, count: 20_000))), from: client)
        replicate()
        bench.send(.consumer(.enqueue(item, .atLeastOnce, tag: [1])), from: client)
        close(client, isShort: true)
        #expect(payloadsAfterResuming() == ["7"])
    }

    @Test("exceeds its user's allowance when it closes only to keep an enqueued message", arguments: [false, true])
    func finalStateBeyondAllowance(isEnqueuedInTime: Bool) {
        bench.publish("a", "7")
        let item = bench.ledger.records[bench.ledger.records.count - 1]
        bench.deliver()
        let client = subscriber(to: ["a"])
        replicate()
        let enqueue = Command.consumer(.enqueue(item, .atLeastOnce, tag: [1]))
        if isEnqueuedInTime { bench.send(enqueue, from: client) }
        bench.ledger.isSecondAllowanceUsedUp = true
        if !isEnqueuedInTime { bench.send(enqueue, from: client) }
        bench.publish("a", "8")
        bench.deliver()
        let before = bench.ledger.growth
        close(client, isShort: false)
        #expect((bench.ledger.growth > before) == isEnqueuedInTime)
        bench.ledger.isSecondAllowanceUsedUp = false
        #expect(payloadsAfterResuming() == (isEnqueuedInTime ? ["7", "8"] : ["8"]))
    }

    @Test("gets only enqueued messages that need no save, once the allowance is used up", arguments: [false, true])
    func enqueueBeyondAllowance(needsSave: Bool) {
        bench.publish("a", "7")
        let item = bench.ledger.records[bench.ledger.records.count - 1]
        bench.deliver()
        let client = subscriber(to: ["a"])
        replicate()
        _ = bench.lines(client)
        bench.ledger.isSecondAllowanceUsedUp = true
        bench.send(.consumer(.enqueue(item, needsSave ? .atLeastOnce : .unacknowledged, tag: [1])), from: client)
        #expect(bench.lines(client).contains { $0.hasPrefix("refused") } == needsSave)
    }

    private func groupMember() -> ConnectionID {
        let client = open(0)
        let id = ConsumerSubscription.ID(filter("jobs/+"), group: "g")
        bench.send(.consumer(.subscribe([ConsumerSubscription(id, guarantee: .atLeastOnce)])), from: client)
        for _ in 0..<3 {
            _ = bench.announced()
            replicate()
        }
        _ = bench.lines(client)
        return client
    }

    @Test("keeps its state if it is refused because announcements pile up", arguments: [0, 60])
    func announcementBacklog(expiry: Int) {
        close(groupMember(), isShort: false)
        memory.hasBacklog = true
        let client = startOpening(1, expiry: expiry)
        replicate()
        let refusals: [Bool] = bench.lines(client).map { $0.contains("busy") }
        #expect(refusals == [true])
        memory.hasBacklog = false
        #expect(bench.lines(open(2)) == ["resumed"])
    }

    @Test("saves a large state only after the shortage", arguments: [1, 20_000])
    func saving(bytes: Int) {
        let client = subscriber(to: ["a"])
        let before = bench.ledger.sequence
        memory.isShort = true
        bench.send(.consumer(.setState([UInt8](repeating: 0, count: bytes))), from: client)
        replicate()
        bench.wait(.seconds(1))
        let isLarge: Bool = bytes > 1
        let refusals: [Bool] = bench.lines(client).map { $0.contains("short of memory") }
        #expect(refusals == [isLarge])
        if isLarge { #expect(bench.ledger.sequence == before) }
        memory.isShort = false
        bench.wait(.seconds(1))
        replicate()
        #expect(bench.ledger.sequence > before)
    }

    @Test("is closed if it keeps changing its rights in a group during a backlog", arguments: [false, true])
    func switchingTokens(hasBacklog: Bool) {
        let client = groupMember()
        memory.hasBacklog = hasBacklog
        var closed: [Bool] = []
        for group in ["x", "y", "x"] {
            bench.send(.authenticate(token: "token"), from: client)
            let reference = bench.verifications.removeFirst().reference
            let principal = Principal(user: "alice", groups: [group], roles: ["user"])
            bench.run { $0.verified(client, reference, .success(principal), at: bench.now, into: &$1) }
            bench.runUntilIdle()
            closed.append(bench.lines(client).contains("taken over"))
        }
        #expect(closed == [false, false, hasBacklog])
    }

    @Test("is closed if there is no memory to announce its new rights", arguments: [1, 10_000], [false, true])
    func largeRights(bytes: Int, isShort: Bool) {
        let client = groupMember()
        bench.send(.authenticate(token: "token"), from: client)
        let reference = bench.verifications.removeFirst().reference
        let principal = Principal(user: "alice", groups: [String(repeating: "x", count: bytes)], roles: ["user"])
        memory.isShort = isShort
        bench.run { $0.verified(client, reference, .success(principal), at: bench.now, into: &$1) }
        bench.runUntilIdle()
        let isClosed: Bool = bench.lines(client).contains("taken over")
        let expected: Bool = isShort && bytes > 1
        #expect(isClosed == expected)
    }

    @Test("is refused if there is no memory to announce its rights, and keeps its state")
    func resumingWithLargeRights() {
        close(groupMember(), isShort: false)
        let principal = Principal(user: "alice", groups: [String(repeating: "x", count: 10_000)], roles: ["user"])
        let client = bench.open(1, principal)
        _ = bench.lines(client)
        memory.isShort = true
        let options = ConsumerOptions(name: "c", resumes: true, expiry: .seconds(60), window: 1_000)
        bench.send(.consumer(.open(options)), from: client)
        replicate()
        let refusals: [Bool] = bench.lines(client).map { $0.contains("short of memory") }
        #expect(refusals == [true])
        memory.isShort = false
        #expect(bench.lines(open(2)) == ["resumed"])
    }

    private func close(_ client: ConnectionID, isShort: Bool) {
        memory.isShort = isShort
        bench.close(client)
        replicate()
        memory.isShort = false
    }

    private func payloadsAfterResuming() -> [String] {
        let deliveries: [String] = bench.lines(open(1)).filter { $0.hasPrefix("#") }
        return deliveries.map { (line: String) -> String in String(line.split(separator: " ")[1]) }.sorted()
    }

    @Test("waits for memory before it loads a large backlog")
    func largeBacklog() {
        store(alsoFollowing: [], missing: String(repeating: "7", count: 20_000))
        memory.isShort = true
        let client = open(1)
        #expect(bench.lines(client) == ["resumed"])
        memory.isShort = false
        bench.wait(.seconds(1))
        bench.runUntilIdle()
        #expect(bench.lines(client).count == 1)
    }

    @Test("counts its subscriptions, and those that each delivery lists, toward its connection's memory")
    func estimate() {
        let name = Array(repeating: "t", count: 20).joined(separator: "/")
        bench.create(name)
        let client = subscriber(to: (1...20).map { String(repeating: "t/", count: $0) + "#" })
        let before = bench.shard.memory(of: client, branches: [])?.bytes ?? 0
        for _ in 0..<100 { bench.publish(name, "1") }
        bench.deliver()
        let after = bench.shard.memory(of: client, branches: [])?.bytes ?? 0
        #expect(before >= 20_000)
        #expect(after - before >= 80_000)
    }
}
