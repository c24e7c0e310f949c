import Broker
import Dialects
import Model
import Testing

@Suite("A Centrifugo conversation")
struct CentrifugoConversationTests {
    /// Accepts every token.
    private final class Authority: CentrifugoAuthority {
        let settings = CentrifugoSettings()

        func claims(of token: String, isForSubscription: Bool) throws(Refusal) -> [UInt8]? { Array("{}".utf8) }

        func principal(user: String, claims: [UInt8]?, at now: WallTime) throws(Refusal) -> Principal {
            Principal(user: user, roles: [])
        }
    }

    @Test("closes the connection if the broker refuses to end a subscription")
    func refusedUnsubscribe() {
        var context = ConversationContext(node: "a", cluster: "c") { WallTime(milliseconds: 0) }
        context.centrifugo = Authority()
        let conversation = CentrifugoConversation(context, query: "")
        let exchanges: [(command: String, reply: Reply)] = [
            (#"{"id":1,"connect":{"token":"a"}}"#, .authenticated(Principal(user: "", roles: []))),
            (#"{"id":2,"unsubscribe":{"channel":"a"}}"#, .refused(.rateLimited)),
        ]
        var codes: [UInt16] = []
        for (command, reply) in exchanges {
            for case .request(let request) in conversation.steps(for: Array(command.utf8)) {
                for case .close(let code, _) in conversation.steps(for: reply, to: request.reference) {
                    codes.append(code)
                }
            }
        }
        #expect(codes == [3013])
    }

    @Test("verifies one token per turn, and keeps the order of the commands", arguments: [false, true])
    func tokensTakeTurns(isSentEarly: Bool) throws {
        var context = ConversationContext(node: "a", cluster: "c") { WallTime(milliseconds: 0) }
        context.centrifugo = Authority()
        let conversation = CentrifugoConversation(context, query: "")
        var references: [RequestReference] = []
        /// Returns one word for each step.
        func record(_ steps: [DialectStep]) -> [String] {
            steps.compactMap { step in
                switch step {
                case .request(let request):
                    references.append(request.reference)
                    if case .assume = request.command { return "token" }
                    return "other"
                case .yield: return "yield"
                default: return nil
                }
            }
        }
        let refresh = #"{"id":2,"refresh":{"token":"a"}}"#
        let frame = Array([refresh, #"{"id":3,"rpc":{"method":"a"}}"#, refresh].joined(separator: "\n").utf8)

        _ = record(conversation.steps(for: Array(#"{"id":1,"connect":{"token":"a"}}"#.utf8)))
        let connect = try #require(references.first)
        var words = isSentEarly ? record(conversation.steps(for: frame)) : []
        words += record(conversation.steps(for: .authenticated(Principal(user: "", roles: [])), to: connect))
        if !isSentEarly { words += record(conversation.steps(for: frame)) }

        #expect(words == ["yield"])
        #expect(record(conversation.stepsAfterYield()) == ["token", "other", "yield"])
        #expect(record(conversation.stepsAfterYield()) == ["token"])
    }

    @Test("runs the commands that wait for a turn before a malformed frame closes the connection")
    func malformedFrameWaits() {
        var context = ConversationContext(node: "a", cluster: "c") { WallTime(milliseconds: 0) }
        context.centrifugo = Authority()
        let conversation = CentrifugoConversation(context, query: "")
        for case .request(let request) in conversation.steps(for: Array(#"{"id":1,"connect":{"token":"a"}}"#.utf8)) {
            _ = conversation.steps(for: .authenticated(Principal(user: "", roles: [])), to: request.reference)
        }
        let call = #"{"id":3,"rpc":{"method":"a"}}"#
        let frames = [#"{"id":2,"refresh":{"token":"a"}}"#, call, "[]", call]

        var steps = frames.flatMap { conversation.steps(for: Array($0.utf8)) }
        steps += conversation.stepsAfterYield()

        let words = steps.map { step -> String in
            switch step {
            case .yield: "yield"
            case .request: "request"
            case .close(let code, _): "close \(code)"
            default: "other"
            }
        }
        #expect(words == ["yield", "request", "request", "close 3501"])
    }

    @Test("counts a waiting command at its decoded size, until the command runs")
    func waitingCommandIsCounted() {
        var context = ConversationContext(node: "a", cluster: "c") { WallTime(milliseconds: 0) }
        context.centrifugo = Authority()
        let conversation = CentrifugoConversation(context, query: "")
        let values: [String] = (0..<1_000).map { "\"\($0)\"" }
        let list: String = values.joined(separator: ",")
        let command = #"{"id":2,"subscribe":{"channel":"a","tf":{"key":"k","cmp":"in","vals":[\#(list)]}}}"#
        // Each value takes at most 6 bytes in the frame, but becomes an array with a header of 32 bytes.
        let leastBytes: Int = values.count * 32

        let connectSteps = conversation.steps(for: Array(#"{"id":1,"connect":{"token":"a"}}"#.utf8))
        _ = conversation.steps(for: Array(command.utf8))
        #expect(conversation.heldBytes > leastBytes)

        for case .request(let request) in connectSteps {
            _ = conversation.steps(for: .authenticated(Principal(user: "", roles: [])), to: request.reference)
        }
        #expect(conversation.heldBytes > leastBytes, "a reply must not run the command")
        _ = conversation.stepsAfterYield()
        #expect(conversation.heldBytes == 0)
    }
}
