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

    @Test("hold at most 16 MiB of replies each")
    func limitPages() {
        let bench = GraphQLBench().initialised()
        var fields = ""
        for number in 1...30 { fields += #"h\#(number): history(topic: \"chat\", last: 1) { more } "# }
        let large = message(String(repeating: "7", count: 1_000_000))
        let page = TopicPage(messages: [large], cursor: Cursor([partition: 7]), more: false)
        _ = bench.send(#"{"type":"subscribe","id":"1","payload":{"query":"{ \#(fields) }"}}"#)

        for _ in 1...29 { _ = bench.answer(.history(name("chat"), page)) }
        #expect(bench.conversation.heldBytes < 18_000_000)
        let response: String = bench.answer(.history(name("chat"), page)).joined()
        #expect(response.contains(#""h16":{"more":false},"h17":null"#))
        #expect(response.contains("exceed 16 MiB"))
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
