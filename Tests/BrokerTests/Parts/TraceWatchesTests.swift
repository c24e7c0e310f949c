import Broker
import Model
import Testing

private let location = ShardLocation(origin: TestLedger.origin(1), loop: 1, loops: 3)
private var alice: Session {
    Session(connection: .number(1), name: "s1", principal: Principal(user: "alice", roles: []))
}

extension Turn {
    fileprivate var reports: [TraceReport] {
        peerMessages.compactMap { if case .traced(let report) = $0.message { report } else { nil } }
    }

    fileprivate var pings: [UInt64] {
        effects.compactMap { if case .ping(_, let number) = $0 { number } else { nil } }
    }
}

@Suite("The traces that a loop reports for")
struct TraceWatchesTests {
    private var watches = TraceWatches(location: location)

    /// A loop to which only Alice is connected.
    private var view: LoopView {
        var sessions = Sessions()
        sessions.insert(alice)
        return LoopView(
            location: location, access: AccessPolicy(roles: [:]), peers: Peers(), sessions: sessions, topics: Topics(),
            subscriptions: Subscriptions(interestLimit: .seconds(1), loops: location.loops),
            memberships: GroupMemberships(settings: ShardSettings(), location: location), consumers: Consumers(),
            readPermit: { _, message, _ in ReadPermit(ifPublic: message) })
    }

    /// Applies an order of an operator on node 2.
    @discardableResult
    private mutating func order(
        _ subject: TraceSubject, number: UInt64 = 1, explains: Bool = false, follows: Bool = true,
        isForNode: Bool = false, after time: Duration = .zero
    ) -> Turn {
        let order = TraceOrder(
            id: TraceID(origin: TestLedger.origin(2), loop: 0, number: number), subject: subject, explains: explains,
            follows: follows, isForNode: isForNode)
        var turn = Turn(after: time)
        watches.watch(order, view, &turn)
        return turn
    }

    @Test("end ten seconds after their last order")
    mutating func expiry() {
        let subject = TraceSubject(topic: filter("a/+"))
        order(subject)
        let renewal = order(subject, after: .seconds(4))
        #expect(renewal.nextDeadline == .after(.seconds(14)))
        var (early, due) = (Turn(after: .seconds(13)), Turn(after: .seconds(14)))
        watches.endExpiredOrders(&early)
        #expect(watches.includes(topic("a/b")) && !watches.includes(topic("b")))
        watches.endExpiredOrders(&due)
        #expect(watches.isEmpty)
    }

    @Test("are limited in number, and one that ends makes room")
    mutating func limit() {
        for number: UInt64 in 1...65 { order(TraceSubject(topic: filter("t\(number)")), number: number) }
        #expect(watches.includes(topic("t64")) && !watches.includes(topic("t65")))
        order(TraceSubject(topic: filter("t1")), number: 1, follows: false)
        order(TraceSubject(topic: filter("t65")), number: 65)
        #expect(!watches.includes(topic("t1")) && watches.includes(topic("t65")))
    }

    @Test("are passed on to the node's other loops, which do not pass them on again")
    mutating func forwarding() {
        let sent = order(TraceSubject(user: "alice"), isForNode: true).peerMessages
        #expect(sent.map(\.loop) == [0, 2] && sent.map(\.node) == [1, 1])
        let flags = sent.map { if case .trace(let order) = $0.message { order.isForNode } else { true } }
        #expect(flags == [false, false])
    }

    @Test("get only the events of their subject, up to a rate, and learn how many were left out")
    mutating func rate() {
        order(TraceSubject(user: "alice"))
        order(TraceSubject(user: "bob"), number: 2)
        var turn = Turn()
        for _ in 1...205 { watches.noteRefusal(of: filter("a"), .rateLimited, alice, &turn) }
        #expect(turn.reports.count == 200 && turn.reports.allSatisfy { $0.id.number == 1 })
        let renewal = order(TraceSubject(user: "alice"))
        #expect(renewal.reports.map(\.leftOut) == [5])
    }

    @Test("learn that a user is connected only when the client has answered the right ping")
    mutating func reading() throws {
        var turn = order(TraceSubject(user: "alice"), explains: true)
        let ping = try #require(turn.pings.first)
        watches.pingAnswered(.number(1), ping + 1, &turn)
        #expect(turn.reports.isEmpty)
        watches.pingAnswered(.number(1), ping, &turn)
        #expect(turn.reports.flatMap(\.events).map(\.outcome) == [.connected] && turn.reports.map(\.loops) == [3])
    }

    @Test("learn once that a client does not read")
    mutating func notReading() {
        order(TraceSubject(user: "alice"), explains: true)
        var turn = Turn(after: .seconds(1))
        watches.receiptsAreDue(&turn)
        let measured = turn.effects.compactMap { if case .measureOutput(let client) = $0 { client } else { nil } }
        #expect(measured == [ConnectionID.number(1)])
        let state = OutputState(waitingBytes: 10, heardAt: nil, answersPings: true)
        for _ in 1...2 { watches.outputMeasured(.number(1), state, &turn) }
        #expect(turn.reports.flatMap(\.events).map(\.outcome) == [.unread] && turn.reports.map(\.loops) == [3])
    }

    @Test("do not wait for a client that has disconnected")
    mutating func disconnected() {
        var turn = order(TraceSubject(user: "alice"), explains: true)
        watches.closed(.number(1), &turn)
        #expect(turn.reports.flatMap(\.events).isEmpty && turn.reports.map(\.loops) == [3])
    }
}
