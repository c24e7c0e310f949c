import Broker
import Model
import Testing

// Deliveries that overtake a change to a topic.

extension GroupTests {
    /// Lets a message arrive that the peer has published after all its changes to topics.
    private func receiveWork(_ offset: UInt64, from peer: TestLedger, _ bench: Bench, _ member: Member) {
        let message = Message(
            topic: topic("work"), generation: 1, offset: offset, event: "new-message", key: nil, publisher: "alice",
            source: "peer", messageID: nil, expiry: nil, payload: Array("1".utf8))
        let record = Record(
            origin: peer.home, slot: .system, position: 0, time: HybridTime(milliseconds: 1),
            seen: peer.registryPosition(of: peer.home), body: .message(message))
        let work = GroupDelivery(
            id: DeliveryID(origin: peer.home, loop: 0, number: offset), connection: member.client, session: "s0",
            key: GroupKey(topic: topic("work"), name: "g", acknowledges: false), attempt: 1,
            item: Sequenced(sequence: 0, record: record))
        bench.run { $0.route(.work(work), at: bench.now, into: &$1) }
    }

    private func declineCount(_ bench: Bench) -> Int {
        var count = 0
        for case (.deliveryDeclined, _, _) in bench.peerMessages { count += 1 }
        return count
    }

    /// Creates a member on this node, and a peer with a change of permissions that this node does not have yet.
    private func missingChange(to mask: PermissionMask) -> (Bench, Member, TestLedger) {
        let bench = bench()
        bench.create("work")
        let member = join(bench, 0, Principal(user: "bob", roles: ["user"]))
        let peer = TestLedger(home: TestLedger.origin(2))
        peer.replicate(from: bench.ledger)
        _ = peer.changeTopic(topic("work"), retention: nil, permission: mask)
        return (bench, member, peer)
    }

    @Test("decline a delivery that overtook the change that made its topic private", arguments: [false, true])
    func overtakenPermission(changeArrives: Bool) {
        let (bench, member, peer) = missingChange(to: .ownerOnly)
        receiveWork(1, from: peer, bench, member)
        if changeArrives { bench.ledger.replicate(from: peer) }
        bench.wait(.milliseconds(50))
        #expect(given(bench, member).isEmpty)
        #expect(declineCount(bench) == 1)
    }

    @Test("keep the order of deliveries that overtook a harmless change, and decline none")
    func overtakenHarmlessChange() {
        let (bench, member, peer) = missingChange(to: .standard)
        receiveWork(1, from: peer, bench, member)
        #expect(given(bench, member).isEmpty)
        bench.ledger.replicate(from: peer)
        receiveWork(2, from: peer, bench, member)
        bench.wait(.milliseconds(1))
        #expect(given(bench, member) == ["work work B:1 1 of g", "work work B:2 1 of g"])
        #expect(declineCount(bench) == 0)
    }

    @Test("decline a delivery of a forbidden topic that the access check has not reached", arguments: [false, true])
    func uncheckedMember(isHeld: Bool) {
        // The access check needs several turns for the other topics, and reaches "work" last.
        let bench = bench { $0.topics.perTurn = 4 }
        for number in 0..<30 { bench.create("a/\(number)") }
        bench.create("work", mask: .ownerOnly)
        let member = join(bench, 0)
        bench.send(.follow("a/#"), from: member.client)
        bench.runUntilIdle()
        let peer = TestLedger(home: TestLedger.origin(2))
        peer.replicate(from: bench.ledger)
        receiveWork(1, from: peer, bench, member)
        #expect(given(bench, member) == ["work work B:1 1 of g"])

        if isHeld {
            _ = peer.changeTopic(topic("a/0"), retention: nil, permission: .standard)
            receiveWork(2, from: peer, bench, member)
        }
        bench.send(.assume(Principal(user: "guest", roles: ["user"])), from: member.client)
        if isHeld {
            bench.ledger.replicate(from: peer)
            bench.wait(.milliseconds(1))
        } else {
            receiveWork(2, from: peer, bench, member)
        }
        #expect(given(bench, member).isEmpty)
        #expect(declineCount(bench) == 1)
    }

    @Test("decline a waiting delivery at once when its member leaves")
    func heldDeliveryOfClosedMember() {
        let (bench, member, peer) = missingChange(to: .standard)
        receiveWork(1, from: peer, bench, member)
        bench.close(member.client)
        #expect(declineCount(bench) == 1)
    }

    @Test("do not look at the waiting deliveries when another connection closes")
    func heldDeliveriesOfOthers() {
        let (bench, member, peer) = missingChange(to: .standard)
        // A single count can include work of the allocator, so take the least of three.
        func closingCost(_ indices: Range<UInt32>) -> Int? {
            indices.map { bench.open($0) }.compactMap { other in bench.instructions { bench.close(other) } }.min()
        }
        let few = closingCost(1..<4)
        for offset: UInt64 in 1...4_000 { receiveWork(offset, from: peer, bench, member) }
        guard let few, let many = closingCost(4..<7) else { return }
        #expect(many - few < 4_000 && declineCount(bench) == 0)
    }
}
