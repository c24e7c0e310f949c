import Broker
import Dialects
import Testing

@Suite("A client's text with many combining marks")
struct CombiningMarkTests {
    /// A single character of 20 KB.
    private let name = "a" + String(repeating: "\u{301}", count: 10_000)

    @Test("is quoted only in part in an error at /live")
    func live() throws {
        let told = try #require(LiveBench().refusal(#"{"method":"\#(name)"}"#))
        #expect(told.utf8.count < 2_000)
    }

    @Test("is quoted only in part in an error of other protocols", arguments: ["/ws", "/api/v1/stream"])
    func others(path: String) {
        let bench = GraphQLBench(path: path, subprotocol: nil)
        _ = bench.open()
        _ = bench.send(#"{"type":"\#(name)"}"#)
        guard case .refuse(let refusal)? = bench.requests.first?.request.command else {
            Issue.record("the message was not refused")
            return
        }
        #expect(refusal.sentence.utf8.count < 2_000)
    }
}
