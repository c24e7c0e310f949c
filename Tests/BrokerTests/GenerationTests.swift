import Broker
import Model
import Testing

// Data stored for a topic belongs to that topic only. A later topic with the same name must not get it.

extension GroupTests {
    private static let bob = Principal(user: "bob", roles: ["user"])

    /// Creates a private topic of alice with one dead letter.
    private func benchWithDeadLetter() -> Bench {
        let bench = bench()
        bench.create("work", mask: .ownerOnly)
        _ = join(bench, 0, acknowledges: true)
        leaveDeadLetter(bench, "secret")
        return bench
    }

    private func leaveDeadLetter(_ bench: Bench, _ payload: String) {
        bench.publish("work", "\"\(payload)\"")
        bench.deliver()
        for _ in 1...6 { bench.wait(.seconds(30)) }
    }

    private func letters(_ bench: Bench, _ client: ConnectionID) -> [String] {
        var found: [String] = []
        bench.onReply = { connection, _, reply in
            guard connection == client, case .history(_, let page) = reply else { return }
            found = page.messages.map { String(decoding: $0.record.message!.payload, as: UTF8.self) }
        }
        bench.send(.history(Command.History(topic: topic("$dead/work"))), from: client)
        bench.runUntilIdle()
        return found
    }

    @Test("have dead letters that end with their topic, and that the owner of the next one cannot read")
    func deadLettersEnd() {
        let bench = benchWithDeadLetter()
        let (alice, bob) = (bench.open(1), bench.open(2, Self.bob))
        #expect(letters(bench, alice).count == 1 && letters(bench, bob).isEmpty)
        bench.send(.destroyTopic(topic("work")), from: alice)
        bench.send(.createTopic(Command.CreateTopic(name: topic("work"), permission: .ownerOnly)), from: bob)
        _ = bench.lines(bob)
        #expect(letters(bench, bob).isEmpty)
        #expect(bench.lines(bob) == ["refused TOPIC_NOT_FOUND: topic \"$dead/work\" does not exist: create it first"])
    }

    @Test("never leave dead letters to a user who lost the race to create their topic", arguments: [true, false])
    func deadLettersOfLosingCreator(isCreatedAgain: Bool) {
        let bench = bench()
        bench.create("work", mask: .ownerOnly)
        bench.ledger.replaceTopic(topic("$dead/work"), owner: "bob")
        bench.deliver()
        _ = join(bench, 0, acknowledges: true)
        leaveDeadLetter(bench, "secret")
        let (bob, root) = (bench.open(1, Self.bob), bench.open(2, Principal(user: "root", roles: ["admin"])))
        _ = bench.lines(bob)
        bench.send(.request(Command.Ask(topic: topic("$dead/work"), payload: [0x31])), from: bob)
        #expect(bench.lines(bob) == ["refused PERMISSION_DENIED: no permission to write on topic \"$dead/work\""])
        // The node that deletes the topic has not heard of its dead letters.
        _ = bench.ledger.destroyTopic(topic("work"))
        bench.deliver()
        if isCreatedAgain { bench.create("work") }
        #expect(letters(bench, bob).isEmpty && letters(bench, root).count == 1)
    }

    @Test("do not let the loser of a race to create their topic choose the retention of dead letters")
    func deadLetterRetentionOfLosingCreator() {
        let bench = bench()
        let (short, bob) = (Retention(messages: 1), bench.open(2, Self.bob))
        bench.send(.createTopic(Command.CreateTopic(name: topic("work"), retention: short)), from: bob)
        bench.runUntilIdle()
        _ = join(bench, 0, acknowledges: true)
        leaveDeadLetter(bench, "first")
        #expect(bench.ledger.registry.topic(topic("$dead/work"))?.settings.retention == short)
        bench.ledger.createEarlier(topic("work"), durability: .disk)
        bench.deliver()
        leaveDeadLetter(bench, "second")
        #expect(bench.ledger.registry.topic(topic("$dead/work"))?.settings.retention == Retention.unlimited)
    }

    @Test("write a dead letter even if its topic's retention cannot be corrected")
    func deadLetterDespiteRefusedRetention() {
        let bench = bench()
        let (short, bob) = (Retention(messages: 5), bench.open(2, Self.bob))
        bench.send(.createTopic(Command.CreateTopic(name: topic("work"), retention: short)), from: bob)
        bench.runUntilIdle()
        _ = join(bench, 0, acknowledges: true)
        leaveDeadLetter(bench, "first")
        bench.ledger.createEarlier(topic("work"), durability: .disk)
        bench.deliver()
        bench.ledger.changeRefusal = .rateLimited
        leaveDeadLetter(bench, "second")
        let root = bench.open(1, Principal(user: "root", roles: ["admin"]))
        #expect(letters(bench, root).count == 2)
    }

    @Test("hide dead letters where a topic was destroyed without them, and begin anew after them")
    func deadLettersRemain() {
        let bench = benchWithDeadLetter()
        // This is how the previous version deletes a topic.
        _ = bench.ledger.destroyTopic(topic("work"))
        bench.deliver()
        let (alice, bob) = (bench.open(1), bench.open(2, Self.bob))
        bench.send(.createTopic(Command.CreateTopic(name: topic("work"), permission: .ownerOnly)), from: bob)
        _ = bench.lines(bob)
        #expect(letters(bench, bob).isEmpty && letters(bench, alice).isEmpty)
        #expect(bench.lines(bob) == ["refused PERMISSION_DENIED: no permission to read on topic \"$dead/work\""])
        _ = join(bench, 3, acknowledges: true, Self.bob)
        leaveDeadLetter(bench, "other")
        #expect(letters(bench, alice).isEmpty)
        #expect(letters(bench, bob).map { $0.contains("other") } == [true])
    }

    @Test("keep dead letters private while their topic is being deleted, although the topic was public at first")
    func deadLettersStayPrivate() {
        let bench = bench()
        bench.create("work")
        _ = join(bench, 0, acknowledges: true)
        leaveDeadLetter(bench, "secret")
        let (alice, bob) = (bench.open(1), bench.open(2, Self.bob))
        #expect(letters(bench, bob).count == 1)
        _ = bench.ledger.changeTopic(topic("work"), retention: nil, permission: .ownerOnly)
        // The record that deletes the dead letters has not arrived yet.
        _ = bench.ledger.destroyTopic(topic("work"))
        bench.deliver()
        #expect(letters(bench, bob).isEmpty && letters(bench, alice).isEmpty)
    }

    @Test("write no dead letter to the next topic of that name if another loop creates it first")
    func deadLettersRace() {
        let bench = benchWithDeadLetter()
        bench.publish("work", "\"secret\"")
        bench.deliver()
        bench.ledger.beforePublish = { [unowned ledger = bench.ledger] drafts in
            guard drafts.first?.topic == topic("$dead/work") else { return }
            for name in ["work", "$dead/work"] { ledger.replaceTopic(topic(name), owner: "bob") }
        }
        for _ in 1...6 { bench.wait(.seconds(30)) }
        #expect(bench.ledger.registry.topic(topic("$dead/work"))?.owner == "bob")
        #expect(bench.ledger.head(topic("$dead/work")).isEmpty)
    }

    @Test("write their record again before the records of deleted topics push it out")
    func crowdedOutByDeletedTopics() {
        let bench = bench { $0.groups.refreshInterval = 20 }
        bench.create("work")
        _ = join(bench, 0, acknowledges: true)
        func ownRecordCount() -> Int { records(bench).count { $0.contains(#""topic":"work""#) } }
        bench.wait(.seconds(2))
        let before = ownRecordCount()
        for number in 1...24 {
            bench.publish("$groups", #"{"topic":"gone","group":"g\#(number)","generation":1,"start":"","done":""}"#)
        }
        bench.deliver()
        // The first turn finds that the record is due, and the second writes it.
        for _ in 0..<2 { bench.wait(.seconds(2)) }
        #expect(ownRecordCount() == before + 1)
    }

    @Test("give a member of an earlier topic of that name nothing of the next one")
    func earlierMember() throws {
        let bench = bench()
        bench.create("work")
        let member = join(bench, 0)
        bench.publish("work", "1")
        bench.deliver()
        #expect(given(bench, member) == ["work work A:1 1 of g"])
        // Another node already knows the next topic with this name, but this node does not.
        let other = self.bench()
        other.create("work")
        _ = other.ledger.destroyTopic(topic("work"))
        other.create("work")
        _ = join(other, 0)
        var peerMessage: PeerMessage?
        other.losesPeerMessage = { lost in
            if case .work = lost { peerMessage = lost }
            return true
        }
        other.publish("work", "secret")
        other.deliver()
        let secret = try #require(peerMessage)
        bench.run { $0.route(secret, at: bench.now, into: &$1) }
        #expect(given(bench, member).isEmpty)
    }
}

@Suite("A topic's end")
struct TopicEndTests {
    let bench = Bench()

    @Test("ends the typing for it, so that the next topic of that name begins with nobody")
    func typing() {
        bench.create("t")
        let client = bench.open(0)
        bench.send(.typing(topic("t"), isTyping: true, state: []), from: client)
        #expect(bench.announced() == ["set typing t s0"])
        bench.send(.destroyTopic(topic("t")), from: client)
        #expect(bench.announced() == ["remove typing t s0"])
    }

    @Test("ends the queries over it, also where there is another topic of that name by then")
    func queries() {
        bench.create("t")
        let client = bench.open(0)
        bench.send(.query(Query(sql: "SELECT * FROM t")), from: client)
        _ = bench.lines(client)
        _ = bench.ledger.destroyTopic(topic("t"))
        bench.create("t")
        let chunk = QueryChunk(number: 0, columns: [], rows: [], figures: QueryFigures(), end: nil)
        let id = bench.queries[0].id
        bench.run { $0.queried(id, chunk, at: bench.now, into: &$1) }
        #expect(bench.lines(client) == ["refused TABLE_NOT_FOUND: there is no topic \"t\" that you may read"])
        #expect(bench.queryCalls == ["cancel 0"])
    }

    private static let writes: [Command] = [
        .destroyTopic(topic("t")), .changeTopic(topic("t"), retention: nil, permission: .standard),
        .publish(Command.Publish(topic: topic("t"), payload: Array("1".utf8))),
    ]

    @Test("gives its owner no rights on the next topic of that name", arguments: writes.indices)
    func successor(write: Int) {
        bench.create("t")
        let alice = bench.open(0)
        bench.ledger.beforeWrite = { [ledger = bench.ledger] in
            _ = ledger.destroyTopic(topic("t"))
            _ = ledger.createTopic(
                TopicCreation(
                    name: topic("t"), kind: .stream, durability: .disk, owner: "bob", groups: [],
                    settings: TopicSettings(permission: .ownerOnly)))
        }
        bench.send(Self.writes[write], from: alice)
        #expect(bench.lines(alice).last?.hasPrefix("refused") == true)
        #expect(bench.ledger.registry.topic(topic("t"))?.settings.permission == .ownerOnly)
        #expect(bench.ledger.head(topic("t")).isEmpty)
    }
}
