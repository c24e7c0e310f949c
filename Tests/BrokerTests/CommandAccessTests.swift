import Broker
import Model
import Testing

/// Sends every command as a user who has no permission for it.
@Suite("A command")
struct CommandAccessTests {
    /// The permission that a command needs.
    enum Need: Equatable {
        case right(AccessAction)
        /// The command is never refused, but shows only what the session can read.
        case filtered
        /// The command only affects the connection itself, or shows what every user may know.
        case nothing
    }

    /// If this switch does not compile because of a new command, add the permission that it needs, and add the command
    /// to ``samples``.
    static func need(of command: Command) -> (number: Int, need: Need) {
        switch command {
        case .subscribe(let subscribe):
            subscribe.responds || subscribe.group != nil ? (0, .right(.consume)) : (1, .right(.read))
        case .publish: (2, .right(.write))
        case .createTopic: (3, .right(.create))
        case .destroyTopic: (4, .right(.manage))
        case .changeTopic: (5, .right(.manage))
        case .describeTopic: (6, .right(.read))
        case .topicPermission: (7, .right(.read))
        case .history, .numberedHistory: (8, .right(.read))
        case .row: (9, .right(.read))
        case .query: (10, .right(.read))
        case .presence: (11, .right(.read))
        case .typing: (12, .right(.write))
        case .request: (13, .right(.write))
        // `instruct` needs more: the role `admin`.
        case .figures, .census, .instruct: (14, .right(.monitor))
        case .followFigures: (15, .right(.monitor))
        case .listTopics, .retained: (16, .filtered)
        case .unsubscribe: (17, .nothing)
        case .cancelQuery: (18, .nothing)
        case .authenticate, .assume: (19, .nothing)
        case .setPresence, .watchOccupancy: (20, .nothing)
        case .reply: (21, .nothing)
        // A consumer belongs to its user. Its subscriptions and its will are checked one by one.
        case .acknowledge, .consumer: (22, .nothing)
        case .cluster: (23, .nothing)
        case .ping: (24, .nothing)
        case .close: (25, .nothing)
        case .refuse: (26, .nothing)
        case .trace: (27, .right(.monitor))
        }
    }

    /// Commands of each kind, for the topic `secret` and the table `secrets`.
    static let samples: [Command] = {
        let (name, table) = (topic("secret"), topic("secrets"))
        return [
            .follow("secret"), .follow("secret", since: .start(.beginning)), .follow("secret", presence: .observer),
            .follow("secret", responds: true), .follow("secret", group: Command.GroupOptions(name: "g")),
            .follow("secret", group: Command.GroupOptions(name: "g", acknowledges: true)),
            .say("secret"), .createTopic(Command.CreateTopic(name: topic("secret/new"))), .destroyTopic(name),
            .changeTopic(name, retention: nil, permission: .standard), .describeTopic(name), .topicPermission(name),
            .history(Command.History(topic: name)), .row(table, key: "a"), .query(Query(sql: "SELECT * FROM secret")),
            .numberedHistory(NumberedHistory(name, from: .local(.newest))), .census,
            .instruct(UserInstruction(user: "alice", dialect: "Live", payload: [])),
            .presence(name), .typing(name, isTyping: true, state: []),
            .request(Command.Ask(topic: name, payload: [0x31])), .figures, .followFigures,
            .trace(Command.Trace(TraceSubject(topic: filter("secret")))),
            .listTopics(Command.ListTopics()), .unsubscribe([filter("secret")]), .cancelQuery([]),
            .authenticate(token: "t"), .setPresence(name, state: []),
            .reply(Command.RequestReply(replyTo: 1, payload: [0x31], isLast: true)), .acknowledge(1), .cluster, .ping,
            .close(code: 1000, reason: ""), .refuse(.rateLimited),
        ]
    }()

    /// Principals who cannot use the topics, each for a different reason.
    static let strangers: [(who: String, principal: Principal, mayCreate: Bool)] = {
        let own = [filter("own")]
        let claim = TopicNarrowing(read: own, write: own, manage: own, consume: own)
        return [
            ("the mask keeps out", Principal(user: "mallory", roles: ["user"]), true),
            ("has a role for another topic", Principal(user: "mallory", roles: ["own"]), false),
            ("owns it, with a token for another", Principal(user: "alice", roles: ["user"], narrowing: claim), false),
            ("is an admin with a token for another", Principal(user: "r", roles: ["admin"], narrowing: claim), false),
        ]
    }()

    private func bench() -> Bench {
        let everything: [AccessAction] = [.read, .write, .consume, .create, .manage]
        var roles = AccessPolicy.standard.roles
        roles["own"] = [Grant(everything, on: [filter("own")])]
        roles["reader"] = [Grant([.read], on: [.everything])]
        roles["worker"] = [Grant([.read, .consume], on: [.everything])]
        let bench = Bench(access: AccessPolicy(roles: roles))
        bench.run { $0.startQueueGroups(at: bench.now, into: &$1) }
        return bench
    }

    /// The reply to a principal: `refused CODE`, or the first word.
    private func answer(
        _ command: Command, to principal: Principal, _ mask: PermissionMask, exists: Bool = true
    ) -> String {
        let bench = bench()
        if exists {
            bench.create("secret", mask: mask)
            bench.create("secrets", mask: mask, kind: .table)
        }
        let client = bench.open(0, principal)
        let before = bench.ledger.sequence
        _ = bench.lines(client)
        bench.send(command, from: client)
        let line = bench.lines(client).first ?? ""
        guard line.hasPrefix("refused") else { return line }
        #expect(bench.reads.isEmpty && bench.queries.isEmpty && bench.describes.isEmpty && bench.peerMessages.isEmpty)
        #expect(bench.ledger.sequence == before, "a refused command wrote something")
        return String(line.prefix { $0 != ":" })
    }

    @Test("has a sample here, whatever its kind")
    func completeness() {
        #expect(Set(Self.samples.map { Self.need(of: $0).number }) == Set(0...27))
    }

    @Test("is refused without the right, whyever that is missing", arguments: 0..<4)
    func refusals(index: Int) {
        let (who, principal, mayCreate) = Self.strangers[index]
        for command in Self.samples {
            guard case .right(let action) = Self.need(of: command).need else { continue }
            if action == .create, mayCreate { continue }
            var expected = "refused PERMISSION_DENIED"
            if case .query = command { expected = "refused TABLE_NOT_FOUND" }
            #expect(answer(command, to: principal, .ownerOnly) == expected, "\(who): \(command)")
            // The reply is the same if the topic does not exist. So users cannot find out which topics exist.
            guard !mayCreate else { continue }
            #expect(answer(command, to: principal, .ownerOnly, exists: false) == expected, "\(who): \(command)")
        }
        #expect(answer(.listTopics(Command.ListTopics()), to: principal, .ownerOnly) == "topics ", "\(who)")
    }

    @Test("is not refused to the topic's owner, so that these refusals mean something")
    func owner() {
        let alice = Principal(user: "alice", roles: ["user"])
        for command in Self.samples {
            guard case .right(let action) = Self.need(of: command).need, action != .monitor else { continue }
            let answer = answer(command, to: alice, .ownerOnly)
            let isForbidden = ["refused PERMISSION_DENIED", "refused TABLE_NOT_FOUND"].contains(answer)
            #expect(!isForbidden, "\(command)")
        }
    }

    @Test("that takes from others, or changes something, is refused to somebody who may only read")
    func reader() {
        for command in Self.samples {
            guard case .right(let action) = Self.need(of: command).need else { continue }
            let isRefused = answer(command, to: Principal(user: "eve", roles: ["reader"]), .standard)
                .hasPrefix("refused PERMISSION_DENIED")
            #expect(isRefused == (action != .read), "\(command)")
            guard action == .consume else { continue }
            let worker = answer(command, to: Principal(user: "eve", roles: ["worker"]), .standard)
            #expect(!worker.hasPrefix("refused"), "\(command): \(worker)")
        }
    }

    @Test("to consume ends with the right to it, though the right to read stays")
    func revocation() {
        let bench = bench()
        bench.create("work")
        let client = bench.open(0, Principal(user: "bob", roles: ["user"]))
        for command in [
            Command.follow("work", group: Command.GroupOptions(name: "g")), .follow("work", responds: true),
        ] {
            _ = bench.ledger.changeTopic(topic("work"), retention: nil, permission: .standard)
            bench.deliver()
            bench.send(command, from: client)
            _ = bench.announced()
            bench.runUntilIdle()
            #expect(bench.lines(client).last == "subscribed work {}")
            let readable = PermissionMask(guest: [.read], owner: .all, group: [])
            _ = bench.ledger.changeTopic(topic("work"), retention: nil, permission: readable)
            bench.deliver()
            #expect(bench.lines(client) == ["ended work PERMISSION_DENIED"])
            #expect(bench.announced().map { $0.prefix(6) } == ["remove"])
        }
    }

    @Test("keeps the backlog of a wildcard when a responder loses only the right to consume", arguments: [true, false])
    func revocationWithWildcard(mayRead: Bool) {
        let bench = bench()
        bench.create("work")
        let client = bench.open(0, Principal(user: "bob", roles: ["user"]))
        for command in [Command.follow("#"), .follow("work", responds: true)] {
            bench.send(command, from: client)
            _ = bench.announced()
            bench.runUntilIdle()
        }
        bench.publish("work", "1")
        bench.deliver()
        _ = bench.lines(client)
        bench.congest(client)
        bench.publish("work", "2")
        let mask = PermissionMask(guest: mayRead ? [.read] : [], owner: .all, group: [])
        _ = bench.ledger.changeTopic(topic("work"), retention: nil, permission: mask)
        bench.deliver()
        bench.drain(client)
        bench.runUntilIdle()
        let rest: [String] = mayRead ? ["cursor work {A:1}", "event work A:2 2"] : []
        #expect(bench.lines(client) == ["ended work PERMISSION_DENIED"] + rest)
        #expect(bench.announced().map { $0.prefix(6) } == ["remove"])
    }

    @Test(
        "delivers the message at which a responder is found to have lost its right to its wildcard",
        arguments: [[], [Command.Condition.anyEvent(["new-message"])]])
    func revocationDuringDelivery(conditions: [Command.Condition]) {
        let bench = bench()
        // So many topics that the first step of the background check reaches at most one end of the list.
        let ends = ["a", "z"]
        for name in [ends[0]] + (0..<3_000).map({ "other/\($0)" }) + [ends[1]] { bench.create(name) }
        let client = bench.open(0, Principal(user: "bob", roles: ["user"]))
        for command in [.follow("#", conditions: conditions)] + ends.map({ Command.follow($0, responds: true) }) {
            bench.send(command, from: client)
            _ = bench.announced()
            bench.runUntilIdle()
        }
        let claim = TopicNarrowing(read: [filter("#")], write: [], manage: [], consume: [])
        bench.send(.assume(Principal(user: "bob", roles: ["user"], narrowing: claim)), from: client)
        #expect(bench.lines(client).count { $0.hasPrefix("ended") } < ends.count)
        for name in ends { bench.publish(name, "1") }
        bench.deliver()
        bench.runUntilIdle()
        #expect(bench.lines(client).filter { $0.hasPrefix("event") } == ["event a A:1 1", "event z A:1 1"])
    }
}
