import Broker
import Model
import Testing

/// The two nodes exchange peer messages, but no records.
@Suite("A node that lacks the records of its peer")
struct LaggingConsumerTests {
    private let node = Bench()
    private let peer = Bench(ledger: TestLedger(home: TestLedger.origin(2)))

    init() {
        for (bench, other) in [(node, peer), (peer, node)] {
            bench.ledger.memberCount = 2
            bench.run { $0.startQueueGroups(at: bench.now, into: &$1) }
            bench.run { $0.peersChanged(LivingPeers(runs: [other.ledger.home]), at: bench.now, into: &$1) }
        }
        peer.create("a")
    }

    /// Returns the number of inquiries among the messages.
    @discardableResult private func exchangeMessages() -> Int {
        var inquiries = 0
        for _ in 0..<20 {
            _ = node.announced()
            for (sender, receiver) in [(node, peer), (peer, node)] {
                sender.deliver()
                sender.wait(.milliseconds(10))
                sender.runUntilIdle()
                sender.run { $0.replicated(through: sender.ledger.sequence, into: &$1) }
                let messages: [PeerMessage] = sender.peerMessages.map { $0.peerMessage }
                sender.peerMessages = []
                for message in messages { receiver.run { $0.route(message, at: receiver.now, into: &$1) } }
                for case .consumer(.inquiry) in messages { inquiries += 1 }
            }
        }
        return inquiries
    }

    private func open(_ name: String, on bench: Bench, expiry: Int = 600, will: LastWill? = nil) -> ConnectionID {
        let client = bench.open(0)
        var options = ConsumerOptions(name: name, resumes: true, expiry: .seconds(expiry), window: 10)
        options.will = will
        bench.send(.consumer(.open(options)), from: client)
        exchangeMessages()
        return client
    }

    private func subscribe(_ client: ConnectionID, on bench: Bench, group: String? = nil) {
        let id = ConsumerSubscription.ID(filter("a"), group: group)
        bench.send(.consumer(.subscribe([.init(id, guarantee: .atLeastOnce)])), from: client)
        exchangeMessages()
    }

    private func receive(_ payloads: [String], on bench: Bench) {
        for payload in payloads { bench.ledger.publishRemotely(topic("a"), payload, from: 3) }
        exchangeMessages()
    }

    private func deliveredPayloads(_ client: ConnectionID) -> [String] {
        let deliveries: [String] = node.lines(client).filter { $0.hasPrefix("#") }
        return deliveries.map { String($0.split(separator: " ")[1]) }
    }

    @Test("delivers a consumer's messages that arrive after it has stopped waiting", arguments: [false, true])
    func lateMessages(hasFirstMessage: Bool) {
        let first = open("c", on: peer)
        subscribe(first, on: peer)
        receive(["7", "8", "9"], on: peer)
        peer.close(first)
        func receiveFirstMessage() {
            node.create("a")
            receive(["7"], on: node)
        }
        if hasFirstMessage { receiveFirstMessage() }
        let second = open("c", on: node)
        node.wait(.seconds(61))
        exchangeMessages()
        if !hasFirstMessage { receiveFirstMessage() }
        receive(["8", "9"], on: node)
        let payloads: [String] = deliveredPayloads(second)
        #expect(payloads == ["7", "8", "9"])
    }

    @Test("serves a consumer's other topics while it waits for a message", arguments: [false, true])
    func otherTopics(isGroup: Bool) {
        for name in ["a", "b"] { node.create(name) }
        let first = open("c", on: peer)
        let id = ConsumerSubscription.ID(filter("#"), group: isGroup ? "g" : nil)
        peer.send(.consumer(.subscribe([.init(id, guarantee: isGroup ? .atLeastOnce : .exactlyOnce)])), from: first)
        _ = peer.announced()
        exchangeMessages()
        receive(["7"], on: peer)
        if !isGroup { peer.send(.consumer(.acknowledge(1)), from: first) }
        peer.close(first)
        _ = peer.announced()
        let second = open("c", on: node)
        node.publishRemotely("b", "1")
        exchangeMessages()
        let early: [String] = deliveredPayloads(second)
        #expect(early == ["1"])
        receive(["7", "8"], on: node)
        node.wait(.seconds(2))
        exchangeMessages()
        let late: [String] = deliveredPayloads(second)
        let expected: [String] = isGroup ? ["7", "8"] : ["8"]
        #expect(late == expected)
    }

    @Test("does not repeat an acknowledged message when the deletion of an earlier topic with that name arrives")
    func lateDeletion() {
        node.create("a")
        peer.ledger.replaceTopic(topic("a"), owner: "alice")
        let first = open("c", on: peer)
        subscribe(first, on: peer)
        receive(["7"], on: peer)
        peer.send(.consumer(.acknowledge(1)), from: first)
        peer.close(first)
        let second = open("c", on: node)
        node.ledger.replaceTopic(topic("a"), owner: "alice")
        receive(["7", "8"], on: node)
        let payloads: [String] = deliveredPayloads(second)
        #expect(payloads == ["8"])
    }

    @Test("delivers a consumer's messages when a grant arrives late", arguments: [false, true])
    func lateGrant(hasPosition: Bool) {
        let creation = TopicCreation(
            name: topic("a"), kind: .stream, durability: .disk, owner: "bob", groups: [],
            settings: TopicSettings(permission: PermissionMask(guest: [], owner: .all, group: [])))
        _ = node.ledger.createTopic(creation)
        let first = open("c", on: peer)
        subscribe(first, on: peer)
        if hasPosition { receive(["7"], on: peer) }
        peer.close(first)
        receive(["7", "8"], on: node)
        let second = open("c", on: node)
        if hasPosition { node.wait(.seconds(61)) }
        receive(["9"], on: node)
        let early: [String] = deliveredPayloads(second)
        #expect(early.isEmpty)
        _ = node.ledger.changeTopic(topic("a"), retention: nil, permission: .standard)
        receive(["10"], on: node)
        let payloads: [String] = deliveredPayloads(second)
        #expect(payloads == ["7", "8", "9", "10"])
    }

    @Test("ends a group only if the peer knows no member either", arguments: [false, true])
    func unknownMember(isStored: Bool) {
        node.create("a")
        let temporary = open("temporary", on: node, expiry: 0)
        subscribe(temporary, on: node, group: "g")
        let other = open("other", on: peer, expiry: isStored ? 600 : 0)
        subscribe(other, on: peer, group: "g")
        peer.close(other)
        node.close(temporary)
        exchangeMessages()
        receive(["7"], on: node)
        let member = open("other", on: node)
        subscribe(member, on: node, group: "g")
        receive(["8"], on: node)
        let payloads: [String] = deliveredPayloads(member)
        let expected: [String] = isStored ? ["7", "8"] : ["8"]
        #expect(payloads == expected)
    }

    @Test("asks less and less often while the peer refuses to end a group")
    func refusedCleanup() {
        node.create("a")
        let temporary = open("temporary", on: node, expiry: 0)
        subscribe(temporary, on: node, group: "g")
        let other = open("other", on: peer)
        subscribe(other, on: peer, group: "g")
        peer.close(other)
        node.close(temporary)
        var inquiries = 0
        for _ in 0..<40 {
            inquiries += exchangeMessages()
            node.wait(.seconds(1))
        }
        #expect(inquiries >= 3)
        #expect(inquiries <= 10)
    }

    @Test("publishes a delayed will only if the client has not resumed on the peer", arguments: [false, true])
    func delayedWill(resumes: Bool) {
        node.create("a")
        let will = LastWill(Command.Publish(topic: topic("a"), payload: [48]), delay: .seconds(10))
        node.close(open("c", on: node, will: will))
        let client = peer.open(0)
        let options = ConsumerOptions(name: "c", resumes: true, expiry: .seconds(600), window: 10)
        peer.send(.consumer(.open(options)), from: client)
        if !resumes { peer.close(client) }
        exchangeMessages()
        node.wait(.seconds(11))
        exchangeMessages()
        let isPublished: Bool = node.ledger.records.contains { $0.record.message?.topic.text == "a" }
        #expect(isPublished != resumes)
    }
}
