import Broker
import Model
import Runtime
import Testing

@Suite("The requests and replies that wait for a loop")
struct RequestBacklogTests {
    private let backlog = RequestBacklog(limit: 2)
    private let id = RequestID(origin: Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1)), loop: 0, number: 7)

    private func outcome(_ message: PeerMessage) -> String {
        switch backlog.admit(message) {
        case .counted: "counted"
        case .exempt: "exempt"
        case .dropped: "dropped"
        case .replaced(.failed(id, _, let session)): "failed \(session)"
        case .replaced: "other"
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
}
