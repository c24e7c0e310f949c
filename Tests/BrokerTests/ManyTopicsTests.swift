import Broker
import Model
import Testing

/// Work on many topics is split into several turns. Clients notice no difference except the time that it takes.
@Suite("Work on many topics")
struct ManyTopicsTests {
    private static let (perTurn, count) = (4, 30)
    private let bench: Bench
    private let client: ConnectionID

    init() {
        var settings = ShardSettings()
        settings.topics.perTurn = Self.perTurn
        bench = Bench(settings: settings)
        for number in 0..<Self.count {
            bench.create(Self.name(number))
            bench.publish(Self.name(number), "old")
        }
        bench.deliver()
        client = bench.open(0, Principal(user: "bob", roles: ["user"]))
        _ = bench.lines(client)
    }

    private static func name(_ number: Int) -> String { "a/\(number < 10 ? "0" : "")\(number)" }

    /// Subscribes, and runs a few turns.
    private func begin(_ command: Command, turns: Int) {
        bench.send(command, from: client)
        bench.confirm()
        for _ in 0..<turns { bench.turn() }
    }

    private func events() -> [String] { bench.lines(client).filter { $0.hasPrefix("event") } }

    @Test("answers only some wildcard subscriptions of a client that does not read, and the others when it reads")
    func unreadReplies() {
        func replies() -> Int { bench.lines(client).count { $0.hasPrefix("subscribed") } }
        bench.congest(client)
        bench.send(.subscribe(Command.Subscribe(filters: Array(repeating: filter("a/#"), count: 200))), from: client)
        bench.runUntilIdle()
        let first = replies()
        #expect(first == 4_096 / Self.count + 1)
        bench.run { $0.setAccess(.standard, into: &$1) }
        bench.runUntilIdle()
        #expect(replies() == 0)
        bench.drain(client)
        bench.runUntilIdle()
        #expect(replies() == 200 - first)
    }

    private func memory() -> Int { bench.shard.memory(of: client, branches: [])?.bytes ?? 0 }

    @Test("postpones wildcard subscriptions that would hold too many start positions, and answers all of them later")
    func postponedStarts() {
        let filters = Array(repeating: filter("a/#"), count: 400)
        bench.congest(client)
        bench.send(.subscribe(Command.Subscribe(filters: filters, since: .start(.beginning))), from: client)
        bench.runUntilIdle()
        // The start positions take 1 MiB. Without the limit, they would take three times as much.
        #expect(memory() > 1 << 20 && memory() < 2 << 20)
        bench.drain(client)
        bench.runUntilIdle()
        let replies = bench.lines(client).count { $0.hasPrefix("subscribed") }
        #expect(replies == 400 && memory() < 1 << 16)
    }

    @Test("refuses requests while the waiting ones hold too much memory")
    func pendingBytes() {
        bench.congest(client)
        bench.send(.subscribe(Command.Subscribe(filters: Array(repeating: filter("a/#"), count: 200))), from: client)
        bench.runUntilIdle()
        let before = bench.shard.pendingCount(of: client)
        // Each request holds a little more than 4 MiB.
        let filters = Array(repeating: filter(String(repeating: "x/", count: 120) + "+"), count: 1_024)
        for _ in 0..<10 { bench.send(.unsubscribe(filters), from: client) }
        #expect(bench.shard.pendingCount(of: client) == before + 8 && memory() > 32 << 20)
        bench.drain(client)
        bench.runUntilIdle()
        #expect(bench.shard.pendingCount(of: client) == 0 && memory() < 1 << 16)
    }

    @Test("does not queue the read of a row whose key is too long")
    func longRowKey() {
        bench.create("rows", kind: .table)
        bench.congest(client)
        bench.send(.row(topic("rows"), key: String(repeating: "k", count: 256)), from: client)
        #expect(bench.shard.pendingCount(of: client) == 0)
    }

    @Test("revokes the last topic of a client that changes its token in every turn")
    func changingTokens() {
        bench.create("z", mask: .ownerOnly)
        let alice = bench.open(1)
        bench.send(.follow("a/#", "z"), from: alice)
        bench.runUntilIdle()
        #expect(bench.lists.count == Self.count + 1)
        for number in 0..<Self.count {
            bench.send(.assume(Principal(user: "guest\(number % 2)", roles: ["user"])), from: alice)
            bench.turn()
        }
        #expect(bench.lists.count == Self.count)
    }

    @Test("ends a subscription with a grant before the client's queued jobs have run", arguments: [true, false])
    func revokedGrant(isLive: Bool) {
        bench.create("z")
        var subscribe = Command.Subscribe(filters: [filter("z")])
        subscribe.channel.grant = .read
        if isLive { bench.send(.subscribe(subscribe), from: client) }
        begin(.follow("a/#"), turns: 0)
        if !isLive { bench.send(.subscribe(subscribe), from: client) }
        for _ in 0..<10 { bench.send(.unsubscribe([filter("+/x")]), from: client) }
        bench.send(.unsubscribe([filter("z")]), from: client)
        while bench.hasWorkLeft {
            bench.publish("z", "secret")
            bench.deliver()
            bench.turn()
        }
        let lines = bench.lines(client)
        #expect(lines.contains("subscribed z {}") == isLive, "\(lines)")
        #expect(lines.last == "unsubscribed z" && !lines.contains { $0.contains("secret") }, "\(lines)")
        #expect(bench.shard.pendingCount(of: client) == 0)
    }

    @Test("sends no message of a forbidden topic that the access check has not reached", arguments: [true, false])
    func uncheckedTopic(changesToken: Bool) {
        bench.create("z", mask: .ownerOnly)
        let alice = bench.open(1)
        for text in ["a/#", "z"] {
            bench.send(.follow(text), from: alice)
            bench.runUntilIdle()
        }
        // This change takes no right away. The message must arrive, and must not hide the next change.
        bench.run { $0.setAccess(.standard, into: &$1) }
        bench.publish("z", "allowed")
        bench.deliver()
        #expect(bench.lines(alice).last == "event z A:1 allowed")
        if changesToken {
            bench.send(.assume(Principal(user: "guest", roles: ["user"])), from: alice)
        } else {
            bench.run { $0.setAccess(AccessPolicy(roles: [:]), into: &$1) }
        }
        _ = bench.lines(alice)
        bench.publish("z", "secret")
        bench.deliver()
        #expect(bench.lines(alice) == ["ended z PERMISSION_DENIED"])
    }

    @Test("checks a client that changes its token among many followers whose rights stay the same")
    func uncheckedAmongMany() {
        bench.create("z", mask: .ownerOnly)
        let (alice, others) = (bench.open(1), (2..<6).map { bench.open($0) })
        for text in ["a/#", "z"] {
            bench.send(.follow(text), from: alice)
            bench.runUntilIdle()
        }
        for other in others { bench.send(.follow("z"), from: other) }
        bench.runUntilIdle()
        for (user, roles, line) in [
            ("alice", ["user", "extra"], "event z A:1 1"), ("guest", ["user"], "ended z PERMISSION_DENIED"),
        ] {
            bench.send(.assume(Principal(user: user, roles: roles)), from: alice)
            _ = bench.lines(alice)
            bench.publish("z", "1")
            bench.deliver()
            #expect(bench.lines(alice) == [line])
        }
        #expect(others.allSatisfy { bench.lines($0).last == "event z A:2 1" })
    }

    @Test("sends no request of a forbidden topic that the access check has not reached")
    func uncheckedResponder() {
        bench.create("z", mask: .ownerOnly)
        let (responder, requester) = (bench.open(1), bench.open(2))
        for command in [Command.follow("a/#"), .follow("z", responds: true)] {
            bench.send(command, from: responder)
            _ = bench.announced()
            bench.runUntilIdle()
        }
        bench.send(.assume(Principal(user: "guest", roles: ["user"])), from: responder)
        _ = bench.lines(responder)
        bench.send(.request(Command.Ask(topic: topic("z"), payload: [0x31])), from: requester)
        #expect(bench.lines(responder) == ["ended z PERMISSION_DENIED"])
    }

    @Test("sends no page from the log of a forbidden topic that the access check has not reached")
    func uncheckedPage() {
        bench.create("z", mask: .ownerOnly)
        bench.publish("z", "secret")
        bench.deliver()
        let alice = bench.open(1)
        bench.send(.follow("a/#"), from: alice)
        bench.runUntilIdle()
        bench.send(.follow("z", since: .start(.beginning)), from: alice)
        bench.answerRead()
        #expect(bench.reads.count == 1)
        bench.send(.assume(Principal(user: "guest", roles: ["user"])), from: alice)
        _ = bench.lines(alice)
        bench.runUntilIdle()
        #expect(bench.lines(alice) == ["ended z PERMISSION_DENIED"])
    }

    @Test("looks at no more topics in a turn than it may, whether they are followed, left or forbidden")
    func bound() {
        for wildcard in ["a/#", "#", "+/+"] {
            bench.send(.follow(wildcard), from: client)
            bench.runUntilIdle()
        }
        #expect(bench.lines(client).map { $0.prefix(12) } == ["subscribed a", "subscribed #", "subscribed +"])
        #expect(bench.lists.values.filter { $0 == [client] }.count == Self.count)
        bench.run { $0.setAccess(AccessPolicy(roles: [:]), into: &$1) }
        bench.runUntilIdle()
        #expect(bench.lists.isEmpty)
        bench.run { $0.setAccess(.standard, into: &$1) }
        bench.runUntilIdle()
        #expect(bench.lists.count == Self.count)
        bench.send(.unsubscribe([filter("a/#")]), from: client)
        bench.send(.unsubscribe([filter("#"), filter("+/+")]), from: client)
        bench.runUntilIdle()
        let answers = ["unsubscribed a/#", "unsubscribed #", "unsubscribed +/+"]
        #expect(bench.lists.isEmpty && bench.lines(client).suffix(3) == answers[...])
        #expect(bench.ledger.mostHeads <= Self.perTurn && bench.mostChangesOfLists <= Self.perTurn)
    }

    @Test("finds the topics of a wildcard whose combining marks are not in the normal order")
    func unorderedMarks() {
        let mark = "\u{345}"
        let marks = String(repeating: mark, count: 3)
        for number in 1...3 {
            bench.create("x\u{301}\(marks)/\(number)")
            // The bytes of the filter start with this name, but the filter does not match it.
            bench.create("x" + String(repeating: mark, count: number))
        }
        bench.create("z")
        bench.deliver()
        begin(.follow("x\(marks)\u{301}/#"), turns: 20)
        #expect(bench.lists.values.filter { $0 == [client] }.count == 3)
    }

    @Test("says nothing of a topic before the reply, and leaves out nothing after the place that it names")
    func exact() {
        begin(.follow("a/#"), turns: 2)
        bench.publish(Self.name(0), "early")
        bench.publish(Self.name(29), "early")
        bench.deliver()
        #expect(bench.lines(client) == [])
        bench.runUntilIdle()
        let lines = bench.lines(client)
        // The first topic was read before the message arrived, and the last topic after it.
        #expect(lines.first?.contains(" a/00{A:1} ") == true && lines.first?.hasSuffix(" a/29{A:2}") == true)
        #expect(lines.dropFirst() == ["event a/00 A:2 early"])
        bench.publish(Self.name(29), "late")
        bench.deliver()
        #expect(events() == ["event a/29 A:3 late"])
    }

    @Test("has topics right that are created and destroyed while a wildcard becomes live")
    func changes() {
        begin(.follow("a/#"), turns: 3)
        for name in ["a/00", "a/29"] { _ = bench.ledger.destroyTopic(topic(name)) }
        bench.deliver()
        for name in ["a/00", "a/05x", "a/99"] {
            bench.create(name)
            bench.publish(name, "new")
        }
        bench.deliver()
        bench.runUntilIdle()
        let lines = bench.lines(client)
        #expect(lines.first?.contains("a/29") == false)
        #expect(lines.first?.split(separator: " ").count { $0.hasPrefix("a/00{") } == 1)
        #expect(Set(lines.dropFirst()) == ["event a/00 A2:1 new", "event a/05x A:1 new", "event a/99 A:1 new"])
    }

    @Test("carries out what a client asks in order, though some of it takes many turns")
    func order() {
        bench.send(.follow("a/#"), from: client)
        bench.confirm()
        bench.send(.unsubscribe([filter("a/#")]), from: client)
        bench.send(.follow("a/07"), from: client)
        bench.runUntilIdle()
        let lines = bench.lines(client)
        #expect(lines.map { $0.prefix(14) } == ["subscribed a/#", "unsubscribed a", "subscribed a/0"])
        #expect(bench.lists.count == 1)
        for number in [6, 7] { bench.publish(Self.name(number), "1") }
        bench.deliver()
        #expect(events() == ["event a/07 A:2 1"])
    }

    @Test("spreads queued requests for single topics over several turns")
    func queuedNamedTopics() {
        begin(.follow("a/#"), turns: 0)
        for _ in 0..<50 { bench.send(.unsubscribe([filter("a/07")]), from: client) }
        for _ in 0..<50 { bench.send(.follow("a/07"), from: client) }
        var replies: [Int] = []
        for _ in 0..<200 {
            bench.turn()
            replies.append(bench.lines(client).count)
        }
        #expect(replies.reduce(0, +) == 101 && replies.allSatisfy { $0 <= 2 * Self.perTurn }, "\(replies)")
    }

    @Test("spreads subscriptions that waited for the same confirmation over several turns", arguments: [false, true])
    func confirmedTogether(responds: Bool) {
        bench.create("fast", durability: .memory)
        let owner = bench.open(1)
        _ = bench.lines(owner)
        var command = Command.Subscribe(filters: [filter("fast")])
        command.responds = responds
        for _ in 0..<600 { bench.send(.subscribe(command), from: owner) }
        bench.confirm()
        // The next step of a responder is to ask for another confirmation.
        let first = bench.lines(owner)
        #expect(first.count + bench.interests.count == 256)
        bench.runUntilIdle()
        let replies = (first + bench.lines(owner)).filter { $0.hasPrefix("subscribed") }
        #expect(replies.count == 600)
    }

    @Test("visits no topics to unsubscribe from wildcards that the client does not have")
    func unknownWildcards() {
        bench.send(.follow("a/#"), from: client)
        bench.runUntilIdle()
        _ = bench.lines(client)
        bench.send(.unsubscribe([filter("+/+"), filter("#")]), from: client)
        bench.turn()
        #expect(bench.lines(client) == ["unsubscribed +/+", "unsubscribed #"])
        #expect(bench.lists.count == Self.count)
    }

    @Test("does not let a queued unsubscribe cancel a later subscribe")
    func subscribeAfterQueuedUnsubscribe() {
        bench.send(.follow("a/#"), from: client)
        bench.runUntilIdle()
        _ = bench.lines(client)
        bench.send(.unsubscribe([filter("a/#")]), from: client)
        bench.send(.unsubscribe([filter("a/07")]), from: client)
        bench.send(.follow("a/07"), from: client)
        bench.runUntilIdle()
        let lines = bench.lines(client)
        #expect(lines.map { $0.prefix(14) } == ["unsubscribed a", "unsubscribed a", "subscribed a/0"])
        bench.publish(Self.name(7), "1")
        bench.deliver()
        #expect(events() == ["event a/07 A:2 1"])
    }

    @Test("begins where the client was in every topic")
    func resumes() {
        let seen = Cursor([Partition(origin: bench.ledger.home, generation: 1): 1])
        begin(.follow("a/#", since: .cursors([topic("a/03"): seen])), turns: 2)
        bench.publish("a/03", "more")
        bench.deliver()
        bench.runUntilIdle()
        let told = events()
        #expect(told.count == Self.count && Set(told).count == Self.count)
        #expect(told.contains("event a/03 A:2 more") && !told.contains("event a/03 A:1 old"))
    }

    @Test("leaves nothing behind when the session ends in the middle")
    func ending() {
        for turns in 0..<20 {
            let client = bench.open(1)
            bench.send(.follow("a/#", since: turns % 2 == 0 ? nil : .start(.beginning)), from: client)
            if !bench.interests.isEmpty { bench.confirm() }
            for _ in 0..<turns { if bench.reads.isEmpty { bench.turn() } else { bench.answerRead() } }
            bench.close(client)
            bench.runUntilIdle()
            #expect(bench.lists.isEmpty && bench.shard.subscriptionCount == 0 && bench.announced.isEmpty)
            #expect((0..<Self.count).allSatisfy { bench.shard.subscriberCount(of: topic(Self.name($0))) == 0 })
        }
    }

    @Test(
        "tells nobody of a topic that comes while their rights are checked, under the index of one that they followed")
    func reusedIndex() {
        begin(.follow("a/#"), turns: 0)
        bench.runUntilIdle()
        bench.run { $0.setAccess(AccessPolicy(roles: [:]), into: &$1) }
        _ = bench.ledger.destroyTopic(topic(Self.name(29)))
        bench.deliver()
        bench.create("secret")
        bench.runUntilIdle()
        let lines = bench.lines(client)
        #expect(lines.contains { $0.hasPrefix("ended a/28") } && !lines.contains { $0.contains("secret") }, "\(lines)")
    }

    @Test("lets nobody put off the end of their rights by asking for much")
    func revoked() {
        bench.create("b")
        bench.send(.follow("b"), from: client)
        bench.runUntilIdle()
        for _ in 0..<10 {
            bench.send(.follow("a/#"), from: client)
            if !bench.interests.isEmpty { bench.confirm() }
            bench.send(.unsubscribe([filter("a/#")]), from: client)
        }
        _ = bench.lines(client)
        for _ in 0..<3 { bench.run { $0.setAccess(AccessPolicy(roles: [:]), into: &$1) } }
        for _ in 0..<4 { bench.turn() }
        bench.publish("b", "secret")
        bench.deliver()
        let lines = bench.lines(client)
        #expect(lines.contains { $0.hasPrefix("ended b ") } && !lines.contains { $0.contains("secret") }, "\(lines)")
        bench.runUntilIdle()
        #expect(bench.lists.isEmpty && bench.shard.pendingCount(of: client) == 0)
    }

    @Test("keeps no other client waiting who wants one topic, and lets those take turns who want many")
    func fairness() {
        bench.create("b")
        begin(.follow("a/#"), turns: 0)
        let (small, large) = (bench.open(1), bench.open(2))
        bench.send(.follow("b"), from: small)
        #expect(bench.lines(small).last == "subscribed b {}")
        bench.send(.unsubscribe([filter("b")]), from: small)
        #expect(bench.lines(small).last == "unsubscribed b")
        bench.send(.follow("b/#"), from: large)
        bench.confirm()
        for _ in 0..<3 { bench.turn() }
        #expect(bench.lines(large).last == "subscribed b/# b{}" && bench.lines(client) == [])
    }
}
