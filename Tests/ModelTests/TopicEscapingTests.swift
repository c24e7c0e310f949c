import Model
import Testing

@Suite("An escaped topic name")
struct TopicEscapingTests {
    @Test(
        "changes only what Roost forbids",
        arguments: [
            ("a/b c/é", "a/b c/é"), ("dialog#1,2", "dialog%231%2C2"), ("50%/a%20b", "50%/a%20b"), ("%2C", "%252C"),
            ("é/e\u{301}", "é/e%CC%81"), ("\u{85}+", "%C2%85%2B"), ("q,\u{327}", "q%2C%CC%A7"),
            ("q#\u{327}", "q%23\u{327}"),
        ])
    func examples(name: String, escaped: String) throws {
        #expect(try TopicName(escaping: name).text == escaped)
    }

    @Test("is different for different names, and restores every name that fits", arguments: [1 as UInt64, 2])
    func roundTrip(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        let parts = [
            "%", "2", "C", "5", ",", "#", "/", "~", "e", "\u{301}", "é", "😀", String(repeating: "x", count: 124),
        ]
        var names: [TopicName: [UInt8]] = [:]
        for _ in 0..<3_000 {
            let name = (0...random.next() % 9).map { _ in parts.randomElement(using: &random)! }.joined()
            let (topic, bytes) = (try TopicName(escaping: name), Array(name.utf8))
            try #require(topic.text.isComposed, "seed \(seed): \(name)")
            let earlier = names.updateValue(bytes, forKey: topic) ?? bytes
            try #require(earlier == bytes, "seed \(seed): \(name)")
            try #require(topic.isShortened || Array(topic.unescaped.utf8) == bytes, "seed \(seed): \(name)")
        }
    }

    @Test("does not confuse two spellings of a name, however often they are unescaped")
    func spellings() throws {
        let (composed, decomposed) = (try TopicName("%2C\u{E9}"), try TopicName("%2Ce\u{301}"))
        for _ in 0..<2 {
            #expect(composed.unescaped.hasSameBytes(as: ",\u{E9}"))
            #expect(decomposed.unescaped.hasSameBytes(as: decomposed.text))
        }
    }

    /// Topics are stored under these names, so the names must never change.
    @Test(
        "cuts a long name between code points, and ends it with a hash",
        arguments: [
            ("x", 1_024, "xxxx%~SavWW79_fkDHBVCT7S4_118v", 255), (",", 256, "%2C%%~BuqvVWcv60JY__XPxoTMXeGy", 255),
            ("\u{301}\u{316}", 255, "%96%%~V0qGoyKg4duaEpgO4Kkex7xD", 255),
            ("e\u{301}/", 250, "%CC%%~Sq7P0jQfdn6pVV4ZvvZYh66j", 255), ("😀", 70, "😀%~ZGHSj7Sg1MtJcJFH-REygJtf", 254),
        ])
    func longNames(part: String, count: Int, end: String, length: Int) throws {
        let topic = try TopicName(escaping: String(repeating: part, count: count))
        #expect(topic.text.hasSuffix(end) && topic.text.utf8.count == length && topic.isShortened)
    }
}
