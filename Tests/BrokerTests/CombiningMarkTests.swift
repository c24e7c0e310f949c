import Broker
import Model
import Testing

/// Swift normalizes a string that is not ASCII each time it compares or hashes it. That is slow for combining marks.
@Suite("A name with combining marks")
struct CombiningMarkTests {
    enum Place: CaseIterable { case except, event, readers }

    /// The instructions for delivering one message that has `name` in the given place.
    private func deliveryCost(of name: String, in place: Place, subscribers: UInt32) -> Int? {
        let bench = Bench()
        bench.create("t", kind: place == .readers ? .table : .stream)
        for index in 1...subscribers {
            let conditions: [Command.Condition] = place == .event ? [.event("other")] : []
            bench.send(.follow("t", conditions: conditions), from: bench.open(index))
        }
        bench.runUntilIdle()
        var publish = Command.Publish(
            topic: topic("t"), payload: Array("1".utf8), event: place == .event ? name : "new-message",
            key: place == .readers ? "k" : nil)
        if place == .except { publish.excludedSession = name }
        if place == .readers { publish.readers = .changed(RowReaders(users: [name], groups: [])) }
        let publisher = bench.open(0, Principal(user: "root", roles: ["admin"]))
        // Swift sets up types and globals at their first use. That work must not be counted.
        bench.send(.publish(publish), from: publisher)
        bench.runUntilIdle()
        return bench.instructions {
            bench.send(.publish(publish), from: publisher)
            bench.deliver()
        }
    }

    @Test(
        "is not normalized again for each subscriber",
        .enabled(if: InstructionCount.isOptimized, "instructions are counted in release builds"),
        arguments: Place.allCases)
    func costPerSubscriber(place: Place) {
        func costOfFourMore(_ name: String) -> Int? {
            guard let few = deliveryCost(of: name, in: place, subscribers: 1),
                let many = deliveryCost(of: name, in: place, subscribers: 5)
            else { return nil }
            return many - few
        }
        guard let plain = costOfFourMore(String(repeating: "x", count: 121)),
            let marked = costOfFourMore("x" + String(repeating: "\u{301}", count: 60))
        else { return }
        // Normalizing the name takes tens of thousands of instructions.
        #expect(marked - plain < 4 * 5_000)
    }

    @Test("matches a filter on the event in any spelling", arguments: [false, true])
    func eventSpellings(isFilterComposed: Bool) {
        let (composed, decomposed) = ("caf\u{E9}", "cafe\u{301}")
        let bench = Bench()
        bench.create("t")
        let (subscriber, publisher) = (bench.open(0), bench.open(1))
        bench.send(.follow("t", conditions: [.event(isFilterComposed ? composed : decomposed)]), from: subscriber)
        bench.runUntilIdle()
        var events: [String] = []
        bench.onNotice = { _, notice in
            if case .event(let item) = notice, let message = item.record.message { events.append(message.event) }
        }
        for event in [composed, "cafe", decomposed] {
            bench.send(.publish(Command.Publish(topic: topic("t"), payload: [49], event: event)), from: publisher)
            bench.runUntilIdle()
        }
        #expect(events == [composed, decomposed])
    }

    @Test("names a topic's owner or group in any spelling", arguments: [false, true])
    func ownerSpellings(isStoredComposed: Bool) {
        let stored = isStoredComposed ? "ren\u{E9}" : "rene\u{301}"
        let definition = TopicDefinition(
            name: topic("t"), generation: 1, kind: .stream, durability: .disk, owner: stored, groups: [stored],
            created: .zero, creator: TestLedger.origin(1),
            settings: TopicSettings(permission: PermissionMask(rawValue: 0)!))
        #expect(definition.hasOwner("ren\u{E9}") && definition.hasGroup("ren\u{E9}"))
        #expect(!definition.hasOwner("rene") && !definition.hasGroup("rene"))
        let copy = TopicDefinition(definition, permission: .ownerOnly)
        #expect(copy.hasOwner("ren\u{E9}") && copy.hasGroup("ren\u{E9}"))
        #expect(copy.settings.permission == .ownerOnly)
    }

    @Test("is stored in normalization form C as the owner of a new topic")
    func storedOwner() throws {
        let bench = Bench()
        let admin = bench.open(0, Principal(user: "root", roles: ["admin"]))
        bench.send(.createTopic(.init(name: topic("t"), owner: "rene\u{301}")), from: admin)
        let owner = try #require(bench.ledger.registry.topic(topic("t"))).owner
        #expect(Array(owner.utf8) == Array("ren\u{E9}".utf8))
    }

    @Test("is refused as an owner if it is longer than a token", arguments: ["admin", "user"])
    func longOwner(role: String) {
        let bench = Bench()
        let client = bench.open(0, Principal(user: "ann", roles: [role]))
        _ = bench.lines(client)
        let owner = "x" + String(repeating: "\u{301}", count: 8_192)
        bench.send(.createTopic(.init(name: topic("t"), owner: owner)), from: client)
        #expect(bench.lines(client).first?.hasSuffix("has 16385 bytes; the limit is 16384") == true)
        #expect(bench.ledger.registry.topic(topic("t")) == nil)
    }

    @Test("is accepted as an owner if it is as long as a token")
    func longestOwner() {
        let bench = Bench()
        let admin = bench.open(0, Principal(user: "root", roles: ["admin"]))
        let owner = String(repeating: "x\u{301}y", count: 4_096)
        bench.send(.createTopic(.init(name: topic("t"), owner: owner)), from: admin)
        #expect(bench.ledger.registry.topic(topic("t"))?.owner.utf8.count == 16_384)
    }

    @Test(
        "is not normalized to decide who may read the report of a scheduled query",
        .enabled(if: InstructionCount.isOptimized, "instructions are counted in release builds"),
        arguments: ["alice", "bob"])
    func reportOfQuery(reader: String) {
        let bench = Bench()
        bench.create(ScheduleReport.topic)
        let admin = bench.open(0, Principal(user: "root", roles: ["admin"]))
        let client = bench.open(1, Principal(user: reader, roles: ["user"]))
        bench.send(.follow(ScheduleReport.topic), from: client)
        bench.runUntilIdle()
        func deliveryCost(of name: String) -> Int? {
            let names: [String] = (0..<8).map { "\"\($0)\(name)\"" }
            let json = #"{"owner":"alice","topics":[\#(names.joined(separator: ","))]}"#
            var publish = Command.Publish(topic: topic(ScheduleReport.topic), payload: Array(json.utf8))
            // This header marks the report of a query. It lists no roles and no groups.
            publish.headers = [MessageHeader(name: ":rights", value: [0, 0])]
            bench.send(.publish(publish), from: admin)
            return bench.instructions { bench.deliver() }
        }
        // Swift sets up types and globals at their first use. That work must not be counted.
        _ = deliveryCost(of: "\u{E9}")
        let plain = deliveryCost(of: String(repeating: "x", count: 120))
        let marked = deliveryCost(of: String(repeating: "\u{301}", count: 60))
        let shown: Int = bench.lines(client).count(where: { $0.hasPrefix("event") })
        #expect(shown == (reader == "alice" ? 3 : 0))
        guard let plain, let marked else { return }
        let extra: Int = marked - plain
        #expect(extra < 64_000)
    }
}

@Suite("A message that excludes a session")
struct ExcludedSessionTests {
    @Test("ends the delivery step if the search for that session visits many followers")
    func searchIsCounted() {
        let bench = Bench(receiversPerStep: 256)
        bench.create("t")
        let clients = (0..<801).map { bench.open(UInt32($0)) }
        for client in clients { bench.send(.follow("t"), from: client) }
        bench.runUntilIdle()
        for client in clients.dropFirst() { bench.congest(client) }
        for _ in 0..<20 {
            let draft = Draft(
                topic: topic("t"), event: "e", key: nil, publisher: "bob", source: "s9", messageID: nil,
                timeToLive: nil, payload: [49], metadata: MessageMetadata(contentType: .json, excludedSession: "gone"))
            _ = bench.ledger.publish([draft])
        }
        bench.run { $0.deliverStep(takingAtMost: 512, at: bench.now, into: &$1) }
        #expect(bench.shard.isBehind)
    }
}
