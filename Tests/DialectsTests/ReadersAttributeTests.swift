import Broker
import Dialects
import JSON
import Model
import Testing

@Suite("The attribute readers")
struct ReadersAttributeTests {
    private func parse(users: [String]) throws {
        let text = #"{"users":["\#(users.joined(separator: "\",\""))"]}"#
        _ = try RowDraft.Readers(JSONView(parsing: Array(text.utf8)))
    }

    private func refusal(byteCount: Int) -> Refusal {
        .invalidMessage("the names in \"readers\" total \(byteCount) bytes; the limit is 4096")
    }

    @Test("is refused for its size before its names are normalized")
    func tooLongAsSent() {
        // Normalized, these names would fit.
        let users = (10..<30).map { "\($0)" + String(repeating: "e\u{301}", count: 80) }
        #expect(throws: refusal(byteCount: 20 * 242)) { try parse(users: users) }
    }

    @Test("is refused if normalizing makes it too long")
    func tooLongWhenNormalized() {
        // Normalization splits this letter of 3 bytes into two code points of 3 bytes each.
        let users = (10..<20).map { "\($0)" + String(repeating: "\u{958}", count: 80) }
        #expect(throws: refusal(byteCount: 10 * 482)) { try parse(users: users) }
    }

    @Test("counts a repeated name once")
    func repeatedName() throws {
        try parse(users: [String](repeating: String(repeating: "x", count: 200), count: 100))
    }
}
