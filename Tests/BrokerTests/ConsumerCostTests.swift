import Broker
import Model
import Testing

@Suite("The cost of a user's consumers")
struct ConsumerCostTests {
    private let bench = Bench.withConsumers()
    private let ann = Principal(user: "ann", roles: ["user"])
    private let bob = Principal(user: "bob", roles: ["user"])

    /// Filters with 9 levels. Each number gives another shape.
    private func deep(_ numbers: Range<Int>) -> [String] {
        numbers.map { number in (0..<8).map { number >> $0 & 1 == 1 ? "+/" : "a/" }.joined() + "#" }
    }

    @Test("is limited by the shapes of the deep filters on all connections")
    func shapes() {
        let first = bench.openConsumer(0, as: ann, name: "first")
        #expect(bench.consume(deep(0..<64), from: first))
        let second = bench.openConsumer(1, as: ann, name: "second")
        #expect(!bench.consume(deep(64..<65), from: second))
        #expect(bench.consume(deep(0..<2) + ["+/b/+/d/+/#"], from: second))
        #expect(bench.consume(deep(64..<65), from: bench.openConsumer(2, as: bob)))
        bench.close(first)
        #expect(bench.consume(deep(64..<65), from: second))
        #expect(bench.lines(bench.openConsumer(0, as: ann, name: "first")).first?.contains("arrangements") == true)
        bench.close(second)
        #expect(bench.lines(bench.openConsumer(3, as: ann, name: "first")) == ["resumed"])
    }

    @Test("does not grow with the levels or combining marks before a wildcard", arguments: ["////", "\u{301}\u{316}"])
    func literalParents(part: String) {
        let costs = ["\u{e6}\u{e6}", part].map { (part: String) in
            let name = "a" + String(repeating: part, count: 60)
            let wildcard = filter(name + "/+/b/#")
            #expect(wildcard.literalParent == topic(name))
            return InstructionCount.ofSecondRun { precondition(wildcard.literalParent != nil) }
        }
        guard let plain = costs[0], let costly = costs[1] else { return }
        #expect(costly < 2 * plain)
    }

    @Test("does not grow with the combining marks in their filters")
    func combiningMarks() {
        let costs = [String(repeating: "abcd", count: 50), String(repeating: "\u{301}\u{316}", count: 50)].map { text in
            let tree = FilterTree((0..<4).map { filter("+/\(text)\($0)") })
            let name = topic("a/b")
            #expect(!tree.hasMatch(for: name) && tree.hasMatch(for: topic("a/\(text)1")))
            let filters = tree.filters
            return InstructionCount.ofSecondRun { _ = (tree.matches(name), filters[0] < filters[1]) }
        }
        guard let plain = costs[0], let marked = costs[1] else { return }
        #expect(marked < plain * 3 / 2)
    }

    @Test("does not grow with the combining marks in a topic, however the filter spells them")
    func combiningMarksInTopic() {
        let plain = String(repeating: "abcd", count: 50)
        let sorted = String(repeating: "\u{316}", count: 50) + String(repeating: "\u{301}", count: 50)
        let costs = [(plain, plain), (sorted, String(repeating: "\u{301}\u{316}", count: 50))].map { text, spelling in
            let (name, wildcard) = (topic("a/\(text)"), filter("+/\(spelling)"))
            let tree = FilterTree([wildcard])
            #expect(wildcard.matches(name) && tree.hasMatch(for: name) && !wildcard.matches(topic("a/\(text)b")))
            return InstructionCount.ofSecondRun { _ = (tree.hasMatch(for: name), wildcard.matches(name)) }
        }
        guard let cheap = costs[0], let marked = costs[1] else { return }
        #expect(marked < cheap * 3)
    }

    @Test("does not change which spellings of a name match")
    func spellings() {
        let tree = FilterTree((0..<40).map { filter("caf\u{E9}/\($0)/+") })
        #expect(tree.matches(topic("cafe\u{301}/7/x")).map(\.filter) == [filter("caf\u{E9}/7/+")])
    }

    @Test("is limited when many scan topics at once, and they take turns")
    func simultaneousScans() {
        for number in 0..<1_200 { bench.create("many/\(number)") }
        for number in 0..<300 { bench.create("few/\(number)") }
        let texts: [String] = [String](repeating: "many/#", count: 40) + ["few/#"]
        var clients: [ConnectionID] = []
        for (index, text) in texts.enumerated() {
            let client = bench.openConsumer(UInt32(index), as: ann, name: "c\(index)", expiry: .zero)
            #expect(bench.consume([text], from: client))
            clients.append(client)
        }
        for (client, text) in zip(clients, texts) {
            bench.send(.consumer(.unsubscribe([ConsumerSubscription.ID(filter(text))])), from: client)
        }
        // The last consumer needs one more round, but the others use up the first turn.
        let last = clients.removeLast()
        let next = Now(monotonic: bench.now.monotonic + Duration.microseconds(50), wall: bench.now.wall)
        bench.run { $0.advance(to: next, into: &$1) }
        #expect(bench.lines(last).isEmpty)
        bench.turn()
        #expect(bench.lines(last).count == 1)
        for client in clients { #expect(bench.lines(client).isEmpty) }
        bench.runUntilIdle()
        for client in clients { #expect(bench.lines(client).count == 1) }
    }

    /// Gives a consumer a state of 64 KiB.
    private func enlarge(_ client: ConnectionID) {
        bench.send(.consumer(.setState([UInt8](repeating: 1, count: 65_536))), from: client)
    }

    @Test("is limited when a large one is opened and closed again and again")
    func reopening() {
        for (principal, name) in [(ann, "large"), (ann, "small"), (bob, "large")] {
            let client = bench.openConsumer(0, as: principal, name: name)
            if name == "large" { enlarge(client) }
            bench.close(client)
        }
        func reopen(_ name: String, as principal: Principal) -> Bool {
            let client = bench.openConsumer(0, as: principal, name: name)
            defer { bench.close(client) }
            return bench.lines(client) == ["resumed"]
        }
        // Each round stores 60 KiB more than is free, twice. So 16 MiB last for 137 rounds.
        #expect((130...140).contains((0..<150).count { _ in reopen("large", as: ann) }))
        #expect(reopen("small", as: ann) && reopen("large", as: bob))
        // A consumer that stores nothing is free, even if its token is large.
        let filters = (0..<50).map { filter("\($0)" + String(repeating: "t", count: 100)) }
        let member = Principal(
            user: "ann", roles: ["user"], narrowing: TopicNarrowing(read: filters, write: [], manage: []))
        #expect(bench.lines(bench.openConsumer(1, as: member, name: "unstored", expiry: .zero)) == ["created"])
        bench.wait(.milliseconds(100))
        #expect(reopen("large", as: ann))
    }

    @Test("is limited when one saves a large state again and again")
    func saving() {
        let client = bench.openConsumer(0, as: ann)
        let before = bench.ledger.sequence
        // This record is too small for the minimum time between two saves.
        for _ in 0..<330 {
            bench.send(.consumer(.setState([UInt8](repeating: 1, count: 60 << 10))), from: client)
            bench.run { $0.advance(to: bench.now, into: &$1) }
            bench.run { $0.replicated(through: bench.ledger.sequence, into: &$1) }
        }
        #expect((285...300).contains(bench.ledger.sequence - before))
        bench.wait(.milliseconds(100))
        bench.replicateAll()
        #expect(bench.shard.pendingCount(of: client) == 0)
    }
}

extension Bench {
    /// A shard that is ready to open consumers.
    static func withConsumers() -> Bench {
        let bench = Bench()
        bench.run { $0.startQueueGroups(at: bench.now, into: &$1) }
        return bench
    }

    /// Lets the shard finish its work, and reports all its writes as replicated.
    func replicateAll() {
        runUntilIdle()
        run { $0.replicated(through: ledger.sequence, into: &$1) }
        runUntilIdle()
    }

    /// Opens a connection and a consumer. The reply is the connection's next line.
    func openConsumer(
        _ index: UInt32, as principal: Principal, name: String = "c", resumes: Bool = true,
        expiry: Duration = .seconds(600), will: String? = nil
    ) -> ConnectionID {
        let client = open(index, principal)
        _ = lines(client)
        var options = ConsumerOptions(name: name, resumes: resumes, expiry: expiry, window: 10)
        options.will = will.map { LastWill(Command.Publish(topic: topic($0), payload: [48]), delay: .zero) }
        send(.consumer(.open(options)), from: client)
        replicateAll()
        return client
    }

    /// Subscribes a consumer to filters. Returns whether all were accepted.
    @discardableResult
    func consume(_ texts: [String], from client: ConnectionID) -> Bool {
        _ = lines(client)
        send(.consumer(.subscribe(texts.map { .init(.init(filter($0)), guarantee: .atLeastOnce) })), from: client)
        replicateAll()
        return lines(client).map { $0.contains("subscribed") && !$0.contains("failure") } == [true]
    }
}
