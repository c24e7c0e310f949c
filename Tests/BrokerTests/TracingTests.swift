import Broker
import Model
import Testing

/// The information for an operator who wants to know why a user gets no messages.
@Suite("A trace")
struct TracingTests {
    private static let access = AccessPolicy(roles: [
        "user": [Grant([.read, .write, .create], on: [filter("room"), filter("rooms/#")])],
        "guest": [Grant([.read], on: [filter("lobby")])],
        "watcher": [Grant([.monitor], on: [.everything])],
        "reader": [Grant([.monitor, .read], on: [.everything])],
    ])

    private let bench = Bench(access: access)
    private let told = Told()

    /// The events that the operator has received, and whether the trace has ended.
    private final class Told {
        var events: [TraceEvent] = []
        var isOver = false
        var replies = 0
    }

    init() {
        bench.create("room")
        bench.onReply = { [told] _, _, reply in
            guard case .traced(let events, let isLast) = reply else { return }
            told.events += events
            told.isOver = isLast
            told.replies += 1
        }
    }

    private func user(_ name: String, _ role: String = "user") -> Principal { Principal(user: name, roles: [role]) }

    /// Starts a trace and reads all events immediately.
    @discardableResult
    private func trace(
        _ topic: String? = "room", user name: String? = nil, follows: Bool = true, role: String = "reader",
        at index: UInt32 = 1_000, members: [ClusterSummary.Member] = []
    ) -> ConnectionID {
        let watcher = bench.open(index, user("root", role))
        bench.congest(watcher)
        let subject = TraceSubject(topic: topic.map(filter), user: name)
        bench.send(.trace(Command.Trace(subject, follows: follows)), from: watcher)
        report(members)
        read(watcher)
        return watcher
    }

    private func report(_ members: [ClusterSummary.Member] = []) {
        let figures = NodeFigures(
            node: "a", cpu: 1, memory: 2, connections: 3, subscriptions: 4, messagesIn: 5, messagesOut: 6, topics: 7)
        let view = ClusterSummary(node: "a", cluster: "roost", digest: "0", members: members)
        while !bench.reports.isEmpty {
            let id = bench.reports.removeFirst()
            let report = StatusReport(figures: figures, cluster: view)
            bench.run { [bench] shard, effects in shard.reported(id, .success(report), at: bench.now, into: &effects) }
        }
    }

    /// Reads all waiting events, like a client that keeps up.
    private func read(_ watcher: ConnectionID) {
        var before = -1
        while before != told.replies {
            before = told.replies
            bench.drain(watcher)
            bench.congest(watcher)
        }
    }

    /// The events of the given kinds since the last call, as text.
    private func lines(_ kinds: TraceEvent.Kind...) -> [String] {
        defer { told.events = [] }
        return told.events.filter { kinds.contains($0.kind) }.map { event in
            let words = [event.kind.rawValue, event.client?.user, event.outcome?.rawValue].compactMap(\.self)
            return words.joined(separator: " ") + (event.reason.isEmpty ? "" : ": \(event.reason)")
        }
    }

    @Test("says for each subscriber whether it got a message, and why not")
    func deliveries() {
        let (ann, bob, eve) = (bench.open(0, user("ann")), bench.open(1, user("bob")), bench.open(2, user("eve")))
        bench.send(.follow("room"), from: ann)
        bench.send(.follow("room", conditions: [.event("sale"), .field("n", equals: [49])]), from: bob)
        bench.send(.follow("room"), from: eve)
        bench.congest(eve)
        bench.runUntilIdle()
        let watcher = trace()
        #expect(lines(.ready) == ["ready"])
        bench.send(.say("room", #"{"n":2}"#), from: ann)
        read(watcher)
        let published = told.events.first { $0.kind == .published }
        #expect(
            published?.client?.user == "ann" && published?.data == Array(#"{"n":2}"#.utf8) && published?.node == "a")
        #expect(
            lines(.published, .delivery) == [
                "published ann", "delivery ann sent",
                #"delivery bob filtered: it gets only messages with the event "sale" and a matching "n""#,
                "delivery eve queued: it reads too slowly, and will get this message from the log when it catches up",
            ])
        bench.drain(eve)
        bench.runUntilIdle()
        read(watcher)
        #expect(
            lines(.delivery) == [
                "delivery eve sent: from the log", "delivery ann received", "delivery eve received: from the log",
            ])
    }

    @Test("tells of refused publishes and of repeats")
    func refused() {
        let (ann, mallory) = (bench.open(0, user("ann")), bench.open(1, user("mallory", "guest")))
        let watcher = trace()
        _ = lines()
        bench.send(.say("room"), from: mallory)
        for _ in 0..<2 { bench.send(.say("room", messageID: "m"), from: ann) }
        read(watcher)
        #expect(
            lines(.published, .refused) == [
                #"refused mallory: no permission to write on topic "room""#, "published ann",
                "refused ann: it is a duplicate: a message with the same messageId was published before",
            ])
    }

    @Test("says how a user stands to a topic without a message, and ends")
    func explanations() {
        bench.create("rooms/2")
        func explain(_ name: String, _ topic: String = "room") -> [String] {
            bench.close(trace(topic, user: name, follows: false))
            #expect(told.isOver)
            return lines(.subscriber, .closed, .topic)
        }
        let ann = bench.open(0, user("ann"))
        #expect(explain("ann") == ["subscriber ann unsubscribed: it has not subscribed to the topic"])
        bench.send(.follow("rooms/2"), from: ann)
        #expect(
            explain("ann", "rooms/1") == [
                #"subscriber ann unsubscribed: the topic does not exist; it has subscribed to "rooms/2""#,
                #"topic: the topic does not exist: did you mean "rooms/2"?"#,
            ])
        bench.send(.follow("room"), from: ann)
        #expect(explain("ann") == ["subscriber ann sent"])
        bench.send(.follow("room", group: Command.GroupOptions(name: "g")), from: ann)
        bench.settleAll()
        #expect(explain("ann") == [#"subscriber ann group: each message goes to one member of its group "g""#])
        _ = bench.open(1, user("guest", "guest"))
        #expect(
            explain("guest") == [
                "subscriber guest forbidden: it has only the roles guest; to read the topic, it needs the role reader or user or admin"
            ])
        let end = SessionEnd(at: bench.now.wall, because: "the client closed it with 1001")
        bench.run { shard, effects in shard.closed(ann, because: end, into: &effects) }
        #expect(
            explain("ann") == [
                "closed ann: the client closed it with 1001",
                "subscriber ann absent: the user is not connected to any node that has answered",
            ])
    }

    @Test("names the mask where that keeps a subscriber out, and the wildcard that would have the topic")
    func mask() {
        bench.create("rooms/hidden", mask: .ownerOnly)
        let ann = bench.open(0, user("ann"))
        bench.send(.follow("rooms/+"), from: ann)
        bench.runUntilIdle()
        trace("rooms/hidden")
        let mask = PermissionMask.ownerOnly.rawValue
        #expect(
            lines(.subscriber) == [
                "subscriber ann forbidden: the topic's permission (\(mask), owner alice) does not let it read the topic"
            ])
    }

    @Test("tells of a subscriber whose connection ends")
    func ended() {
        let ann = bench.open(0, user("ann"))
        bench.send(.follow("room"), from: ann)
        let watcher = trace()
        _ = lines()
        let end = SessionEnd(at: bench.now.wall, because: "the connection broke off")
        bench.run { shard, effects in shard.closed(ann, because: end, into: &effects) }
        read(watcher)
        #expect(lines(.closed) == ["closed ann: the connection broke off"])
    }

    @Test("asks every node that can be reached, and names those that cannot, and what has not come to them")
    func nodes() {
        func member(_ number: UInt64, _ state: String, isConnected: Bool) -> ClusterSummary.Member {
            ClusterSummary.Member(
                id: NodeID(rawValue: number).description, name: "node-\(number)", state: state, incarnation: 0,
                listen: nil, lag: 7, isConnected: isConnected)
        }
        let members = [
            member(2, "alive", isConnected: true), member(3, "dead", isConnected: false),
            member(4, "alive", isConnected: false), member(5, "left", isConnected: false),
        ]
        let watcher = trace(members: members)
        #expect(
            lines(.node, .ready) == [
                "node: is dead: its subscribers get no messages from this node",
                "node: cannot be reached: its subscribers get no messages from this node",
            ])
        guard case .trace(let order)? = bench.peerMessages.first?.peerMessage, bench.peerMessages.count == 1 else {
            Issue.record("one node is asked, and not \(bench.peerMessages.count)")
            return
        }
        #expect(bench.peerMessages[0].node == NodeID(rawValue: 2) && order.isForNode && order.explains && order.follows)
        let answer = TraceReport(id: order.id, events: [], node: NodeID(rawValue: 2), loop: 0, loops: 1)
        bench.run { [bench] shard, effects in shard.route(.traced(answer), at: bench.now, into: &effects) }
        bench.send(.say("room"), from: bench.open(0, user("ann")))
        read(watcher)
        #expect(lines(.ready, .missing) == ["ready", "missing: is dead", "missing: cannot be reached"])
        bench.wait(.seconds(2))
        report(members)
        read(watcher)
        #expect(lines(.missing) == ["missing: has not received it yet, and is 7 records behind this node"])
    }

    private func member(_ number: UInt64, _ state: String) -> ClusterSummary.Member {
        ClusterSummary.Member(
            id: NodeID(rawValue: number).description, name: "node-\(number)", state: state, incarnation: 0, listen: nil,
            lag: 0, isConnected: state == "alive")
    }

    private func deliverMessage(_ peerMessage: PeerMessage) {
        bench.run { [bench] shard, effects in shard.route(peerMessage, at: bench.now, into: &effects) }
    }

    private func live(_ nodes: UInt64...) {
        let peers = LivingPeers(runs: nodes.map { TestLedger.origin($0) })
        bench.run { [bench] shard, effects in shard.peersChanged(peers, at: bench.now, into: &effects) }
    }

    @Test("shows that a client has read a message only when it has answered a ping")
    func receipts() {
        let (ann, eve) = (bench.open(0, user("ann")), bench.open(1, user("eve")))
        for client in [ann, eve] { bench.send(.follow("room"), from: client) }
        let watcher = trace()
        _ = lines()
        let heardAt = bench.now.wall
        bench.silent[eve] = OutputState(waitingBytes: 700, heardAt: heardAt, answersPings: true)
        bench.publish("room", "1")
        bench.deliver()
        bench.wait(.milliseconds(1))
        read(watcher)
        #expect(lines(.delivery) == ["delivery ann sent", "delivery eve sent", "delivery ann received"])
        bench.wait(.seconds(1))
        read(watcher)
        let late = told.events.first { $0.outcome == .unread }
        #expect(late?.since == heardAt && late?.waitingBytes == 700)
        #expect(lines(.delivery) == ["delivery eve unread: it is not reading: it has not answered a ping"])
        bench.thaw(eve)
        read(watcher)
        #expect(lines(.delivery) == ["delivery eve received"])
    }

    @Test("does not call a client a receiver that does not read")
    func frozen() {
        let eve = bench.open(0, user("eve"))
        bench.send(.follow("room"), from: eve)
        bench.silent[eve] = OutputState(waitingBytes: 0, heardAt: nil, answersPings: true)
        let watcher = trace(user: "eve", follows: false)
        #expect(lines(.subscriber, .ready).isEmpty)
        bench.wait(.seconds(1))
        read(watcher)
        #expect(
            lines(.subscriber, .ready) == [
                "subscriber eve unread: it is not reading: it has not answered a ping", "ready",
            ])
        #expect(told.isOver)
    }

    @Test("says of an event stream what its machine has received")
    func stream() {
        let eve = bench.open(0, user("eve"))
        bench.send(.follow("room"), from: eve)
        let watcher = trace()
        bench.silent[eve] = OutputState(waitingBytes: 0, heardAt: nil, answersPings: false)
        bench.publish("room", "1")
        bench.deliver()
        _ = lines()
        bench.wait(.seconds(1))
        read(watcher)
        #expect(
            lines(.delivery) == [
                "delivery eve sent: its machine has received it; this transport does not show whether it was read"
            ])
    }

    @Test("names the subscriptions of a client that has not subscribed to the topic")
    func otherSubscriptions() {
        let ann = bench.open(0, user("ann"))
        bench.send(.follow("rooms/+"), from: ann)
        bench.runUntilIdle()
        trace(user: "ann")
        #expect(
            lines(.subscriber) == [
                #"subscriber ann unsubscribed: it has not subscribed to the topic, only to "rooms/+", which does not match "room""#
            ])
        trace(nil, user: "ann", at: 1_001)
        #expect(lines(.subscriber) == [#"subscriber ann connected: it has subscribed to "rooms/+""#])
    }

    @Test("shows refused subscriptions, now and later")
    func refusedSubscriptions() {
        let guest = bench.open(0, user("guest", "guest"))
        let watcher = trace()
        _ = lines()
        bench.send(.follow("room"), from: guest)
        read(watcher)
        let words =
            #"subscription-refused guest: its subscription to "room" was refused: no permission to read on topic "room""#
        #expect(lines(.subscriptionRefused) == [words])
        trace(user: "guest", at: 1_001)
        #expect(lines(.subscriptionRefused) == [words])
        #expect(bench.shard.summary(of: guest, branches: [])?.refusals.map(\.filter) == [filter("room")])
        for _ in 0..<2_000 { bench.send(.follow("room"), from: guest) }
        #expect(bench.shard.summary(of: guest, branches: [])?.refusals.count == 3)
    }

    @Test("reports the subscribers of a node that dies, and when it died")
    func deadNode() {
        live(1, 2)
        let watcher = trace(members: [member(2, "alive")])
        guard case .trace(let order)? = bench.peerMessages.first?.peerMessage else {
            Issue.record("the other node is not asked")
            return
        }
        var event = TraceEvent(.subscriber, at: bench.now.wall, node: NodeID(rawValue: 2).description)
        let location = TraceEvent.Client.Location(
            loop: 0, connection: ConnectionID(index: 1, generation: 1), dialect: "Live")
        event.client = TraceEvent.Client(user: "bob", session: "s", location: location)
        event.outcome = .sent
        deliverMessage(
            .traced(TraceReport(id: order.id, events: [event], node: NodeID(rawValue: 2), loop: 0, loops: 1)))
        read(watcher)
        _ = lines()
        live(1)
        let death = bench.now.wall
        bench.wait(.seconds(2))
        report([member(2, "dead")])
        read(watcher)
        #expect(told.events.filter { $0.kind == .node || $0.kind == .subscriber }.allSatisfy { $0.time == death })
        #expect(
            lines(.node, .subscriber) == [
                "node: is dead: its subscribers get no messages from this node",
                "subscriber bob unreachable: its node is dead",
            ])
    }

    @Test("says whether a user was connected to a dead node, or that it does not know")
    func formerUsers() {
        live(1, 2, 3)
        deliverMessage(.users(UserList(origin: TestLedger.origin(2), loop: 0, names: ["bob"], count: 1)))
        live(1)
        let members = [member(2, "dead"), member(3, "dead")]
        let unknown = "it is unknown whether it was connected to node-3, which is dead"
        let start = "the user is not connected to any node that has answered; it was"
        trace(user: "bob", members: members)
        #expect(
            lines(.subscriber) == [
                "subscriber bob unreachable: \(start) connected to node-2, which is dead; \(unknown)"
            ])
        trace(user: "carl", at: 1_001, members: members)
        #expect(
            lines(.subscriber) == [
                "subscriber carl absent: \(start) not connected to node-2, which is dead; \(unknown)"
            ])
        trace(at: 1_002, members: members)
        #expect(lines(.node).contains("node: these users were connected to it: bob"))
    }

    @Test("tells other nodes who is connected, once for each change")
    func sharedUsers() {
        live(1, 2)
        _ = bench.open(0, user("ann"))
        func shared() -> [[String]] {
            bench.peerMessages = []
            bench.run { [bench] shard, effects in shard.shareUsers(at: bench.now, into: &effects) }
            return bench.peerMessages.map { if case .users(let list) = $0.peerMessage { list.names } else { [] } }
        }
        #expect(shared() == [["ann"]] && shared() == [])
        for index in 1...1_500 { _ = bench.open(UInt32(index), user("user\(index)")) }
        #expect(shared().map(\.count) == [UserList.limit])
    }

    @Test("goes on without a node that does not answer")
    func silence() {
        let peer = ClusterSummary.Member(
            id: NodeID(rawValue: 2).description, name: "b", state: "alive", incarnation: 0, listen: nil, lag: 0,
            isConnected: true)
        let watcher = trace(members: [peer])
        for _ in 0..<2 {
            bench.wait(.seconds(2))
            report([peer])
        }
        read(watcher)
        #expect(
            lines(.node, .ready) == [
                "node: has not answered: it is busy, or its version does not support traces", "ready",
            ])
    }

    @Test("shows messages only to those who may read them")
    func payloads() {
        let watcher = trace(role: "watcher")
        bench.send(.say("room", "7"), from: bench.open(0, user("ann")))
        read(watcher)
        #expect(told.events.contains { $0.kind == .published } && told.events.allSatisfy { $0.data.isEmpty })
    }

    @Test("does not show a deleted topic's message to the readers of a new topic with the same name")
    func reusedName() {
        bench.create("rooms/vault", mask: .ownerOnly)
        let (watcher, owner) = (trace("rooms/vault"), bench.open(0, user("alice")))
        bench.send(.follow("rooms/vault", conditions: [.event("sale")]), from: owner)
        var delayed: [PeerMessage] = []
        bench.losesPeerMessage = { message in
            delayed.append(message)
            return true
        }
        bench.send(.say("rooms/vault", "7"), from: owner)
        bench.losesPeerMessage = { _ in false }
        bench.ledger.replaceTopic(topic("rooms/vault"), owner: "root")
        bench.deliver()
        for message in delayed { deliverMessage(message) }
        bench.send(.say("rooms/vault", "8"), from: owner)
        read(watcher)
        let shown = told.events.filter { $0.kind == .published }.map { String(decoding: $0.data, as: UTF8.self) }
        #expect(shown == ["", "8"])
        #expect(lines(.delivery).first == "delivery alice filtered: it gets only messages that match its filters")
    }

    @Test("is refused to those who may not monitor, without a subject, and beyond the limit")
    func limits() {
        let ann = bench.open(0, user("ann"))
        bench.send(.trace(Command.Trace(TraceSubject(topic: filter("room")))), from: ann)
        #expect(bench.lines(ann).last == #"refused PERMISSION_DENIED: no permission to monitor on topic "$monitor""#)
        let root = bench.open(1, user("root", "watcher"))
        for command in [Command.Trace(TraceSubject()), Command.Trace(TraceSubject(topic: filter("#")), follows: false)]
        {
            bench.send(.trace(command), from: root)
            #expect(bench.lines(root).last?.hasPrefix("refused INVALID_MESSAGE") == true)
        }
        for _ in 0..<11 { bench.send(.trace(Command.Trace(TraceSubject(topic: filter("room")))), from: root) }
        #expect(
            bench.lines(root).last
                == "refused RATE_LIMIT_EXCEEDED: the limit of 10 running traces is reached: stop one first")
    }

    @Test("leaves out what is too much, and says how much")
    func flood() {
        let ann = bench.open(0, user("ann"))
        let watcher = trace()
        _ = lines()
        for _ in 0..<1_000 { bench.send(.say("room"), from: ann) }
        bench.wait(.seconds(2))
        bench.send(.say("room"), from: ann)
        read(watcher)
        let leftOut = told.events.filter { $0.kind == .leftOut }.reduce(0) { $0 + $1.count }
        #expect(leftOut > 1_000 && told.events.count < 1_000)
    }

    @Test("ends when whoever traces may no longer monitor")
    func revoked() {
        let watcher = trace()
        bench.run { $0.setAccess(AccessPolicy(roles: [:]), into: &$1) }
        #expect(
            bench.lines(watcher).last == #"refused PERMISSION_DENIED: no permission to monitor on topic "$monitor""#)
        _ = lines()
        bench.publish("room", "1")
        bench.deliver()
        #expect(told.events.isEmpty)
    }

    @Test("lists few of many subscribers, and finds a user among them")
    func crowd() {
        for number in 0..<100 {
            bench.send(.follow("room"), from: bench.open(UInt32(number), user("user\(number)")))
        }
        bench.close(trace())
        #expect(told.events.count { $0.kind == .subscriber } == 20)
        #expect(told.events.first { $0.kind == .more }?.count == 80)
        _ = lines()
        let watcher = trace(user: "user77")
        bench.publish("room", "1")
        bench.deliver()
        read(watcher)
        #expect(lines(.subscriber, .delivery) == ["subscriber user77 sent", "delivery user77 sent"])
    }

    @Test("of a user shows what it publishes to everybody, and what comes to it")
    func ofUser() {
        bench.create("rooms/1")
        let (ann, bob) = (bench.open(0, user("ann")), bench.open(1, user("bob")))
        bench.send(.follow("room"), from: bob)
        bench.send(.follow("rooms/1"), from: ann)
        let watcher = trace(nil, user: "ann")
        _ = lines()
        bench.send(.say("room"), from: ann)
        bench.send(.say("rooms/1"), from: bob)
        bench.send(.say("room"), from: bob)
        read(watcher)
        #expect(lines(.published, .delivery) == ["published ann", "delivery bob sent", "delivery ann sent"])
    }

    @Test("ends with its client, and with a node that says nothing more")
    func end() {
        bench.close(trace())
        _ = lines()
        bench.send(.say("room"), from: bench.open(0, user("ann")))
        #expect(told.events.isEmpty && bench.peerMessages.isEmpty)
        let id = TraceID(origin: TestLedger.origin(2), loop: 0, number: 1)
        let order = TraceOrder(
            id: id, subject: TraceSubject(topic: filter("room")), explains: false, follows: true, isForNode: true)
        bench.run { [bench] shard, effects in shard.route(.trace(order), at: bench.now, into: &effects) }
        bench.publish("room", "1")
        bench.deliver()
        #expect(bench.peerMessages.count == 1)
        bench.wait(.seconds(10))
        bench.publish("room", "2")
        bench.deliver()
        #expect(bench.peerMessages.count == 1)
    }

    @Test("reads what other nodes say as it was said, and no broken bytes")
    func codec() throws {
        var event = TraceEvent(
            .delivery, at: WallTime(milliseconds: 5), node: "n", topic: topic("room"),
            message: Stamp(time: HybridTime(rawValue: 9), origin: TestLedger.origin(3)))
        event.client = TraceEvent.Client(
            user: "ann", session: "s",
            location: TraceEvent.Client.Location(
                loop: 2, connection: ConnectionID(index: 3, generation: 4), dialect: "Live"))
        (event.outcome, event.reason, event.count, event.data) = (.filtered, "why", 7, [49])
        var late = event
        (late.outcome, late.since, late.waitingBytes) = (.unread, WallTime(milliseconds: 3), 9)
        let id = TraceID(origin: TestLedger.origin(2), loop: 1, number: 8)
        let report = TraceReport(
            id: id, events: [event, TraceEvent(.ready, at: WallTime(milliseconds: 1), node: "")], leftOut: 3,
            node: NodeID(rawValue: 4), loop: 5, loops: 6)
        let order = TraceOrder(
            id: id, subject: TraceSubject(topic: filter("a/+"), user: "ann"), explains: true, follows: false,
            isForNode: true)
        guard case .traced(let readReport) = try PeerMessage(PeerMessage.traced(report).encoded),
            case .trace(let readOrder) = try PeerMessage(PeerMessage.trace(order).encoded)
        else {
            Issue.record("another peer message was read")
            return
        }
        #expect(readReport == report && readOrder == order)
        var other = report
        other.events.append(late)
        guard case .traced(let readOther) = try PeerMessage(PeerMessage.traced(other).encoded) else {
            Issue.record("another peer message was read")
            return
        }
        #expect(readOther == other)
        let list = UserList(origin: TestLedger.origin(2), loop: 1, names: ["ann", "bob"], count: 5)
        guard case .users(let readList) = try PeerMessage(PeerMessage.users(list).encoded) else {
            Issue.record("another peer message was read")
            return
        }
        #expect(readList == list)
        let bytes = PeerMessage.traced(report).encoded
        for count in 0..<bytes.count {
            #expect(throws: FormatError.self) { try PeerMessage(Array(bytes.prefix(count))) }
        }
    }
}
