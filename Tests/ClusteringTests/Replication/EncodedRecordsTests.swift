import Clustering
import Model
import Testing

@Suite("The records that are encoded once for all peers")
struct EncodedRecordsTests {
    @Test(
        "give each peer the same frames as a separate encoding, and stay within their limit",
        arguments: [10, 50_000, 300_000, 1 << 20])
    func sameFrames(payloadSize: Int) throws {
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let topic = try TopicName("a")
        var tail = RecordTail(limit: .max, coveredFrom: 1, positions: [])
        for number in 1...UInt64(8) {
            let message = Message(
                topic: topic, generation: 1, offset: number, event: "", key: nil, publisher: "", source: "",
                messageID: nil, expiry: nil, payload: [UInt8](repeating: 1, count: payloadSize))
            let record = Record(
                origin: origin, slot: Slot(of: topic), position: number, time: .zero, seen: 0, body: .message(message))
            tail.append(Sequenced(sequence: number, record: record))
        }
        var encoded = EncodedRecords()
        for index in [0, 1, 2, 0, 1, 2, 3, 4, 5, 6, 7, 3, 7, 5, 5] {
            var shared = FrameBody(version: WireVersions.spoken.highest, frameLimit: 1 << 20)
            var separate = shared
            encoded.append(recordAt: index, of: tail, to: &shared)
            separate.append(.record(tail[index].record))
            let isSame = shared.bytes == separate.bytes && shared.refused == separate.refused
            #expect(isSame && encoded.byteCount <= EncodedRecords.byteLimit, "record \(index)")
        }
    }
}
