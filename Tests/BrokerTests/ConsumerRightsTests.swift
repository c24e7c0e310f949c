import Broker
import Model
import Testing

@Suite("A consumer of a user with several tokens")
struct ConsumerRightsTests {
    private let bench = Bench.withConsumers()
    private let full = Principal(user: "ann", roles: ["user"])

    init() { for name in ["a/1", "b/1"] { bench.create(name) } }

    private func token(reading texts: String...) -> Principal {
        Principal(
            user: "ann", roles: ["user"], narrowing: TopicNarrowing(read: texts.map(filter), write: [], manage: []))
    }

    /// Opens the consumer, and subscribes it to a filter.
    private func holder(
        _ principal: Principal, of text: String, expiry: Duration = .seconds(600), will: String? = nil
    ) -> ConnectionID {
        let client = bench.openConsumer(0, as: principal, expiry: expiry, will: will)
        #expect(bench.consume([text], from: client))
        return client
    }

    @Test("is not taken over by a token without its rights", arguments: [false, true], [0, 600])
    func takeover(resumes: Bool, seconds: Int) {
        let owner = holder(full, of: "a/1", expiry: .seconds(seconds))
        let other = bench.openConsumer(1, as: token(reading: "b/#"), resumes: resumes, expiry: .seconds(seconds))
        bench.publish("a/1", "7")
        bench.deliver()
        #expect(bench.lines(other) == ["created"] && bench.lines(owner) == ["#1 7"])
    }

    @Test("is not discarded by a token without its rights", arguments: ["a/1", "a/+", "+/1", "#"])
    func discarding(text: String) {
        bench.close(holder(full, of: text))
        bench.publish("a/1", "7")
        bench.close(bench.openConsumer(1, as: token(reading: "b/#"), resumes: false, expiry: .zero))
        #expect(bench.lines(bench.openConsumer(0, as: full)) == ["resumed", "#1 7"])
    }

    @Test("keeps its messages when the user loses a role and a group")
    func otherRoles() {
        bench.close(holder(Principal(user: "ann", groups: ["staff"], roles: ["user", "support"]), of: "#"))
        bench.publish("a/1", "7")
        #expect(bench.lines(bench.openConsumer(0, as: full)) == ["resumed", "#1 7"])
    }

    @Test("is resumed by a narrower token that has the rights for its subscriptions", arguments: ["a/1", "a/+", "a/#"])
    func covered(text: String) {
        bench.close(holder(full, of: text))
        #expect(bench.lines(bench.openConsumer(1, as: token(reading: "a/#"))) == ["resumed"])
    }

    @Test("is resumed by a token that has gained rights, even if its wildcard is wider")
    func widened() {
        bench.close(holder(token(reading: "a/1"), of: "#"))
        #expect(bench.lines(bench.openConsumer(1, as: token(reading: "a/+", "b/1"))) == ["resumed"])
        #expect(bench.lines(bench.openConsumer(2, as: token(reading: "a/1"))) == ["created"])
    }

    @Test("does not publish its will for a token that may not write it")
    func will() {
        let owner = holder(full, of: "a/1", will: "b/1")
        #expect(bench.lines(bench.openConsumer(1, as: token(reading: "#"))) == ["created"])
        #expect(bench.lines(owner).isEmpty && bench.ledger.head(topic("b/1")).isEmpty)
    }

    @Test("does not publish its will to the next topic of that name if another loop creates it first")
    func willRace() {
        let owner = holder(full, of: "a/1", will: "b/1")
        bench.ledger.beforePublish = { [unowned ledger = bench.ledger] drafts in
            if drafts.first?.topic == topic("b/1") { ledger.replaceTopic(topic("b/1"), owner: "bob") }
        }
        bench.close(owner)
        for _ in 0..<3 { bench.wait(.seconds(20)) }
        #expect(bench.ledger.registry.topic(topic("b/1"))?.owner == "bob")
        #expect(bench.ledger.head(topic("b/1")).isEmpty)
    }

    /// Leaves a stored consumer whose will for `b/1` is not due yet.
    private func closeWithPendingWill(as principal: Principal, isRetained: Bool = false) {
        let client = bench.open(0, principal)
        var options = ConsumerOptions(name: "c", resumes: true, expiry: .seconds(600), window: 1)
        var will = Command.Publish(topic: topic("b/1"), payload: [48])
        if isRetained { will.headers = [RetainedMessage.marker] }
        options.will = LastWill(will, delay: .seconds(600))
        bench.send(.consumer(.open(options)), from: client)
        bench.replicateAll()
        bench.close(client)
        bench.replicateAll()
    }

    /// Where a consumer is reset, which publishes its will.
    enum Place: CaseIterable { case sameNode, afterRestart, otherNode }

    @Test(
        "publishes its will only if the topic's mask still lets its user publish",
        arguments: Place.allCases, ["guest", "alice", "staff", "admin"])
    func willAfterNewMask(place: Place, user: String) throws {
        let principal = Principal(user: user, groups: [user], roles: [user == "admin" ? AccessPolicy.admin : "user"])
        closeWithPendingWill(as: principal)
        var node = bench
        if place == .otherNode {
            node = peer()
            node.create("b/1")
        } else if place == .afterRestart {
            bench.ledger.home = Origin(node: bench.ledger.home.node, epoch: Epoch(rawValue: 2 << 16))
            node = Bench(ledger: bench.ledger)
            node.run { [node] in $0.startQueueGroups(at: node.now, into: &$1) }
        }
        let mask = PermissionMask(guest: .read, owner: .all, group: .all)
        _ = try node.ledger.changeTopic(topic("b/1"), retention: nil, permission: mask).get()
        node.deliver()
        let successor = node.openConsumer(1, as: principal, resumes: false)
        if place == .otherNode { try exchange(with: node) }
        #expect(node.lines(successor) == ["created"])
        #expect(node.ledger.head(topic("b/1")).isEmpty == (user == "guest"))
    }

    /// Why a node's mask forbids a will that another node has allowed.
    enum Mask: CaseIterable { case outdated, newer, ofAnotherTopic }

    @Test(
        "ignores a mask that is older than the one that has allowed its will", arguments: Mask.allCases,
        [UInt8(21), 22])
    func willAfterOldMask(mask: Mask, wireVersion: UInt8) throws {
        func change(_ ledger: TestLedger, to masks: [PermissionMask]) throws {
            for mask in masks { _ = try ledger.changeTopic(topic("b/1"), retention: nil, permission: mask).get() }
        }
        try change(bench.ledger, to: [.ownerOnly, .standard])
        bench.deliver()
        closeWithPendingWill(as: full)
        // Test ledgers with the same origin give their records the same stamps.
        let ledger = TestLedger(home: TestLedger.origin(mask == .ofAnotherTopic ? 3 : 1))
        let twin = Bench(ledger: ledger)
        for name in ["a/1", "b/1"] { twin.create(name) }
        try change(ledger, to: mask == .newer ? [.ownerOnly, .standard, .ownerOnly] : [.ownerOnly])
        // Version 21 cannot carry the will's version of the topic, so the node needs the stored record.
        if wireVersion == 22 { ledger.home = TestLedger.origin(2) }
        let peer = try wireVersion == 22 ? peer(ledger) : peerWithRecord(ledger)
        for node in [bench, peer] { node.ledger.lowestWireVersion = wireVersion }
        let successor = peer.openConsumer(0, as: full, resumes: false)
        #expect(try exchange(with: peer) == wireVersion)
        #expect(peer.lines(successor) == ["created"])
        #expect(ledger.head(topic("b/1")).isEmpty == (mask != .outdated))
    }

    @Test(
        "does not retain its will on a node that cannot check it, because it lacks the topic", arguments: [false, true])
    func retainedWill(hasTopic: Bool) throws {
        closeWithPendingWill(as: full, isRetained: true)
        let peer = peer()
        if hasTopic { peer.create("b/1") }
        _ = peer.openConsumer(0, as: full, resumes: false)
        try exchange(with: peer)
        #expect(peer.ledger.records.contains { $0.record.message?.topic == .retained } == hasTopic)
    }

    @Test("does not retain its will in a table into which its stream was merged")
    func willInTable() throws {
        closeWithPendingWill(as: full, isRetained: true)
        let peer = peer()
        peer.create("b/1", kind: .table)
        let successor = peer.openConsumer(0, as: full, resumes: false)
        try exchange(with: peer)
        #expect(peer.lines(successor) == ["created"])
        #expect(!peer.ledger.records.contains { $0.record.message?.topic == .retained })
    }

    @Test("leaves no retained message in a table into which its stream is merged later")
    func retainedInTable() {
        closeWithPendingWill(as: full, isRetained: true)
        let client = bench.openConsumer(0, as: full, resumes: false)
        _ = bench.lines(client)
        func readRetained() -> [String] {
            bench.deliver()
            bench.send(.retained(filter("b/1"), after: nil), from: client)
            bench.runUntilIdle()
            return bench.lines(client)
        }
        #expect(readRetained() == ["retained [b/1]"])
        bench.ledger.createEarlier(topic("b/1"), durability: .disk, kind: .table)
        #expect(readRetained() == ["retained []"])
    }

    @Test("does not publish its will with an owner's rights if another user's topic has taken the name")
    func willAfterMerge() throws {
        let alice = Principal(user: "alice", roles: ["user"])
        closeWithPendingWill(as: alice)
        let peer = peer()
        let creation = TopicCreation(
            name: topic("b/1"), kind: .stream, durability: .disk, owner: "bob", groups: [],
            settings: TopicSettings(permission: .ownerOnly))
        _ = try peer.ledger.createTopic(creation).get()
        peer.deliver()
        let successor = peer.openConsumer(0, as: alice, resumes: false)
        try exchange(with: peer)
        #expect(peer.lines(successor) == ["created"] && peer.ledger.head(topic("b/1")).isEmpty)
    }

    @Test("leaves a client with reduced rights a separate consumer, which outlasts the first")
    func reduced() {
        bench.close(holder(full, of: "a/1", expiry: .seconds(5)))
        bench.close(holder(token(reading: "b/1", "c"), of: "b/1"))
        bench.publish("b/1", "7")
        for _ in 0..<3 { bench.wait(.seconds(20)) }
        #expect(bench.lines(bench.openConsumer(0, as: token(reading: "c", "b/1"))) == ["resumed", "#1 7"])
    }

    @Test("is protected by the rights that its holder gains later")
    func renewed() {
        let owner = holder(token(reading: "b/1"), of: "b/1")
        bench.send(.authenticate(token: "full"), from: owner)
        let reference = bench.verifications.removeFirst().reference
        bench.run { $0.verified(owner, reference, .success(full), at: bench.now, into: &$1) }
        #expect(bench.consume(["a/1"], from: owner))
        #expect(bench.lines(bench.openConsumer(1, as: token(reading: "b/1"))) == ["created"])
        #expect(bench.lines(owner).isEmpty)
    }

    @Test("follows its holder's token if that gains some rights and loses others", arguments: ["a/1", "#"])
    func exchanged(text: String) {
        let (first, second) = (token(reading: "b/1", "old"), token(reading: "a/1", "b/1"))
        let owner = holder(first, of: "b/1")
        for principal in [second, first, second] { bench.send(.assume(principal), from: owner) }
        #expect(bench.consume([text], from: owner))
        #expect(bench.lines(bench.openConsumer(1, as: first)) == ["created"])
        #expect(bench.lines(owner).isEmpty)
        #expect(bench.lines(bench.openConsumer(2, as: second)) == ["resumed"])
    }

    @Test("does not lock a client out of its separate consumer after a login with more rights")
    func renewedWhileSeparate() {
        bench.close(holder(full, of: "a/1"))
        let client = holder(token(reading: "b/1"), of: "b/1")
        bench.send(.authenticate(token: "full"), from: client)
        let reference = bench.verifications.removeFirst().reference
        bench.run { $0.verified(client, reference, .success(full), at: bench.now, into: &$1) }
        #expect(bench.consume(["a/1"], from: client))
        bench.close(client)
        #expect(bench.lines(bench.openConsumer(1, as: token(reading: "b/1"))) == ["resumed"])
    }

    @Test("is still protected after a restart")
    func restart() {
        bench.close(holder(full, of: "a/1"))
        bench.ledger.home = Origin(node: bench.ledger.home.node, epoch: Epoch(rawValue: 2 << 16))
        let restarted = Bench(ledger: bench.ledger)
        restarted.run { $0.startQueueGroups(at: restarted.now, into: &$1) }
        #expect(restarted.lines(restarted.openConsumer(0, as: token(reading: "b/1"))) == ["created"])
        #expect(restarted.lines(restarted.openConsumer(1, as: full)) == ["resumed"])
    }

    /// A second node, which receives no further records from the first node.
    private func peer(_ ledger: TestLedger = TestLedger(home: TestLedger.origin(2))) -> Bench {
        let peer = Bench(ledger: ledger)
        peer.run { $0.startQueueGroups(at: peer.now, into: &$1) }
        peer.peersAre([bench.ledger.home])
        bench.peersAre([peer.ledger.home])
        return peer
    }

    /// A second node that has received the consumer's record, in addition to what `ledger` holds.
    private func peerWithRecord(_ ledger: TestLedger) throws -> Bench {
        try ledger.copyLastRow(of: bench.ledger)
        ledger.home = TestLedger.origin(2)
        let peer = peer(ledger)
        peer.runUntilIdle()
        return peer
    }

    /// Carries the encoded peer messages between the nodes. Returns the highest wire version that they needed.
    @discardableResult
    private func exchange(with peer: Bench) throws -> UInt8 {
        var needs: UInt8 = 0
        while !bench.peerMessages.isEmpty || !peer.peerMessages.isEmpty {
            let (from, to) = bench.peerMessages.isEmpty ? (peer, bench) : (bench, peer)
            let message = try PeerMessage(from.peerMessages.removeFirst().peerMessage.encoded)
            if case .consumer = message { needs = max(needs, message.needs) }
            to.run { $0.route(message, at: to.now, into: &$1) }
        }
        for node in [bench, peer] { node.replicateAll() }
        return needs
    }

    @Test("is protected on another node", arguments: [(0, true), (600, true), (600, false)])
    func remote(seconds: Int, isConnected: Bool) throws {
        let owner = holder(full, of: "a/1", expiry: .seconds(seconds))
        if !isConnected { bench.close(owner) }
        let peer = peer()
        let other = peer.openConsumer(0, as: token(reading: "b/1"))
        try exchange(with: peer)
        #expect(peer.lines(other) == ["created"] && bench.lines(owner).isEmpty)
        let successor = peer.openConsumer(1, as: full)
        try exchange(with: peer)
        #expect(peer.lines(successor).first == (seconds > 0 ? "resumed" : "created"))
        #expect(bench.lines(owner) == (isConnected ? ["taken over"] : []))
    }

    @Test("goes to the stronger of two tokens that open it at once", arguments: [false, true])
    func contention(onSameNode: Bool) throws {
        let peer = peer()
        let owner = bench.openConsumer(0, as: full)
        _ = (onSameNode ? bench : peer).openConsumer(1, as: token(reading: "b/1"))
        try exchange(with: peer)
        #expect(bench.lines(owner) == ["created"])
    }

    @Test("sends no rights while a node runs an earlier build")
    func earlierBuild() throws {
        bench.close(holder(full, of: "a/1"))
        let peer = peer()
        peer.ledger.lowestWireVersion = WireVersions.consumers
        let successor = peer.openConsumer(0, as: full)
        #expect(try exchange(with: peer) == WireVersions.consumers)
        #expect(peer.lines(successor) == ["resumed"])
    }

    @Test("sends its will in the earlier format while a node runs an earlier build")
    func willInEarlierBuild() throws {
        closeWithPendingWill(as: full)
        let peer = peer()
        for node in [bench, peer] { node.ledger.lowestWireVersion = WireVersions.checkedWills - 1 }
        peer.create("b/1")
        _ = peer.openConsumer(0, as: full, resumes: false)
        #expect(try exchange(with: peer) == WireVersions.consumerRights)
        #expect(!peer.ledger.head(topic("b/1")).isEmpty)
    }

    @Test("checks its will against the mask on any node with its record, even while a node runs an earlier build")
    func storedWillInEarlierBuild() throws {
        closeWithPendingWill(as: full)
        let peer = try peerWithRecord(TestLedger())
        for node in [bench, peer] { node.ledger.lowestWireVersion = WireVersions.checkedWills - 1 }
        peer.create("b/1", mask: .ownerOnly)
        let successor = peer.openConsumer(0, as: full, resumes: false)
        try exchange(with: peer)
        #expect(peer.lines(successor) == ["created"] && peer.ledger.head(topic("b/1")).isEmpty)
    }
}
