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

    @Test("is not compared with every other event name at /ws")
    func eventNames() {
        let bench = GraphQLBench(path: "/ws", subprotocol: nil)
        _ = bench.open()
        let marks = String(repeating: "\u{301}\u{316}", count: 62)
        let names = (100..<200).map { #""a\#(marks)\#($0)""# }.joined(separator: ",")
        expectNoQuadraticWork {
            for _ in 0..<200 { _ = bench.send(#"{"type":"subscribe","data":{"events":[\#(names)]}}"#) }
        }
    }
}
