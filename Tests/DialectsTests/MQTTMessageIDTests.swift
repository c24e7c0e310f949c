import Broker
import Dialects
import Model
import Testing

/// A connection that resumes a persistent session, and whose saves succeed at once.
private final class Connection {
    private let conversation = MQTTConversation(ConversationContext(node: "a", cluster: "c") { time.wall })
    /// The session's last saved state.
    private(set) var state: [UInt8]

    init(_ name: String, state: [UInt8]) {
        self.state = state
        let principal = Principal(user: "ann", roles: [])
        _ = conversation.steps(for: .opened(session: name, principal, authenticateWithin: nil), on: nil)
        _ = conversation.steps(forBinary: [0x10, 13, 0, 4, 0x4D, 0x51, 0x54, 0x54, 4, 0, 0, 0, 0, 1, 0x70])
        let consumer = OpenedConsumer(isResumed: !state.isEmpty, generation: 0, subscriptions: [], state: state)
        _ = conversation.steps(for: .consumer(.opened(consumer)), to: RequestReference(id: nil, method: "connect"))
    }

    /// Sends a PUBLISH with QoS 2, and returns the message id that the broker gets.
    func publish(id: UInt8, isResent: Bool = false) throws -> String {
        let packet: [UInt8] = [isResent ? 0x3C : 0x34, 5, 0, 1, 0x61, 0, id]
        var steps: [DialectStep] = conversation.steps(forBinary: packet) ?? []
        var messageID: String?
        while !steps.isEmpty {
            guard case .request(let request) = steps.removeFirst() else { continue }
            if case .publish(let publish) = request.command { messageID = publish.messageID }
            guard case .consumer(.setState(let saved)) = request.command else { continue }
            state = saved
            steps += conversation.steps(for: .consumer(.done), to: request.reference)
        }
        return try #require(messageID)
    }
}

@Suite("The ids of QoS 2 messages")
struct MQTTMessageIDTests {
    @Test("differ between two connections that continue from the same state")
    func newMessages() throws {
        let old = Connection("old", state: [])
        _ = try old.publish(id: 1)
        let (first, second) = (Connection("first", state: old.state), Connection("second", state: old.state))
        var ids: Set<String> = []
        for connection in [old, first, second] {
            ids.insert(try connection.publish(id: 2))
            ids.insert(try connection.publish(id: 3))
        }
        #expect(ids.count == 6)
    }

    @Test("stay the same for resent messages, even if the new connection has missed the last save")
    func resentMessages() throws {
        let earliest = Connection("earliest", state: [])
        _ = try earliest.publish(id: 1)
        let old = Connection("old", state: earliest.state)
        let saved: String = try old.publish(id: 2)
        let new = Connection("new", state: old.state)
        let missed: String = try old.publish(id: 3)
        let resent: [String] = [try new.publish(id: 2, isResent: true), try new.publish(id: 3, isResent: true)]
        #expect(resent == [saved, missed])
    }
}
