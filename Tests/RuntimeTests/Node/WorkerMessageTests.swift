import Runtime
import Testing

@Suite("A message from a query's worker")
struct WorkerMessageTests {
    private static let largest: [UInt8] = Array(repeating: 0xFF, count: 9) + [1]

    /// A report with one row of one column, which holds the encoded `value`.
    private static func report(_ value: [UInt8]) -> [UInt8] { [4, 1] + value + [0, 0, 0] }

    private static func json(_ text: String) -> [UInt8] { [5, UInt8(text.utf8.count)] + Array(text.utf8) }

    private static let valid: [[UInt8]] = [
        // Reads: the newest 16 messages of topic 1 between two times, and the messages after an empty cursor.
        [0, 2, 16, 1, 1, 5, 1, 9, 100], [0, 3, 0, 0, 0, 0, 1],
        // Memory: reserve and release.
        [1, 0x80, 0x01], [2, 7],
        // A result with the column "a", which reserves the field name "b".
        [3, 1, 1, 0x61, 2, 1, 1, 0x62, 0, 1],
        // A report with an integer, its origin, the figures of one topic, and the failure "x".
        [4, 1, 2, 7, 1, 1, 2, 3, 4, 5, 1, 6, 7, 3, 1, 0x78],
        report([0]), report([1, 1]), report([3, 0, 0, 0, 0, 0, 0, 0, 0]), report([4, 1, 0x61]),
        report(json("[{}]")), report([6, 1, 0xFF]),
    ]

    private static let forged: [(String, [UInt8])] = [
        ("an unknown kind", [5]),
        ("a topic beyond the limit", [0, 0, 65, 0, 0, 1]),
        ("a batch of 8,193 messages", [0, 0, 0, 0, 0, 0x81, 0x40]),
        ("the newest 8,193 messages", [0, 2, 0x81, 0x40, 0, 0, 0, 1]),
        ("a huge reservation", [1] + largest),
        ("a huge release", [2] + largest),
        ("a huge number of columns", [3] + largest),
        ("an unknown role of a column", [3, 1, 1, 0x61, 3, 0, 0]),
        ("a huge number of reserved names", [3, 0] + largest),
        ("a name reserved for a huge column number", [3, 0, 1, 1, 0x62] + largest + [0]),
        ("a huge number of rows", [4] + largest),
        ("a huge figure", [4, 0, 1] + largest + [0, 0]),
        ("an unknown state", [4, 0, 0, 4]),
        ("an unknown kind of value", report([7])),
        ("a huge value", report([6] + largest)),
        ("a text that is not UTF-8", report([4, 1, 0xFF])),
        ("incomplete JSON", report(json("{"))),
        ("JSON that ends its row", report(json("[]],[1"))),
    ]

    private func decoded(_ bytes: [UInt8], columns: Int = 1) -> WorkerMessage? {
        try? WorkerMessage(decoding: bytes, columns: columns)
    }

    @Test("is accepted only if it is complete and nothing follows it")
    func truncated() {
        for bytes in Self.valid {
            #expect(decoded(bytes)?.encoded == bytes)
            #expect(decoded(bytes + [0]) == nil, "\(bytes)")
            for count in bytes.indices { #expect(decoded(Array(bytes[..<count])) == nil, "\(bytes), \(count)") }
        }
    }

    @Test("is refused if it is forged")
    func forgeries() {
        for (name, bytes) in Self.forged { #expect(decoded(bytes) == nil, "\(name)") }
        #expect(decoded(Self.report([]), columns: 0) == nil, "a row before the columns are known")
    }

    @Test("is refused or can be encoded again if any byte is replaced")
    func replaced() {
        let replacements = (0...UInt8.max).map { [$0] } + [Self.largest]
        for bytes in Self.valid {
            for index in bytes.indices {
                for replacement in replacements {
                    var changed = bytes
                    changed.replaceSubrange(index...index, with: replacement)
                    guard let message = decoded(changed) else { continue }
                    #expect(decoded(message.encoded) != nil, "\(changed)")
                }
            }
        }
    }
}
