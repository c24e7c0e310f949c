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

    @Test("are limited separately for each node, and for small and large messages")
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
