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
}
