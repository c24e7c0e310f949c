import Dialects
import Model
import NIOCore
import Runtime
import Testing
import WebSocket

@Suite("The shared body of a large event")
struct BodyCacheTests {
    private let encoding = EventEncoding(id: 200) { $0.record.message?.payload ?? [] }
    private let body = SharedBody([1], compressed: nil)

    private func parts(_ payload: [UInt8], time: UInt64 = 1, isSnapshot: Bool = false) throws -> EventParts {
        let message = Message(
            topic: try TopicName("t"), generation: 1, offset: 1, event: "e", key: nil, publisher: "", source: "",
            messageID: nil, expiry: nil, payload: payload)
        let record = Record(
            origin: Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1)), slot: .system, position: 0,
            time: HybridTime(milliseconds: time), seen: 0, body: .message(message))
        var item = Sequenced(sequence: 0, record: record)
        item.isSnapshot = isSnapshot
        return EventParts(item, body: encoding)
    }

    @Test("is found for a copy of its message, and for no other message, encoding or window")
    func lookup() throws {
        var cache = BodyCache()
        let first = try parts([1])
        cache.insert(body, of: first, window: nil)
        #expect(cache.body(of: try parts([1]), window: nil) != nil)
        #expect(cache.body(of: first, window: .standard) == nil)
        let message = try #require(first.item.record.message)
        let withFormer = Sequenced(sequence: 0, record: first.item.record.with(.message(message.withFormer([2]))))
        let others = [
            try parts([2]), try parts([1], time: 2), try parts([1], isSnapshot: true),
            EventParts(first.item.numbered(1), body: encoding), EventParts(first.item, body: .none),
            EventParts(withFormer, body: encoding),
        ]
        for other in others { #expect(cache.body(of: other, window: nil) == nil) }
    }

    @Test("is dropped when the cache has too many bodies or bytes, unless it is the newest")
    func limits() throws {
        var cache = BodyCache()
        let small = try (0...BodyCache.entryLimit).map { try parts([1], time: UInt64($0)) }
        for each in small { cache.insert(body, of: each, window: nil) }
        #expect(small.indices.filter { cache.body(of: small[$0], window: nil) == nil } == [0])
        let huge = try parts([UInt8](repeating: 0, count: BodyCache.byteLimit))
        cache.insert(body, of: huge, window: nil)
        #expect(cache.body(of: huge, window: nil) != nil)
        #expect(small.allSatisfy { cache.body(of: $0, window: nil) == nil })
    }

    @Test("forms one frame with any head and tail", arguments: [false, true], [0, 1, 65_535, 65_536])
    func frames(isCompressed: Bool, count: Int) throws {
        let text = Array(String(repeating: "large ", count: 1_000).utf8)
        var deflater = Deflater(window: .standard)
        let body = SharedBody(text, compressed: isCompressed ? deflater.compress(text) : nil)
        let own = [UInt8](repeating: 7, count: count)
        var assembler = MessageAssembler(role: .client, acceptsCompressed: true)
        for (head, tail) in [(own, []), ([], own), (own, own)] as [([UInt8], [UInt8])] {
            var frame = ByteBuffer()
            let pieces = body.frame(.binary, head: head, tail: tail)
            for piece in pieces { frame.writeImmutableBuffer(piece.buffer) }
            let plain = SharedBody(text, compressed: nil).frame(.binary, head: head, tail: tail)
            let plainSize = plain.reduce(0) { $0 + $1.buffer.readableBytes }
            #expect(pieces.reduce(0) { $0 + $1.uncompressedSize } == plainSize)
            var events: [MessageEvent] = []
            _ = try frame.withUnsafeReadableBytes { try assembler.assemble($0, pausingAfter: .max, into: &events) }
            #expect(events == [.binary(head + text + tail)])
        }
    }
}
