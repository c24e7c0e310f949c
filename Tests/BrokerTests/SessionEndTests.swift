import Broker
import Model
import Testing

/// Sessions that end while replies are outstanding. The client receives nothing more, and the shard keeps nothing of
/// the session.
@Suite("A session that ends")
struct SessionEndTests {
    /// How the session ends.
    enum End: CaseIterable {
        case connectionClosed
        case tokenExpired
        /// The session changes to a principal without permissions, and is then closed.
        case authenticationReplaced
    }

    private static let ann = Principal(
        user: "ann", roles: ["user", "admin"], expiry: WallTime(milliseconds: 1_700_000_060_000))

    /// At least one command of each kind, each of which causes some work. Add new cases of ``Command`` here.
    private static var commands: [Command] {
        let ask = Command.Ask(topic: topic("room"), payload: Array("1".utf8))
        return [
            .follow("room"), .follow("room", since: .start(.beginning)), .follow("memory"), .follow("#"),
            .follow("table"),
            .follow("room", conditions: [.event("x")]), .follow("room", presence: .member),
            .follow("#", presence: .typing),
            .follow("room", responds: true), .follow("room", group: Command.GroupOptions(name: "g")),
            .follow("room", group: Command.GroupOptions(name: "g", acknowledges: true)),
            .unsubscribe([filter("mine")]), .say("room"), .say("room", "1", .stored), .say("room", "1", .replicated),
            .createTopic(Command.CreateTopic(name: topic("new"))), .destroyTopic(topic("room")),
            .listTopics(Command.ListTopics()), .describeTopic(topic("room")),
            .changeTopic(topic("room"), retention: Retention(messages: 5), permission: nil),
            .topicPermission(topic("room")),
            .history(Command.History(topic: topic("room"))), .row(topic("table"), key: "k"),
            .query(Query(sql: "SELECT * FROM room")), .cancelQuery([1]), .authenticate(token: "t"),
            .presence(topic("room")),
            .setPresence(topic("mine"), state: Array("2".utf8)), .typing(topic("room"), isTyping: true, state: []),
            .request(ask), .reply(Command.RequestReply(replyTo: 1, payload: [], isLast: true)), .acknowledge(1),
            .cluster,
            .figures, .followFigures, .trace(Command.Trace(TraceSubject(topic: filter("room")))), .ping,
            .close(code: 1000, reason: ""), .refuse(.rateLimited),
        ]
    }

    @Test("is told nothing more and leaves nothing behind, whatever it was waiting for", arguments: End.allCases)
    func ends(_ end: End) throws {
        for command in Self.commands {
            let bench = Bench()
            for name in ["room", "mine"] { bench.create(name) }
            bench.create("memory", durability: .memory)
            bench.create("table", kind: .table)
            bench.publish("room", "1")
            let other = bench.open(1)
            bench.send(.follow("room", responds: true), from: other)
            bench.settleAll()
            let session = bench.open(0, Self.ann)
            bench.send(
                .follow("mine", conditions: [.event("x")], presence: .member, responds: true), from: session)
            bench.send(.typing(topic("mine"), isTyping: true, state: []), from: session)
            bench.settleAll()
            // The session receives a request and a message, and a notice is scheduled for later.
            bench.send(.request(Command.Ask(topic: topic("mine"), payload: [49])), from: other)
            bench.publish("mine", "1")
            bench.deliver()
            bench.send(command, from: session)
            switch end {
            case .connectionClosed: break
            case .tokenExpired:
                bench.wait(.seconds(31))
                bench.wait(.seconds(30))
                #expect(bench.closes.last == "1008 AUTH_EXPIRED: the token has expired", "\(command)")
            case .authenticationReplaced:
                bench.send(.authenticate(token: "t"), from: session)
                while !bench.verifications.isEmpty { bench.verify(Principal(user: "bob", roles: [])) }
                bench.settleAll()
            }
            bench.close(session)
            _ = bench.lines(session)
            let next = bench.open(0)
            bench.settleAll()
            #expect(bench.lines(session).isEmpty, "\(command) was answered after the end")
            #expect(bench.lines(next) == ["opened alice"], "\(command) was answered to the next session")
            let left = leftovers(in: bench.shard) { $0 as? ConnectionID == session }
            #expect(left.isEmpty, "\(command) leaves something")
            bench.close(next)
            bench.close(other)
            bench.settleAll()
            #expect(
                leftovers(in: bench.shard) { $0 is ConnectionID || $0 as? String == "s0" || $0 as? String == "s1" }
                    == [],
                "\(command)")
        }
    }

    /// Where the shard still has such a value, apart from the latest refused subscriptions: operators want to see those
    /// of clients that have left, and their number is limited.
    private func leftovers(in shard: Shard, _ isMeant: (Any) -> Bool) -> [String] {
        traces(of: shard, where: isMeant).filter { !$0.contains(".monitoring.watches.refusals.") }
    }

    @Test("was answered by replies of its commands' own kinds")
    func kinds() {
        for command in Self.commands {
            let bench = Bench()
            for name in ["room", "mine"] { bench.create(name) }
            bench.create("memory", durability: .memory)
            bench.create("table", kind: .table)
            let session = bench.open(0, Self.ann)
            bench.send(.follow("mine", presence: .member), from: session)
            bench.settleAll()
            bench.onReply = { _, _, reply in #expect(reply.answers(command), "\(Words.of(reply)) to \(command)") }
            bench.send(command, from: session)
            bench.settleAll()
        }
    }

    @Test("leaves no deadline, however many there are")
    func deadlines() {
        let bench = Bench()
        let before = bench.shard.nextDeadline
        for _ in 0..<1_000 { bench.close(bench.open(0, Self.ann)) }
        #expect(bench.shard.nextDeadline == before)
        #expect(traces(of: bench.shard) { $0 is ConnectionID }.isEmpty)
    }

    @Test("in the year 9999 goes on until then, and costs no time now")
    func distantEnd() {
        let bench = Bench()
        for milliseconds in [253_402_300_799_000, .max] as [Int64] {
            let principal = Principal(user: "ann", roles: ["user"], expiry: WallTime(milliseconds: milliseconds))
            let session = bench.open(0, principal)
            bench.wait(.seconds(86_400 * 365))
            bench.send(.ping, from: session)
            #expect(bench.lines(session) == ["opened ann", "pong"])
            bench.close(session)
        }
        #expect(bench.closes.isEmpty)
    }

    @Test("by a renewed token that expires soon is announced after half of its time")
    func renewedBriefly() {
        let bench = Bench()
        let session = bench.open(0, Self.ann)
        bench.wait(.seconds(40))
        #expect(bench.lines(session) == ["opened ann", "expiring"])
        bench.send(.authenticate(token: "t"), from: session)
        let expiry = WallTime(milliseconds: bench.now.wall.milliseconds + 20_000)
        bench.verify(Principal(user: "ann", roles: [], expiry: expiry))
        bench.wait(.seconds(9))
        #expect(bench.lines(session) == ["authenticated ann"])
        bench.wait(.seconds(2))
        #expect(bench.lines(session) == ["expiring"])
        #expect(bench.closes.isEmpty)
    }

    @Test("by a token is announced once, and put off by the next token")
    func renewed() {
        let bench = Bench()
        let session = bench.open(0, Self.ann)
        bench.wait(.seconds(40))
        #expect(bench.lines(session) == ["opened ann", "expiring"])
        bench.send(.authenticate(token: "t"), from: session)
        bench.verify(Principal(user: "ann", roles: [], expiry: WallTime(milliseconds: 1_700_000_120_000)))
        bench.wait(.seconds(40))
        #expect(bench.lines(session) == ["authenticated ann"])
        bench.wait(.seconds(20))
        #expect(bench.lines(session) == ["expiring"])
        #expect(bench.closes.isEmpty)
        bench.wait(.seconds(20))
        #expect(bench.closes == ["1008 AUTH_EXPIRED: the token has expired"])
    }
}

extension Bench {
    /// Answers the oldest verification.
    func verify(_ principal: Principal) {
        let (connection, reference, _) = verifications.removeFirst()
        run { $0.verified(connection, reference, .success(principal), at: now, into: &$1) }
    }

    /// Answers all requests of the shard until there are no more.
    func settleAll() {
        repeat {
            _ = announced()
            runUntilIdle()
            while !verifications.isEmpty { verify(Principal(user: "ann", roles: ["user", "admin"])) }
            while !reports.isEmpty { report() }
            while !describes.isEmpty {
                let (id, _) = describes.removeFirst()
                run { $0.described(id, .failure(.draining), into: &$1) }
            }
            while !queries.isEmpty {
                let (id, _) = queries.removeFirst()
                run { $0.queryRefused(id, .draining, at: now, into: &$1) }
            }
            durable()
            run { $0.replicated(through: ledger.sequence, into: &$1) }
            run { $0.advance(to: now, into: &$1) }
            deliver()
        } while !reads.isEmpty || !interests.isEmpty || !verifications.isEmpty || !reports.isEmpty || !queries.isEmpty
    }
}

/// The paths of all properties in a value, at any depth, that meet a condition. Messages are skipped, because they may
/// contain the name of the session that published them.
func traces(of value: Any, where condition: (Any) -> Bool) -> [String] {
    // The parts of a shard refer to each other, so each object is searched only once.
    var visited: Set<ObjectIdentifier> = []
    func search(_ value: Any, at path: String) -> [String] {
        if condition(value) { return [path] }
        if value is Record || value is [UInt8] { return [] }
        let mirror = Mirror(reflecting: value)
        if mirror.displayStyle == .class, !visited.insert(ObjectIdentifier(value as AnyObject)).inserted { return [] }
        return mirror.children.enumerated().flatMap { index, child in
            search(child.value, at: path + "." + (child.label ?? "\(index)"))
        }
    }
    return search(value, at: "")
}
