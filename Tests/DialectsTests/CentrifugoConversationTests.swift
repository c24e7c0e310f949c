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
}
