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

    @Test("holds every combination of expiry, row and former payload", arguments: 0..<8)
    func rareFields(mask: Int) throws {
        let expiry = mask & 1 == 0 ? nil : WallTime(milliseconds: 5)
        let row = mask & 2 == 0 ? nil : RowVersion(revision: 3)
        let former: [UInt8]? = mask & 4 == 0 ? nil : [49]
        let message = Message(
            topic: try TopicName("a"), generation: 1, offset: 1, event: "", key: nil, publisher: "", source: "",
            messageID: nil, expiry: expiry, payload: [48], row: row, formerPayload: former)
        #expect(message.expiry == expiry && message.row == row && message.formerPayload == former)
    }
}
