import Model
import Testing

@Suite("A topic's name")
struct TopicNameTests {
    @Test("gives the name of its dead-letter topic, and can be derived from that name")
    func deadLetters() throws {
        let name = try TopicName("a/b")
        let letters = try #require(name.deadLetters)
        #expect(letters == (try TopicName("$dead/a/b")) && letters.isSystem && letters.deadLetterSource == name)
        #expect(name.deadLetterSource == nil)
        #expect(try TopicName("$dead/").deadLetterSource == nil && TopicName("$deaf/a").deadLetterSource == nil)
    }

    @Test("has no dead-letter topic if that name would be too long in bytes")
    func tooLong() throws {
        let longest = try TopicName(String(repeating: "ü", count: 124) + "x")
        #expect(longest.text.utf8.count == TopicName.maximumLengthWithDeadLetters)
        #expect(longest.deadLetters?.text.utf8.count == TopicName.maximumLength)
        #expect(try TopicName(longest.text + "x").deadLetters == nil)
    }

    @Test("equals its other Unicode spellings, with the same hash and the same place in the order")
    func orderOfSpellings() throws {
        let (before, after) = (try TopicName("A"), try TopicName("\u{10FFFF}"))
        for (composed, other) in [("K", "\u{212A}"), ("\u{E9}", "e\u{301}"), ("\u{915}\u{93C}", "\u{958}")] {
            let (left, right) = (try TopicName(composed), try TopicName(other))
            #expect(Set([left, right]).count == 1 && !(left < right) && !(right < left))
            #expect(before < left && before < right && left < after && right < after)
            #expect(try TopicFilter(composed + "/#").matches(right) && TopicFilter(other + "/#").matches(left))
        }
    }

    @Test("sorts by its normalized form, also if its bytes start with another name")
    func order() throws {
        // Normalization moves U+0301 in front of U+0345.
        let names = try ["x", "x\u{345}\u{301}", "x\u{302}", "x\u{345}", "y"].map { try TopicName($0) }
        for left in names.indices {
            for right in names.indices { #expect((names[left] < names[right]) == (left < right)) }
        }
    }

    @Test("is the same key in every Unicode spelling, also when it comes from a filter")
    func spellings() throws {
        let texts = ["K/é", "\u{212A}/é", "K/e\u{301}"]
        let names = try texts.map { try TopicName($0) } + texts.compactMap { try TopicFilter($0).exact }
        #expect(names.count == 6 && Set(names).count == 1)
        let filters = try texts.map { try TopicFilter($0) } + names.map { TopicFilter($0) }
        let wildcards = try texts.map { try TopicFilter($0 + "/#") }
        #expect(Set(filters).count == 1 && Set(wildcards).count == 1)
    }
}
