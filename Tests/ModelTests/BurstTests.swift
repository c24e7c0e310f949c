import Model
import Testing

@Suite("A burst")
struct BurstTests {
    private func item(
        _ number: UInt64, topic: String = "a", node: UInt64 = 1, generation: UInt32 = 1, position: UInt64? = nil,
        offset: UInt64? = nil, time: UInt64? = nil, seen: UInt64 = 1, id: String? = nil, expiry: WallTime? = nil
    ) throws -> Sequenced {
        let message = Message(
            topic: try TopicName(topic), generation: generation, offset: offset ?? number, event: "", key: nil,
            publisher: "", source: "", messageID: id, expiry: expiry, payload: [])
        let record = Record(
            origin: Origin(node: NodeID(rawValue: node), epoch: Epoch(rawValue: 1)), slot: Slot(of: try TopicName("a")),
            position: position ?? number, time: HybridTime(rawValue: time ?? number), seen: seen,
            body: .message(message))
        return Sequenced(sequence: number, record: record)
    }

    @Test("covers consecutive messages of one partition")
    func consecutive() throws {
        let batch = try [item(1), item(2), item(3)]
        #expect(batch.endOfBurst(from: 0) == 3)
        #expect(batch.endOfBurst(from: 2) == 3)
    }

    @Test("ends before a message that needs a lookup or a check of its own")
    func ends() throws {
        let others = try [
            item(3, topic: "b"), item(3, node: 2), item(3, generation: 2), item(3, position: 0), item(3, position: 2),
            item(3, offset: 2), item(3, time: 1), item(3, seen: 2), item(3, id: "id"),
            item(3, expiry: WallTime(milliseconds: 1)),
        ]
        for other in others { #expect(try [item(1), item(2), other].endOfBurst(from: 0) == 2) }
    }
}
