import Model
import Testing

@Suite("The key of a duplicate")
struct RepeatKeyTests {
    private func key(
        topic: String = "news", publisher: String = "ab", id: String = "c", payload: [UInt8] = [1]
    ) throws -> RepeatKey? {
        Draft(
            topic: try TopicName(topic), event: "message", key: nil, publisher: publisher, source: "session",
            messageID: id, timeToLive: nil, payload: payload
        ).repeatKey
    }

    @Test("has a fixed size, however long the names are")
    func size() { #expect(MemoryLayout<RepeatKey>.size == 16) }

    @Test("differs if the topic, the publisher, the id or the content differs")
    func differences() throws {
        let keys = try [
            key(), key(topic: "other"), key(publisher: "other"), key(id: "other"), key(payload: [2]),
            key(publisher: "a", id: "bc"), key(topic: "newsa", publisher: "b"),
        ]
        #expect(Set(keys).count == keys.count)
    }

    @Test("is the same for two spellings of one topic name")
    func spellings() throws { #expect(try key(topic: "caf\u{E9}") == key(topic: "cafe\u{301}")) }

    @Test("ignores the content of a message that a node publishes")
    func ownMessages() throws { #expect(try key(publisher: "$schedule") == key(publisher: "$schedule", payload: [2])) }
}
