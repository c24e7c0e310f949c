import Model
import Testing

@Suite("The memory of a message")
struct MessageMemoryTests {
    @Test("includes long names and ids, but not short ones", arguments: [1, 255])
    func names(length: Int) throws {
        let text = String(repeating: "x", count: length)
        let message = Message(
            topic: try TopicName(text), generation: 1, offset: 1, event: text, key: text, publisher: text, source: text,
            messageID: text, expiry: nil, payload: [48],
            metadata: MessageMetadata(contentType: .json, excludedSession: text))
        #expect(message.memorySize == (length == 1 ? 1 : 1 + 7 * 255 - 128))
    }
}
