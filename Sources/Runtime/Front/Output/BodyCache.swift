import DequeModule
import Dialects
import Model
import NIOCore
import WebSocket

/// The encoded body of a large event (``EventParts``). The output queues of all its receivers share the bytes.
package struct SharedBody {
    package let bytes: WireBytes
    /// Whether the bytes were compressed by ``Deflater``.
    package let isCompressed: Bool

    /// - Parameter compressed: the compressed form of `text`; nil to send `text` as it is.
    package init(_ text: [UInt8], compressed: [UInt8]?) {
        bytes = WireBytes(ByteBuffer(bytes: compressed ?? text), uncompressedSize: text.count)
        isCompressed = compressed != nil
    }

    /// Builds a WebSocket frame whose payload is `head`, then ``bytes``, then `tail`. The frame is final and unmasked,
    /// and is returned as a list of buffers.
    ///
    /// If ``bytes`` is already compressed, `head` and `tail` are added as uncompressed DEFLATE blocks. The result is
    /// valid DEFLATE data, because ``bytes`` refers to no earlier data and ends at a block boundary.
    package func frame(_ opcode: Opcode, head: [UInt8], tail: [UInt8]) -> [WireBytes] {
        var (sentHead, sentTail) = (head, tail)
        if isCompressed {
            sentHead = Self.storedBlocks(head)
            // A compressed message ends with an empty DEFLATE block, but omits that block's last four bytes, 00 00 FF
            // FF (RFC 7692 §7.2.1). The body was compressed as a whole message, so it lacks these bytes. Add them, and
            // then add `tail`. The final 00 is the shortened empty block that ends the new message.
            if !tail.isEmpty { sentTail = [0x00, 0x00, 0xFF, 0xFF] + Self.storedBlocks(tail) + [0x00] }
        }
        var header: [UInt8] = []
        let count = sentHead.count + bytes.count + sentTail.count
        FrameEncoder.header(opcode, isCompressed: isCompressed, payloadCount: count, into: &header)
        let plainHeaderSize = FrameEncoder.headerSize(payloadCount: head.count + bytes.uncompressedSize + tail.count)
        let start = WireBytes(ByteBuffer(bytes: header + sentHead), uncompressedSize: plainHeaderSize + head.count)
        let end = WireBytes(ByteBuffer(bytes: sentTail), uncompressedSize: tail.count)
        return [start, bytes, end].filter { $0.count > 0 }
    }

    /// Returns `head`, this body and `tail` as buffers, without a WebSocket frame. Empty buffers are left out.
    package func buffers(head: [UInt8], tail: [UInt8]) -> [WireBytes] {
        [WireBytes(head), bytes, WireBytes(tail)].filter { $0.count > 0 }
    }

    /// Wraps bytes in DEFLATE blocks without compression (RFC 1951 §3.2.4).
    private static func storedBlocks(_ bytes: [UInt8]) -> [UInt8] {
        var blocks: [UInt8] = []
        for start in stride(from: 0, to: bytes.count, by: Int(UInt16.max)) {
            let block = bytes[start...].prefix(Int(UInt16.max))
            let (low, high) = (UInt8(block.count & 0xFF), UInt8(block.count >> 8))
            blocks += [0x00, low, high, ~low, ~high]
            blocks += block
        }
        return blocks
    }
}

/// A cache of the large events that an event loop has recently encoded. Only that loop may use it.
///
/// Normally, the loop encodes a message once and sends it to all subscribers together. But it serves some receivers
/// separately: filtered subscriptions, groups, consumers, and clients that are catching up. With this cache, they also
/// share one encoded copy of the body.
package struct BodyCache {
    /// The maximum number of bodies. Above it, the oldest body is dropped.
    package static let entryLimit = 64
    /// The maximum size of the cache: 16 MiB, counting both the encoded bodies and their original messages. Above this
    /// size, the oldest bodies are dropped. The newest body always stays.
    ///
    /// A compressed body counts with its uncompressed size, because compressed sizes must stay secret (see
    /// ``WireBytes``). The metrics show when the cache overflows. If the cache counted compressed sizes, an attacker
    /// could work them out from the metrics.
    package static let byteLimit = 16 << 20
    /// In a critical memory shortage, a message gets no further body once it has this many, or once they take this many
    /// bytes. The first few are allowed, because thousands of receivers may share each of them.
    private static let shortageLimit = (bodies: 8, bytes: 4 << 20)

    private struct Entry {
        let item: Sequenced
        let encoding: EventEncoding
        let window: DeflateWindow?
        let body: SharedBody

        var byteCount: Int { item.record.payloadCount + body.bytes.uncompressedSize }
    }

    /// Oldest first.
    private var entries = Deque<Entry>()
    private var byteCount = 0

    package init() {}

    /// Returns the body of an event for clients with the compression window `window`; nil if it is not cached.
    package func body(of parts: EventParts, window: DeflateWindow?) -> SharedBody? {
        entries.last { $0.window == window && $0.encoding == parts.body && Self.isSame($0.item, parts.item) }?.body
    }

    /// Whether a message has all the bodies that it may have in a critical memory shortage.
    func hasManyBodies(of item: Sequenced) -> Bool {
        var (bodies, bytes) = (0, 0)
        for entry in entries where Self.isSame(entry.item, item) {
            bodies += 1
            bytes += entry.body.bytes.uncompressedSize
        }
        return bodies >= Self.shortageLimit.bodies || bytes >= Self.shortageLimit.bytes
    }

    package mutating func insert(_ body: SharedBody, of parts: EventParts, window: DeflateWindow?) {
        let entry = Entry(item: parts.item, encoding: parts.body, window: window, body: body)
        entries.append(entry)
        byteCount += entry.byteCount
        while entries.count > Self.entryLimit || (byteCount > Self.byteLimit && entries.count > 1) {
            byteCount -= entries.removeFirst().byteCount
        }
    }

    /// Whether two items result in the same event.
    ///
    /// Comparing local sequence numbers is not enough, because different events can have the same number:
    /// - All messages that are delivered through groups have the number 0.
    /// - If an update hides a table row from a subscriber, that subscriber gets a deletion event with the update's
    ///   number.
    private static func isSame(_ left: Sequenced, _ right: Sequenced) -> Bool {
        guard left.isSnapshot == right.isSnapshot, left.number == right.number else { return false }
        let (left, right) = (left.record, right.record)
        if left === right { return true }
        // Also compare `formerPayload`, the last value of a deleted row. Two copies of one message can differ in this
        // field, because a live message has it and a message from the log does not.
        return left.time == right.time && left.origin == right.origin && left.body == right.body
            && left.message?.formerPayload == right.message?.formerPayload
    }
}
