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

@Suite("The memory of a change to a topic")
struct TopicChangeMemoryTests {
    @Test("includes the names of the topic and its owner")
    func names() throws {
        let (name, owner) = (try TopicName(String(repeating: "t", count: 200)), String(repeating: "o", count: 10_000))
        let changes: [TopicChange] = [
            .created(
                name, generation: 1, kind: .stream, durability: .disk, owner: owner, groups: [],
                settings: TopicSettings()),
            .changed(name, generation: 1, revision: 1, settings: TopicSettings(), owner: owner),
            .destroyed(name, generation: 1),
        ]
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let sizes = changes.map {
            Record(origin: origin, slot: .system, position: 1, time: .zero, seen: 0, body: .topic($0)).payloadCount
        }
        #expect(sizes == [10_200, 10_200, 200])
    }
}
