import Broker
import Model
import Testing

@Suite("A request between nodes that disagree about the permissions")
struct RequestPermissionTests {
    private static let alice = Principal(user: "alice", roles: ["user"])
    private static let bob = Principal(user: "bob", roles: ["user"])

    /// The requester's node.
    private let near = Bench()
    /// The responder's node.
    private let far = Bench()

    /// Creates alice's public topic on both nodes, with a responder on one and a requester on the other.
    private func connect(
        requester: Principal, responder: Principal, generation: UInt32? = 1
    ) -> (requester: ConnectionID, responder: ConnectionID) {
        for bench in [near, far] { bench.create("work") }
        let clients = (requester: near.open(1, requester), responder: far.open(0, responder))
        far.send(.follow("work", responds: true), from: clients.responder)
        far.runUntilIdle()
        let address = ConnectionAddress(
            node: NodeID(rawValue: 2), loop: 0, connection: clients.responder, session: "s0")
        let entry = PresenceEntry(
            user: responder.user, since: near.now.wall, state: address.announcement, generation: generation)
        near.tellPresence([.set(PresenceKey(.responder, in: topic("work"), connection: "s0"), entry)])
        _ = (near.lines(clients.requester), far.lines(clients.responder))
        return clients
    }

    private func change(on bench: Bench) {
        _ = bench.ledger.changeTopic(topic("work"), retention: nil, permission: .ownerOnly)
        bench.deliver()
    }

    private func ask(from client: ConnectionID) {
        near.send(.request(Command.Ask(topic: topic("work"), payload: [49], timeout: .seconds(30))), from: client)
    }

    /// Carries the requests to the responder's node, and its answers back.
    private func exchange() throws {
        // Both benches have the same node id, so the answers must be caught on their way.
        var answers: [PeerMessage] = []
        far.losesPeerMessage = { answer in
            answers.append(answer)
            return true
        }
        let requests = try near.peerMessages.map { try PeerMessage($0.peerMessage.encoded) }
        near.peerMessages = []
        for request in requests { far.run { $0.route(request, at: far.now, into: &$1) } }
        for answer in try answers.map({ try PeerMessage($0.encoded) }) {
            near.run { $0.route(answer, at: near.now, into: &$1) }
        }
    }

    @Test("is not shown to a former reader whose node has missed the change")
    func responderIsBehind() throws {
        let (requester, responder) = connect(requester: Self.alice, responder: Self.bob)
        change(on: near)
        ask(from: requester)
        var attempts = 0
        for _ in 0..<310 {
            attempts += near.peerMessages.count
            try exchange()
            near.wait(.milliseconds(100))
        }
        #expect(far.lines(responder) == [])
        #expect(near.lines(requester).map { $0.hasPrefix("refused REQUEST_TIMEOUT") } == [true])
        #expect((10...40).contains(attempts), "the pauses grow to a second")
    }

    @Test("gets no answer for a former writer whose node has missed the change")
    func requesterIsBehind() throws {
        let (requester, responder) = connect(requester: Self.bob, responder: Self.alice)
        change(on: far)
        ask(from: requester)
        try exchange()
        change(on: near)
        near.wait(.seconds(1))
        try exchange()
        #expect(far.lines(responder) == [])
        #expect(near.lines(requester).map { $0.hasPrefix("refused PERMISSION_DENIED") } == [true])
    }

    @Test("is delivered once, when both nodes have the change", arguments: [false, true])
    func catchingUp(isRequesterFirst: Bool) throws {
        let (requester, responder) = connect(requester: Self.alice, responder: Self.alice)
        change(on: isRequesterFirst ? near : far)
        ask(from: requester)
        try exchange()
        #expect(far.lines(responder) == [])
        change(on: isRequesterFirst ? far : near)
        for _ in 0..<3 {
            near.wait(.seconds(1))
            try exchange()
        }
        #expect(far.lines(responder) == ["request work 1 by alice"] && near.lines(requester) == [])
    }

    @Test("is not repeated to the next topic with the same name")
    func nextGeneration() throws {
        let (requester, _) = connect(requester: Self.alice, responder: Self.alice)
        change(on: far)
        ask(from: requester)
        try exchange()
        _ = near.ledger.destroyTopic(topic("work"))
        near.create("work")
        near.wait(.seconds(1))
        #expect(near.peerMessages.isEmpty)
        #expect(near.lines(requester).map { $0.hasPrefix("refused TOPIC_NOT_FOUND") } == [true])
    }

    @Test("goes to an older node in a form that the node can read")
    func olderNode() {
        let (requester, _) = connect(requester: Self.alice, responder: Self.alice, generation: nil)
        ask(from: requester)
        #expect(near.peerMessages.map(\.peerMessage.needs) == [WireVersions.peerMessages])
    }
}
