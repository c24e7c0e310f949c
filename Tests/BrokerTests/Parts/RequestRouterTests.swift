import Broker
import Model
import Testing

@Suite("The requests of a loop")
struct RequestRouterTests {
    private let service = topic("service")

    /// Creates the sessions `s1`, `s2` and so on, each on its own connection.
    private func sessions(_ count: UInt32) -> (Sessions, [SessionIndex]) {
        var sessions = Sessions()
        let indexes = (1...count).map { index in
            let principal = Principal(user: "alice", roles: [])
            return sessions.insert(Session(connection: .number(index), name: "s\(index)", principal: principal))
        }
        return (sessions, indexes)
    }

    /// An event that says that a session on another node became a responder for the topic, or stopped being one.
    private func responder(_ session: String, _ what: PresenceEvent.What = .joined) -> PresenceEvent {
        let node = NodeID(rawValue: 2)
        let address = ConnectionAddress(node: node, loop: 0, connection: .number(9), session: session)
        let entry = PresenceEntry(user: "", since: WallTime(milliseconds: 1), state: address.announcement)
        let key = PresenceKey(.responder, in: service, connection: session)
        return PresenceEvent(what, key, entry, node: "b", id: node, count: 1)
    }

    private func permissions(_ generation: UInt32) -> TopicPermissions {
        TopicPermissions(generation: generation, creation: .snapshotDeletion, mask: .standard)
    }

    private func ask() -> Command.Ask { Command.Ask(topic: service, payload: Array("1".utf8)) }

    private func requests(in turn: Turn) -> [RoutedRequest] {
        turn.effects.compactMap { effect in
            guard case .peerMessage(.request(let request), _, _, _) = effect else { return nil }
            return request
        }
    }

    @Test("fail without a responder, unless its announcement is already in the loop's queue", arguments: [false, true])
    func nobody(isQueued: Bool) {
        var router = RequestRouter(settings: ShardSettings(), location: ShardLocation())
        var (sessions, slots) = sessions(1)
        var turn = Turn()
        router.ask(ask(), permissions: permissions(1), .named("1"), slots[0], avoiding: Peers(), &sessions, &turn)
        if isQueued { router.responderChanged(responder("x"), &sessions, &turn) }
        for case .peerMessage(.unanswered(let id, let reason, let session), _, _, _) in turn.effects {
            router.unanswered(id, reason, from: session, avoiding: Peers(), &sessions, &turn)
        }
        #expect(turn.words.last?.hasPrefix(isQueued ? "request for x" : "1 refused NO_RESPONDER") == true)
    }

    @Test("go to the responder that has fewest, and end with its last reply")
    func replies() {
        var router = RequestRouter(settings: ShardSettings(), location: ShardLocation())
        var (sessions, slots) = sessions(1)
        var turn = Turn()
        for session in ["x", "y"] { router.responderChanged(responder(session), &sessions, &turn) }
        for _ in 0..<2 {
            router.ask(ask(), permissions: permissions(1), .named("1"), slots[0], avoiding: Peers(), &sessions, &turn)
        }
        #expect(turn.words == ["request for x to node 2", "request for y to node 2"])
        let id = requests(in: turn)[0].id
        router.replied(id, Array("5".utf8), isLast: true, from: "y", &sessions, &turn)
        #expect(turn.words.count == 2, "another responder has this request")
        router.replied(id, Array("5".utf8), isLast: true, from: "x", &sessions, &turn)
        #expect(turn.words.dropFirst(2) == ["1 reply service 5 of x", "1 finished service 1"])
        router.replied(id, Array("5".utf8), isLast: true, from: "x", &sessions, &turn)
        #expect(turn.words.count == 4, "it has ended")
    }

    @Test("go to another responder when one is busy, and fail when one leaves with them")
    func retries() {
        var router = RequestRouter(settings: ShardSettings(), location: ShardLocation())
        var (sessions, slots) = sessions(1)
        var turn = Turn()
        for session in ["x", "y"] { router.responderChanged(responder(session), &sessions, &turn) }
        router.ask(ask(), permissions: permissions(1), .named("1"), slots[0], avoiding: Peers(), &sessions, &turn)
        let id = requests(in: turn)[0].id
        router.unanswered(id, .busy, from: "x", avoiding: Peers(), &sessions, &turn)
        #expect(turn.words == ["request for x to node 2", "request for y to node 2"])
        router.responderChanged(responder("y", .left), &sessions, &turn)
        #expect(turn.words.count == 3 && turn.words[2].hasPrefix("1 refused NO_RESPONDER"))
    }

    @Test("go only to a responder of the same generation of the topic", arguments: [1, 2, 3] as [UInt32])
    func generations(asked: UInt32) {
        var router = RequestRouter(settings: ShardSettings(), location: ShardLocation())
        var (sessions, slots) = sessions(1)
        var turn = Turn()
        router.activateResponder(service, generation: 2, Participant(2), &turn)
        for case .announce(let changes) in turn.effects {
            for case .set(let key, let entry) in changes {
                let event = PresenceEvent(.joined, key, entry, node: "b", id: NodeID(rawValue: 2), count: 1)
                router.responderChanged(event, &sessions, &turn)
            }
        }
        router.ask(ask(), permissions: permissions(asked), .named("1"), slots[0], avoiding: Peers(), &sessions, &turn)
        #expect(turn.words.last?.hasPrefix(asked == 2 ? "request for s2" : "1 refused NO_RESPONDER") == true)
    }

    @Test("are withdrawn when the requester closes")
    func withdrawal() {
        var router = RequestRouter(settings: ShardSettings(), location: ShardLocation())
        var (sessions, slots) = sessions(1)
        var turn = Turn()
        router.responderChanged(responder("x"), &sessions, &turn)
        router.ask(ask(), permissions: permissions(1), .named("1"), slots[0], avoiding: Peers(), &sessions, &turn)
        router.closed(slots[0], &sessions, &turn)
        #expect(turn.words.last == "withdrawn from x to node 2" && turn.nextDeadline > .zero)
    }

    @Test("are queued for the requester's user in both directions, so that their messages stay in order")
    func traffic() {
        var router = RequestRouter(settings: ShardSettings(), location: ShardLocation())
        var (sessions, slots) = sessions(2)
        var turn = Turn()
        router.responderChanged(responder("x"), &sessions, &turn)
        router.ask(ask(), permissions: permissions(1), .named("1"), slots[1], avoiding: Peers(), &sessions, &turn)
        router.closed(slots[1], &sessions, &turn)
        router.activateResponder(service, generation: 1, Participant(1), &turn)
        let request = RoutedRequest(
            id: RequestID(origin: TestLedger.origin(2), loop: 0, number: 7), connection: .number(1), session: "s1",
            topic: service, user: "bob", timeout: .seconds(1), payload: Array("1".utf8))
        router.deliverToResponder(request, under: permissions(1), &sessions, &turn)
        for case .notify(_, .request(let notice)) in turn.effects {
            let part = Command.RequestReply(replyTo: notice.replyTo, payload: Array("1".utf8), isLast: false)
            router.reply(part, .named("2"), Participant(1), &turn)
        }
        router.unregisterResponder(service, Participant(1), &turn)
        var traffic: [ClientTraffic?] = []
        for case .peerMessage(_, _, _, let each) in turn.effects { traffic.append(each) }
        let users: [NameHash?] = ["alice", "alice", "bob", "bob"].map { NameHash(of: $0) }
        #expect(traffic.map { $0?.user } == users)
        let (now, second) = (turn.now.monotonic, Duration.seconds(1))
        let deadlines: [MonotonicTime?] = [now + ask().timeout, .distantFuture, now + second, now + second]
        #expect(traffic.map { $0?.deadline } == deadlines)
    }

    @Test("are not shown to a responder whose subscription is not live")
    func registrations() {
        var router = RequestRouter(settings: ShardSettings(), location: ShardLocation())
        var (sessions, _) = sessions(1)
        var turn = Turn()
        let id = RequestID(origin: TestLedger.origin(2), loop: 0, number: 7)
        let request = RoutedRequest(
            id: id, connection: .number(1), session: "s1", topic: service, user: "bob", timeout: .seconds(1),
            payload: Array("1".utf8))
        router.registerResponder(service, generation: 1, Participant(1), &turn)
        router.deliverToResponder(request, under: permissions(1), &sessions, &turn)
        #expect(turn.words == ["set responder service s1", "another peer message to node 2"])
        router.activateResponder(service, generation: 1, Participant(1), &turn)
        router.deliverToResponder(request, under: permissions(1), &sessions, &turn)
        #expect(turn.words.dropFirst(2) == ["1 request service 1 by bob"] && router.announcedCount == 1)
    }
}
