import Broker
import Model
import Testing

@Suite("A peer message")
struct PeerMessageCostTests {
    private let origin = TestLedger.origin(1)

    @Test("for a group member has normalized names, however the client has spelled them")
    func composedNames() {
        let message = Message(
            topic: topic("caf\u{E9}"), generation: 1, offset: 1, event: "", key: nil, publisher: "", source: "",
            messageID: nil, expiry: nil, payload: Array("1".utf8))
        let record = Record(origin: origin, slot: .system, position: 1, time: .zero, seen: 0, body: .message(message))
        func encoding(_ name: String) -> [UInt8] {
            let work = GroupDelivery(
                id: DeliveryID(origin: origin, loop: 0, number: 1), connection: .number(1), session: "s",
                key: GroupKey(topic: topic(name), name: name, acknowledges: false), attempt: 1,
                item: Sequenced(sequence: 0, record: record))
            return PeerMessage.work(work).encoded
        }
        let isSame: Bool = encoding("cafe\u{301}") == encoding("caf\u{E9}")
        #expect(isSame)
    }

    @Test("returns to its sender without the payload if it is a reply")
    func lostReply() {
        let id = RequestID(origin: origin, loop: 0, number: 1)
        let report: PeerMessage? = PeerMessage.reply(id, payload: [1, 2], isLast: true, from: "s").lossReport
        #expect(report?.payloadCount == 0)
    }
}
