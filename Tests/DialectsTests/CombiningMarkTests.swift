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
        let marks = String(repeating: "\u{301}\u{316}", count: 60)
        // The names differ only in their last two marks, so Swift must normalize them for each comparison.
        let accents = (UInt16(0x300)..<0x30A).map { String(decoding: [$0], as: UTF16.self) }
        /// The CPU time for 400 names, if the client repeats a message with `count` names.
        func cost(namesPerMessage count: Int) -> Duration {
            let bench = GraphQLBench(path: "/ws", subprotocol: nil)
            _ = bench.open()
            let names = (0..<count).map { #""a\#(marks)\#(accents[$0 / 10])\#(accents[$0 % 10])""# }
            let message = #"{"type":"subscribe","data":{"events":[\#(names.joined(separator: ","))]}}"#
            return cpuTime { for _ in 0..<400 / count { _ = bench.send(message) } }
        }
        // Both costs are about equal on any machine, unless each name is compared with all others. A disturbance can
        // only add time, so the lowest results count.
        var (short, long) = (Duration.seconds(3_600), Duration.seconds(3_600))
        for _ in 0..<10 {
            short = min(short, cost(namesPerMessage: 5))
            long = min(long, cost(namesPerMessage: 100))
        }
        #expect(long < short * 3)
    }
}
