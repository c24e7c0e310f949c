import Broker
import Model
import Testing

@Suite("Two nodes whose clients change the same topic")
struct TopicConfirmationTests {
    private let left = Bench()
    private let right = Bench(ledger: TestLedger(home: TestLedger.origin(2)))
    /// Alice is connected to the left node, and Mallory to the right one.
    private let alice: ConnectionID
    private let mallory: ConnectionID
    private let vault = topic("vault")
    /// Everybody can manage the topic.
    private let sharedMask = PermissionMask(guest: .all, owner: .all, group: [])
    private let conflict = "refused INTERNAL_ERROR: " + Refusal.changedConcurrently(topic("vault")).sentence

    init() {
        alice = left.open(0)
        mallory = right.open(0, Principal(user: "mallory", roles: ["user"]))
        left.run { $0.peersChanged(LivingPeers(runs: [right.ledger.home]), at: left.now, into: &$1) }
        right.run { $0.peersChanged(LivingPeers(runs: [left.ledger.home]), at: right.now, into: &$1) }
    }

    private func create(_ permission: PermissionMask) -> Command {
        .createTopic(Command.CreateTopic(name: vault, permission: permission))
    }

    private func change(to permission: PermissionMask) -> Command {
        .changeTopic(vault, retention: nil, permission: permission)
    }

    /// Lets time pass while the nodes exchange peer messages, and the records of the nodes in `senders`.
    private func exchange(for milliseconds: Int = 300, recordsOf senders: [Bench]? = nil) throws {
        for _ in 0..<milliseconds / 10 {
            for (sender, receiver) in [(left, right), (right, left)] {
                sender.durable()
                sender.wait(.milliseconds(10))
                if senders?.contains(where: { $0 === sender }) ?? true {
                    receiver.ledger.replicate(from: sender.ledger)
                }
                let messages = try sender.peerMessages.map { try PeerMessage($0.peerMessage.encoded) }
                sender.peerMessages = []
                for message in messages { receiver.run { $0.route(message, at: receiver.now, into: &$1) } }
            }
        }
    }

    /// Lets a change that adds readers run at once. `BarrierTests` covers its wait.
    private func skipBarriers() { left.ledger.lowestWireVersion = WireVersions.barriers - 1 }

    private func replies(_ bench: Bench) -> [String] { Array(bench.heard.values.joined().dropFirst()) }

    @Test("reply only when each node has the records of the other", arguments: [true, false])
    func waits(isLeftSending: Bool) throws {
        right.send(.createTopic(Command.CreateTopic(name: topic("other"))), from: mallory)
        left.send(create(.ownerOnly), from: alice)
        try exchange(recordsOf: [isLeftSending ? left : right])
        #expect(replies(left) == [])
        try exchange()
        #expect(replies(left) == ["created vault"])
        #expect(left.shard.pendingCount(of: alice) == 0)
    }

    @Test("tell the later creator that the topic exists", arguments: [true, false])
    func rivalCreations(isAliceFirst: Bool) throws {
        for _ in 0..<2 { (isAliceFirst ? right : left).wait(.seconds(1)) }
        left.send(create(.ownerOnly), from: alice)
        right.send(create(.standard), from: mallory)
        try exchange()
        let (winner, loser) = isAliceFirst ? (left, right) : (right, left)
        #expect(replies(winner) == ["created vault"])
        #expect(replies(loser) == [Words.of(Reply.refused(.topicExists(vault)))])
        #expect(right.ledger.registry.topic(vault)?.settings.permission == (isAliceFirst ? .ownerOnly : .standard))
        #expect(left.shard.pendingCount(of: alice) == 0 && right.shard.pendingCount(of: mallory) == 0)
    }

    @Test("confirm both creations if they are equal")
    func equalCreations() throws {
        let second = right.open(1)
        left.send(create(.ownerOnly), from: alice)
        right.send(create(.ownerOnly), from: second)
        try exchange()
        #expect(replies(left) == ["created vault"] && right.heard[second]?.last == "created vault")
    }

    @Test(
        "ignore the change of a later creator, and refuse a creation whose topic she has deleted",
        arguments: [true, false])
    func laterCreatorActs(destroys: Bool) throws {
        right.wait(.seconds(1))
        left.send(create(.ownerOnly), from: alice)
        right.send(create(.standard), from: mallory)
        right.send(destroys ? .destroyTopic(vault) : change(to: sharedMask), from: mallory)
        try exchange()
        #expect(replies(left) == [destroys ? conflict : "created vault"])
        #expect(right.ledger.registry.topic(vault)?.settings.permission == (destroys ? nil : .ownerOnly))
    }

    @Test("refuse a creation that has lost, even if the client has changed the winner's topic since")
    func changeOfWinner() throws {
        for _ in 0..<2 { left.wait(.seconds(1)) }
        right.send(create(sharedMask), from: mallory)
        left.send(create(.ownerOnly), from: alice)
        left.ledger.replicate(from: right.ledger)
        left.send(.changeTopic(vault, retention: Retention(messages: 1), permission: nil), from: alice)
        try exchange()
        #expect(replies(left) == [Words.of(Reply.refused(.topicExists(vault))), "changed vault"])
    }

    @Test("let the owner's revocation win against all concurrent changes of a former manager")
    func revocation() throws {
        left.send(create(sharedMask), from: alice)
        try exchange()
        right.wait(.seconds(1))
        left.send(change(to: .ownerOnly), from: alice)
        let smaller = PermissionMask(guest: [.read, .delete], owner: .all, group: [])
        for mask in [smaller, sharedMask, smaller, sharedMask] { right.send(change(to: mask), from: mallory) }
        try exchange()
        #expect(replies(left) == ["created vault", "changed vault"])
        #expect(replies(right) == Array(repeating: conflict, count: 4))
        right.send(change(to: sharedMask), from: mallory)
        #expect(replies(right).last?.hasPrefix("refused PERMISSION_DENIED") == true)
    }

    @Test("let a client override its own requests without waiting for the replies")
    func pipelined() throws {
        skipBarriers()
        left.send(create(.ownerOnly), from: alice)
        left.turn()
        for command in [change(to: sharedMask), .destroyTopic(vault), create(.standard)] {
            left.send(command, from: alice)
        }
        try exchange()
        #expect(replies(left) == ["created vault", "changed vault", "destroyed vault", "created vault"])
    }

    @Test("wait once for a peer that takes no records, and then ignore it for a while")
    func laggingPeer() throws {
        left.send(create(PermissionMask(guest: .read, owner: .all, group: [])), from: alice)
        try exchange(for: 1_900, recordsOf: [])
        #expect(replies(left) == [])
        try exchange(for: 200, recordsOf: [])
        left.send(change(to: sharedMask), from: alice)
        try exchange(for: 20, recordsOf: [])
        #expect(replies(left) == ["created vault", "changed vault"])
        left.wait(.seconds(10))
        left.send(.destroyTopic(vault), from: alice)
        try exchange(recordsOf: [])
        #expect(replies(left).count == 2)
    }

    @Test("wait for a lagging or unreachable peer when a name is reused", arguments: [true, false])
    func reusedName(isReachable: Bool) throws {
        left.send(create(.standard), from: alice)
        try exchange()
        left.send(.destroyTopic(vault), from: alice)
        try exchange(for: 2_100, recordsOf: [])
        let peers = LivingPeers(runs: [right.ledger.home], unreachable: isReachable ? [] : [right.ledger.home.node])
        left.run { $0.peersChanged(peers, at: left.now, into: &$1) }
        left.send(create(.standard), from: alice)
        try exchange(for: 1_900, recordsOf: [])
        #expect(replies(left) == ["created vault", "destroyed vault"])
        try exchange(for: 200, recordsOf: [])
        #expect(replies(left) == ["created vault", "destroyed vault", "created vault"])
    }

    @Test("do not confirm a private topic while a slow peer may have an earlier one", arguments: [true, false])
    func slowRival(catchesUp: Bool) throws {
        // After this write, the left node counts the right one as lagging.
        left.send(.createTopic(Command.CreateTopic(name: topic("other"))), from: alice)
        right.send(create(.standard), from: mallory)
        try exchange(for: 2_100, recordsOf: [])
        left.send(create(.ownerOnly), from: alice)
        try exchange(for: 3_000, recordsOf: [])
        #expect(replies(left) == ["created other"])
        try exchange(for: 7_100, recordsOf: catchesUp ? nil : [])
        let refusal: Refusal = catchesUp ? .topicExists(vault) : .unconfirmedCreation(vault)
        #expect(replies(left) == ["created other", Words.of(Reply.refused(refusal))])
        #expect(left.shard.pendingCount(of: alice) == 0)
    }

    @Test("do not confirm a private topic that a slow peer has not received")
    func unreceivedPrivateTopic() throws {
        left.send(create(.ownerOnly), from: alice)
        try exchange(for: 10_200, recordsOf: [right])
        #expect(replies(left) == [Words.of(Reply.refused(.unconfirmedCreation(vault)))])
    }

    @Test("do not confirm a removal of rights, or its repetition, until a slow peer has it")
    func unreceivedRemoval() throws {
        left.send(create(.standard), from: alice)
        try exchange()
        left.send(change(to: .ownerOnly), from: alice)
        try exchange(for: 10_200, recordsOf: [right])
        let earlier = ["created vault", Words.of(Reply.refused(.unconfirmedPermission(vault)))]
        #expect(replies(left) == earlier)
        left.send(change(to: .ownerOnly), from: alice)
        try exchange(for: 3_000, recordsOf: [right])
        #expect(replies(left) == earlier)
        try exchange()
        #expect(replies(left) == earlier + ["changed vault"])
    }

    @Test("do not confirm a private mask that only adds rights, while a slow peer still has a public one")
    func widerPrivateMask() throws {
        skipBarriers()
        left.send(create(.standard), from: alice)
        try exchange()
        _ = left.ledger.changeTopic(vault, retention: nil, permission: .ownerOnly)
        left.deliver()
        left.send(change(to: PermissionMask(guest: [], owner: .all, group: .read)), from: alice)
        try exchange(for: 3_000, recordsOf: [right])
        #expect(replies(left) == ["created vault"])
        try exchange()
        #expect(replies(left) == ["created vault", "changed vault"])
    }

    @Test(
        "confirm a private mask only when the peer has the topic, unless a node is too old", arguments: [true, false])
    func creationOnThirdNode(hasOldNode: Bool) throws {
        if hasOldNode { left.ledger.lowestWireVersion = WireVersions.confirmedCreators - 1 }
        let third = TestLedger(home: TestLedger.origin(3))
        third.replaceTopic(vault, owner: "alice")
        left.ledger.replicate(from: third)
        left.deliver()
        left.send(change(to: .ownerOnly), from: alice)
        try exchange()
        #expect(replies(left).count == (hasOldNode ? 1 : 0))
        right.ledger.replicate(from: third)
        try exchange()
        #expect(replies(left) == ["changed vault"])
    }

    /// Returns the ledger of a run that has ended. Node 1 is the left node, and node 2 is the right one.
    private func endedRun(of node: UInt64) -> TestLedger {
        TestLedger(home: Origin(node: NodeID(rawValue: node), epoch: Epoch(rawValue: 1)))
    }

    @Test("do not confirm a private topic while the peer holds a rival from an ended run", arguments: [1, 2, 3])
    func rivalOfEndedRun(node: Int) throws {
        let ended = endedRun(of: UInt64(node))
        ended.replaceTopic(vault, owner: "mallory")
        right.ledger.replicate(from: ended)
        for _ in 0..<2 { left.wait(.seconds(1)) }
        left.send(create(.ownerOnly), from: alice)
        try exchange(for: 3_000)
        #expect(replies(left) == [])
        left.ledger.replicate(from: ended)
        try exchange()
        #expect(replies(left) == [Words.of(Reply.refused(.topicExists(vault)))])
    }

    @Test("do not confirm a private mask while the peer holds a replacement of the topic from its previous run")
    func replacementOfEndedRun() throws {
        left.send(create(sharedMask), from: alice)
        try exchange()
        let ended = endedRun(of: 2)
        ended.replicate(from: left.ledger)
        ended.replaceTopic(vault, owner: "mallory")
        right.ledger.replicate(from: ended)
        left.send(change(to: .ownerOnly), from: alice)
        try exchange(for: 10_200)
        #expect(replies(left) == ["created vault", Words.of(Reply.refused(.unconfirmedPermission(vault)))])
    }

    @Test("do not wait for ended runs if the topic is public or a node is too old", arguments: [true, false])
    func ignoredEndedRun(hasOldNode: Bool) throws {
        if hasOldNode { left.ledger.lowestWireVersion = WireVersions.topicWriters - 1 }
        let ended = endedRun(of: 2)
        ended.replaceTopic(topic("other"), owner: "mallory")
        right.ledger.replicate(from: ended)
        left.send(create(hasOldNode ? .ownerOnly : .standard), from: alice)
        try exchange()
        #expect(replies(left) == ["created vault"])
    }

    @Test("confirm an unchanged public mask without a slow peer")
    func unchangedPublicMask() throws {
        left.send(create(.standard), from: alice)
        try exchange()
        left.send(change(to: .standard), from: alice)
        try exchange(for: 2_200, recordsOf: [right])
        #expect(replies(left) == ["created vault", "changed vault"])
    }

    @Test("refuse to confirm a private topic, after a short wait, while a peer cannot write to its disk")
    func unwritablePeer() {
        let peers = LivingPeers(runs: [right.ledger.home], unwritable: [right.ledger.home.node])
        left.run { $0.peersChanged(peers, at: left.now, into: &$1) }
        left.send(create(.ownerOnly), from: alice)
        for _ in 0..<4 { left.wait(.seconds(1)) }
        // The left node now counts the right one as lagging.
        left.send(change(to: .ownerOnly), from: alice)
        for _ in 0..<4 { left.wait(.seconds(1)) }
        left.durable()
        let refusals: [Refusal] = [.unconfirmedCreation(vault), .unconfirmedPermission(vault)]
        let expected: [String] = refusals.map { Words.of(Reply.refused($0)) }
        #expect(replies(left) == expected)
    }

    @Test("hold a private topic back until a silent peer answers or dies", arguments: ["answers", "dies", "is silent"])
    func silentPeer(outcome: String) throws {
        let peer = right.ledger.home
        left.run { $0.peersChanged(LivingPeers(runs: [peer], unreachable: [peer.node]), at: left.now, into: &$1) }
        left.send(create(.ownerOnly), from: alice)
        try exchange(for: 3_000, recordsOf: [])
        #expect(replies(left) == [])
        if outcome != "is silent" {
            left.run { $0.peersChanged(LivingPeers(runs: outcome == "dies" ? [] : [peer]), at: left.now, into: &$1) }
        }
        try exchange(for: 7_200, recordsOf: outcome == "answers" ? nil : [])
        let refusal = Words.of(Reply.refused(.unconfirmedCreation(vault)))
        #expect(replies(left) == [outcome == "is silent" ? refusal : "created vault"])
    }

    @Test(
        "do not wait for a peer that is too old, nor for a silent one if the topic is public", arguments: [true, false])
    func absentPeer(isUnreachable: Bool) throws {
        left.send(create(isUnreachable ? .standard : .ownerOnly), from: alice)
        left.turn()
        let probe = try #require(left.peerMessages.last?.peerMessage)
        if !isUnreachable { left.ledger.lowestWireVersion = WireVersions.topicConfirmations - 1 }
        let peers = LivingPeers(runs: [right.ledger.home], unreachable: [right.ledger.home.node])
        left.run {
            if isUnreachable {
                $0.peersChanged(peers, at: left.now, into: &$1)
            } else {
                $0.lost(probe, at: left.now, into: &$1)
            }
        }
        left.wait(.milliseconds(5))
        left.durable()
        #expect(replies(left) == ["created vault"])
    }

    @Test("hold a private topic back while a peer that was declared dead still sends frames")
    func peerWithoutGossip() throws {
        let peers = LivingPeers(runs: [], stillHeard: [right.ledger.home.node])
        left.run { $0.peersChanged(peers, at: left.now, into: &$1) }
        left.send(create(.ownerOnly), from: alice)
        try exchange(for: 3_000, recordsOf: [])
        #expect(replies(left) == [])
        left.run { $0.peersChanged(LivingPeers(runs: []), at: left.now, into: &$1) }
        try exchange(recordsOf: [])
        #expect(replies(left) == ["created vault"])
    }

    @Test("repeat a probe that did not fit into the queue to the peer")
    func fullQueue() throws {
        left.send(create(.ownerOnly), from: alice)
        left.turn()
        let probe = try #require(left.peerMessages.last?.peerMessage)
        left.peerMessages = []
        left.run { $0.lost(probe, at: left.now, into: &$1) }
        left.wait(.milliseconds(5))
        left.durable()
        #expect(replies(left) == [])
        try exchange()
        #expect(replies(left) == ["created vault"])
    }

    @Test("answer nobody if the client has gone", arguments: [true, false])
    func closed(isRefused: Bool) throws {
        left.wait(.seconds(1))
        if isRefused { right.send(create(.standard), from: mallory) }
        left.send(create(.ownerOnly), from: alice)
        left.close(alice)
        let next = left.open(0)
        try exchange()
        #expect(left.heard[next] == ["opened alice"] && left.shard.pendingCount(of: next) == 0)
    }

    @Test("refuse a manager whose right another loop takes away during the request", arguments: [true, false])
    func otherLoop(destroys: Bool) throws {
        left.send(create(sharedMask), from: alice)
        try exchange()
        right.ledger.beforeWrite = { [ledger = right.ledger, vault] in
            _ = ledger.changeTopic(vault, retention: nil, permission: .ownerOnly)
        }
        right.send(destroys ? .destroyTopic(vault) : change(to: sharedMask), from: mallory)
        #expect(replies(right) == [conflict])
        #expect(right.ledger.registry.topic(vault)?.settings.permission == .ownerOnly)
    }
}
