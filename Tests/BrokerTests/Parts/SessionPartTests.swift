import Broker
import Model
import Testing

@Suite("The sessions of a loop")
struct SessionsTests {
    private func session(_ index: UInt32, generation: UInt32 = 1, _ user: String = "alice") -> Session {
        let connection = ConnectionID(index: index, generation: generation)
        return Session(connection: connection, name: "s\(index)", principal: Principal(user: user, roles: []))
    }

    @Test("are found by their connection, and not by an earlier one with its index")
    func connections() {
        var sessions = Sessions()
        let first = sessions.insert(session(3))
        #expect(sessions.index(of: .number(3)) == first && sessions.count == 1)
        var turn = Turn()
        sessions.remove(first, &turn)
        #expect(sessions.index(of: .number(3)) == nil && sessions.count == 0)
        sessions.insert(session(3, generation: 2))
        #expect(sessions.index(of: .number(3)) == nil && sessions.index(of: .number(9)) == nil)
        #expect(sessions.index(of: ConnectionID(index: 3, generation: 2)) == first)
    }

    @Test("keep their state while the table grows by several pages")
    func growth() {
        var sessions = Sessions()
        let indexes = (0..<1_500).map { sessions.insert(session($0)) }
        #expect(sessions.indexes == indexes && sessions.count == 1_500)
        #expect(sessions.index(of: .number(1_499)) == indexes.last && sessions.index(of: .number(1_500)) == nil)
    }

    @Test("are found by their users, also after these have changed")
    func users() {
        var sessions = Sessions()
        let indexes = (0..<4).map { sessions.insert(session($0)) }
        #expect(sessions.sessions(of: "alice", upTo: 10) == indexes)
        #expect(sessions.sessions(of: "alice", upTo: 2).count == 2)
        sessions.setPrincipal(Principal(user: "bob", roles: []), of: indexes[0])
        var turn = Turn()
        sessions.remove(indexes[1], &turn)
        #expect(sessions.sessions(of: "alice", upTo: 10) == Array(indexes[2...]))
        #expect(sessions.count(of: "bob") == 1 && sessions.count(of: "carol") == 0)
    }

    @Test("have a rate limit that ends with the session, together with its timers")
    func rateLimit() {
        var (sessions, turn) = (Sessions(), Turn())
        let index = sessions.insert(session(1), rate: 1, at: .zero)
        let pauses = (0..<2).map { _ in sessions.chargeRequest(of: .number(1), &turn) }
        #expect(pauses == [false, true] && turn.nextDeadline != .distantFuture)
        sessions.remove(index, &turn)
        #expect(!sessions.limitExcess(.number(1), &turn) && turn.nextDeadline == .distantFuture)
    }
}

@Suite("The topics of a loop")
struct TopicsTests {
    private func definition(_ name: String) -> TopicDefinition {
        TopicDefinition(
            name: topic(name), generation: 1, kind: .stream, durability: .disk, owner: "alice", groups: [],
            created: HybridTime(milliseconds: 1), creator: TestLedger.origin(1), settings: TopicSettings())
    }

    @Test("use their places and lists again")
    func reuse() {
        var topics = Topics()
        let first = topics.insert(definition("a"), heads: Cursor())
        let second = topics.insert(definition("b"), heads: Cursor())
        let list = topics.addToList(of: first)
        #expect(topics.addToList(of: first) == list && topics.addToList(of: second) != list)
        #expect(!topics.removeFromList(of: first).isDropped)
        #expect(topics.removeFromList(of: first).isDropped)
        topics.remove(first)
        #expect(topics.index(of: topic("a")) == nil && topics.index(of: topic("b")) == second)
        #expect(topics.insert(definition("c"), heads: Cursor()) == first && topics.addToList(of: first) == list)
    }
}

@Suite("The pace of connections")
struct PacingTests {
    @Test("holds one that sends too many requests, and closes it when it goes on")
    func excess() {
        var settings = ShardSettings()
        (settings.requestsPerSecond, settings.requestBurst) = (10, 1)
        var pacing = Pacing(settings: settings)
        pacing.opened(.number(1), rate: nil, at: .zero)
        var turn = Turn()
        #expect(!pacing.charge(.number(1), &turn) && pacing.charge(.number(1), &turn))
        #expect(!pacing.charge(.number(2), &turn), "it is not paced")
        #expect(turn.words.first == "hold 1" && turn.words.count == 2)
        #expect(pacing.limitExcess(.number(1), &turn) && turn.words.last == "close 1 1008")
        var later = Turn(after: .seconds(1))
        pacing.holdEnds(.number(1), &later)
        #expect(later.words == ["release 1"])
        var calm = Turn(after: .seconds(2))
        #expect(!pacing.limitExcess(.number(1), &calm) && calm.words == [])
    }
}

@Suite("Followers of the node's figures")
struct FigureFollowersTests {
    @Test("cause one question a second, however many they are, and none when they have left")
    func questions() {
        var figures = FigureFollowers()
        var turn = Turn()
        for index: UInt32 in [1, 2] { figures.append(.number(index), &turn) }
        #expect(turn.nextDeadline == .zero)
        figures.ask(&turn)
        #expect(turn.words == ["report"])
        #expect(figures.reported(&turn) == [.number(1), .number(2)] && turn.nextDeadline == .after(.seconds(1)))
        for index: UInt32 in [1, 2] { figures.remove(.number(index)) }
        figures.ask(&turn)
        #expect(turn.words == ["report"])
    }
}
