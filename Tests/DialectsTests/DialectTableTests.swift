import Dialects
import Testing

@Suite("The table of protocols")
struct DialectTableTests {
    @Test("rejects a long path quickly", arguments: ["/", "a"])
    func longPath(letter: String) {
        let path = "/" + String(repeating: letter, count: 16_000)
        // With 3 ms for each path, as when it is split into characters, this would take 15 s.
        expectNoQuadraticWork {
            for _ in 0..<5_000 { #expect(DialectTable.endpoint(atPath: path, query: "") == nil) }
        }
    }
}
