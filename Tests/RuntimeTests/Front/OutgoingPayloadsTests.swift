import Broker
import Model
import Runtime
import Testing

@Suite("The messages that an event loop sends to other nodes")
struct OutgoingPayloadsTests {
    private let busy = NodeID(rawValue: 2)
    private let idle = NodeID(rawValue: 3)

    private func request(bytes: Int) throws -> PeerMessage {
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        return .request(
            RoutedRequest(
                id: RequestID(origin: origin, loop: 0, number: 1), connection: ConnectionID(index: 0, generation: 0),
                session: "s1", topic: try TopicName("t"), user: "alice", timeout: .seconds(1),
                payload: [UInt8](repeating: 0x31, count: bytes)))
    }

    private func work(for session: String) throws -> PeerMessage {
        let (origin, topic) = (Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1)), try TopicName("t"))
        let message = Message(
            topic: topic, generation: 1, offset: 1, event: "e", key: nil, publisher: "alice", source: "s",
            messageID: nil, expiry: nil, payload: [0x31])
        let record = Record(
            origin: origin, slot: .system, position: 0, time: HybridTime(milliseconds: 1), seen: 0,
            body: .message(message))
        return .work(
            GroupDelivery(
                id: DeliveryID(origin: origin, loop: 0, number: 1), connection: ConnectionID(index: 0, generation: 0),
                session: session, key: GroupKey(topic: topic, name: "g", acknowledges: false), attempt: 1,
                item: Sequenced(sequence: 0, record: record)))
    }

    @Test("are limited for all nodes together, with a reserve for small requests")
    func totalLimit() throws {
        var payloads = OutgoingPayloads()
        let (large, small) = (try request(bytes: 1 << 20), try request(bytes: 1_024))
        let nodes = [busy, idle, NodeID(rawValue: 4), NodeID(rawValue: 5)]
        let largeCount = (0..<200).count { payloads.admit(large, to: nodes[$0 % 4]) }
        let smallCount = (0..<20_000).count { payloads.admit(small, to: nodes[$0 % 4]) }
        #expect(largeCount == 64 && (10_000..<20_000).contains(smallCount))
    }

    @Test("have room for the largest message on the smallest node")
    func smallNode() throws {
        var payloads = OutgoingPayloads(limit: 8 << 20)
        let largest = try request(bytes: NodeConfiguration.Limits.largestMessage)
        let toBusy = (0..<10).count { _ in payloads.admit(largest, to: busy) }
        let toIdle = (0..<10).count { _ in payloads.admit(largest, to: idle) }
        #expect(toBusy == 3 && toIdle == 2)
    }

    @Test("never overtake a refused message for the same group member")
    func order() throws {
        var payloads = OutgoingPayloads()
        let (large, forAnn, forBob) = (try request(bytes: 1 << 20), try work(for: "ann"), try work(for: "bob"))
        for _ in 0..<32 { _ = payloads.admit(large, to: busy) }
        var admitted = [payloads.admit(forAnn, to: busy)]
        _ = payloads.startConfirmationIfDue()
        payloads.confirmationArrived()
        admitted += [payloads.admit(forAnn, to: busy), payloads.admit(forBob, to: busy)]
        payloads.noteReturn(of: forAnn, refusedFor: busy)
        admitted.append(payloads.admit(forAnn, to: busy))
        for _ in 0..<2 { payloads.noteReturn(of: forAnn, refusedFor: busy) }
        admitted.append(payloads.admit(forAnn, to: busy))
        #expect(admitted == [false, false, true, false, true])
    }

    @Test("are limited separately for each node, and for small and large requests")
    func separateLimits() throws {
        var payloads = OutgoingPayloads()
        let (large, small) = (try request(bytes: 1 << 20), try request(bytes: 1_024))
        let largeCount = (0..<40).count { _ in payloads.admit(large, to: busy) }
        let smallCount = (0..<20_000).count { _ in payloads.admit(small, to: busy) }
        let others = [payloads.admit(large, to: idle), payloads.admit(small, to: idle)]
        #expect(largeCount == 32 && (10_000..<20_000).contains(smallCount))
        #expect(others == [true, true])
    }

    @Test("count until the control plane has confirmed them")
    func confirmation() throws {
        var payloads = OutgoingPayloads()
        let large = try request(bytes: 1 << 20)
        for _ in 0..<10 { _ = payloads.admit(large, to: busy) }
        let starts = [payloads.startConfirmationIfDue(), payloads.startConfirmationIfDue()]
        for _ in 0..<5 { _ = payloads.admit(large, to: busy) }
        payloads.confirmationArrived()
        let admitted = (0..<40).count { _ in payloads.admit(large, to: busy) }
        #expect(starts == [true, false] && admitted == 27)
    }
}
