import Broker
import Model
import Testing

/// Other threads carry out reads, so a result can be newer than the permission that the request was checked against.
@Suite("A read whose session loses its permission before the result arrives")
struct LateResultTests {
    let bench = Bench()

    enum Read: CaseIterable {
        case history, numberedHistory, row, description

        var command: Command {
            switch self {
            case .history: .history(Command.History(topic: topic("diary")))
            case .numberedHistory: .numberedHistory(NumberedHistory(topic("diary"), from: .local(.newest)))
            case .row: .row(topic("diary"), key: "a")
            case .description: .describeTopic(topic("diary"))
            }
        }
    }

    /// Opens a connection for a user who does not own the topic, and starts the read.
    private func start(_ read: Read) -> ConnectionID {
        bench.create("diary", kind: read == .row ? .table : .stream)
        let guest = bench.open(1, Principal(user: "bob", roles: ["user"]))
        bench.send(read.command, from: guest)
        #expect(bench.lines(guest) == ["opened bob"])
        return guest
    }

    private func finishRead() {
        guard let (id, definition) = bench.describes.popLast() else { return bench.answerRead() }
        let description = TopicDescription(
            definition: definition, statistics: TopicStatistics(messages: 1, bytes: 8), subscribers: 0, heads: Cursor())
        bench.run { $0.described(id, .success(description), into: &$1) }
    }

    @Test("is refused, even if the change still waits in the loop's mailbox", arguments: Read.allCases, [true, false])
    func revoked(read: Read, isDelivered: Bool) {
        let guest = start(read)
        _ = bench.ledger.changeTopic(topic("diary"), retention: nil, permission: .ownerOnly)
        if isDelivered { bench.deliver() }
        finishRead()
        #expect(bench.lines(guest).map { $0.prefix(25) } == ["refused PERMISSION_DENIED"])
    }

    @Test("is refused after a change of the token", arguments: Read.allCases)
    func newToken(read: Read) {
        let guest = start(read)
        bench.send(.assume(Principal(user: "bob", roles: ["nobody"])), from: guest)
        finishRead()
        #expect(bench.lines(guest).last?.hasPrefix("refused PERMISSION_DENIED") == true)
    }

    @Test("is refused if a new topic has taken the name", arguments: Read.allCases)
    func replaced(read: Read) {
        let guest = start(read)
        bench.send(.destroyTopic(topic("diary")), from: bench.open(0))
        bench.create("diary")
        finishRead()
        #expect(bench.lines(guest).map { $0.prefix(23) } == ["refused TOPIC_NOT_FOUND"])
    }
}

@Suite("A loop that has not yet delivered the record that makes a topic private")
struct StaleLoopTests {
    let bench = Bench()
    let guest: ConnectionID

    init() {
        bench.create("diary")
        guest = bench.open(1, Principal(user: "bob", roles: ["user"]))
        bench.send(.follow("diary", presence: .observer, responds: true), from: guest)
        _ = bench.announced()
        bench.runUntilIdle()
    }

    private func makePrivate() {
        _ = bench.lines(guest)
        _ = bench.ledger.changeTopic(topic("diary"), retention: nil, permission: .ownerOnly)
    }

    @Test("refuses a stranger's publish")
    func publish() {
        makePrivate()
        bench.send(.say("diary"), from: guest)
        #expect(bench.lines(guest).last?.hasPrefix("refused PERMISSION_DENIED") == true)
    }

    @Test("does not tell a stranger who joins the topic")
    func presence() {
        let owner = bench.open(0)
        bench.send(.follow("diary", presence: .member), from: owner)
        bench.runUntilIdle()
        makePrivate()
        _ = bench.announced()
        #expect(bench.lines(guest).count == 1 && bench.lists.values.allSatisfy { !$0.contains(guest) })
    }

    @Test("does not give a request to a stranger who was a responder")
    func request() throws {
        var held: PeerMessage?
        bench.losesPeerMessage = { message in
            held = held ?? message
            return true
        }
        bench.send(.request(Command.Ask(topic: topic("diary"), payload: Array("1".utf8))), from: bench.open(0))
        makePrivate()
        var requestCount = 0
        bench.onNotice = { _, notice in
            if case .request = notice { requestCount += 1 }
        }
        let request = try #require(held)
        bench.run { $0.route(request, at: bench.now, into: &$1) }
        #expect(requestCount == 0)
    }
}
