import Broker
import Dialects
import Model
import Testing

@Suite("GraphQL operations whose replies arrive together")
struct GraphQLTurnTests {
    @Test("continue one at a time")
    func takeTurns() {
        let conversation = GraphQLBench().initialised().conversation
        var references: [RequestReference] = []
        for id in 1...2 {
            let text = #"{"type":"subscribe","id":"\#(id)","payload":{"query":"{topics{name}}"}}"#
            for case .request(let request) in conversation.steps(for: Array(text.utf8)) {
                references.append(request.reference)
            }
        }
        let steps = references.flatMap { conversation.steps(for: .refused(.rateLimited), to: $0) }

        #expect(kinds(of: steps) == ["yield"])
        #expect(kinds(of: conversation.stepsAfterYield()) == ["send", "send", "yield"])
        #expect(kinds(of: conversation.stepsAfterYield()) == ["send", "send"])
    }

    @Test("count the pages of history that they hold")
    func countPages() {
        let bench = GraphQLBench().initialised()
        let query = #"{ a: history(topic: \"chat\") { more } b: history(topic: \"chat\") { more } }"#
        _ = bench.send(#"{"type":"subscribe","id":"1","payload":{"query":"\#(query)"}}"#)
        let large = message(String(repeating: "7", count: 500_000))
        let page = TopicPage(messages: [large], cursor: Cursor([partition: 7]), more: false)

        _ = bench.answer(.history(name("chat"), page))
        #expect(bench.conversation.heldBytes > 500_000)
        _ = bench.answer(.history(name("chat"), TopicPage()))
        #expect(bench.conversation.heldBytes == 0)
    }

    private func kinds(of steps: [DialectStep]) -> [String] {
        steps.map { step in
            switch step {
            case .send: "send"
            case .yield: "yield"
            default: "other"
            }
        }
    }
}
