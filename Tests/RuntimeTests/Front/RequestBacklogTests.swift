import Broker
import Model
import Runtime
import Testing

@Suite("The requests and replies that wait for a loop")
struct RequestBacklogTests {
    private let backlog = RequestBacklog(limit: 2)
    private let id = RequestID(origin: Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1)), loop: 0, number: 7)

    private var delivery: DeliveryID { DeliveryID(origin: id.origin, loop: 3, number: 9) }

    private func outcome(_ message: PeerMessage) -> String {
        switch backlog.admit(message) {
        case .counted: "counted"
        case .exempt: "exempt"
        case .dropped: "dropped"
        case .replaced(.failed(id, _, let session)): "failed \(session)"
        case .declined(.deliveryDeclined(delivery, "s"), id.origin.node, 3): "declined"
        case .replaced, .declined: "other"
        }
    }

    private func reply(from session: String) -> PeerMessage { .reply(id, payload: [49], isLast: false, from: session) }

    @Test("are dropped at the limit, until the loop has taken one")
    func limit() {
        let cancellation = PeerMessage.withdrawn(id, from: ConnectionID(index: 1, generation: 1), session: "s")
        #expect([cancellation, cancellation, cancellation].map(outcome) == ["counted", "counted", "dropped"])
        #expect(outcome(.unanswered(id, .busy, from: "s")) == "exempt")
        backlog.release(.other)
        #expect([cancellation, cancellation].map(outcome) == ["counted", "dropped"])
    }

    @Test("are not crowded out by the parts of a long answer")
    func longAnswer() {
        #expect(["a", "a", "a"].map(reply(from:)).map(outcome) == ["counted", "counted", "failed a"])
        let last = PeerMessage.reply(id, payload: [49], isLast: true, from: "b")
        let cancellation = PeerMessage.withdrawn(id, from: ConnectionID(index: 1, generation: 1), session: "s")
        #expect([last, .failed(id, "no", from: "c"), cancellation].map(outcome) == ["counted", "counted", "dropped"])
        backlog.release(.part)
        #expect([cancellation, reply(from: "d")].map(outcome) == ["dropped", "counted"])
    }

    @Test("include one error for each answer that has lost a part")
    func droppedReplies() {
        let replies = ["a", "a", "a", "a", "b"].map(reply(from:))
        #expect(replies.map(outcome) == ["counted", "counted", "failed a", "dropped", "failed b"])
        backlog.release(failure: .droppedReply(to: id, from: "a"))
        #expect(["a", "b"].map(reply(from:)).map(outcome) == ["failed a", "dropped"])
    }

    @Test("are not crowded out by group messages, which go back to their group, or by reports of timeouts")
    func groupMessages() throws {
        let member = ConnectionID(index: 1, generation: 1)
        let key = GroupKey(topic: try TopicName("t"), name: "g", acknowledges: true)
        let message = Message(
            topic: key.topic, generation: 1, offset: 1, event: "e", key: nil, publisher: "alice", source: "s",
            messageID: nil, expiry: nil, payload: [49])
        let record = Record(
            origin: id.origin, slot: .system, position: 0, time: HybridTime(milliseconds: 1), seen: 0,
            body: .message(message))
        let work = PeerMessage.work(
            GroupDelivery(
                id: delivery, connection: member, session: "s", key: key, attempt: 1,
                item: Sequenced(sequence: 0, record: record)))
        let timeout = PeerMessage.ackTimedOut(delivery, from: member, session: "s")
        #expect([work, work, work].map(outcome) == ["counted", "counted", "declined"])
        #expect([timeout, timeout, timeout].map(outcome) == ["counted", "counted", "dropped"])
        #expect(outcome(.withdrawn(id, from: member, session: "s")) == "counted")
        backlog.release(.groupMessage)
        #expect([timeout, work, work].map(outcome) == ["dropped", "counted", "declined"])
    }
}
