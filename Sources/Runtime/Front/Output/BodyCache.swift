import DequeModule
import Dialects
import Model
import NIOCore
import WebSocket

/// The encoded body of a large event (``EventParts``). The output queues of all its receivers share the bytes.
package struct SharedBody {
    package let bytes: WireBytes
    /// Whether the bytes are the result of ``Deflater``.
    package let isCompressed: Bool

    /// - Parameter compressed: the compressed form of `text`; nil to send `text` as it is.
    package init(_ text: [UInt8], compressed: [UInt8]?) {
        bytes = WireBytes(ByteBuffer(bytes: compressed ?? text), uncompressedSize: text.count)
        isCompressed = compressed != nil
    }

    /// Returns the buffers of a final, unmasked WebSocket frame. The payload is `head`, then this body, then `tail`.
    ///
    /// If the body is compressed, it is used as it is, and `head` and `tail` are added to its DEFLATE stream as
    /// uncompressed blocks. This is valid because the body refers to no earlier data, and ends at a block boundary.
    package func frame(_ opcode: Opcode, head: [UInt8], tail: [UInt8]) -> [WireBytes] {
        var (sentHead, sentTail) = (head, tail)
        if isCompressed {
            sentHead = Self.storedBlocks(head)
            // Every compressed message ends with an empty block that lacks its last four bytes (RFC 7692 §7.2.1). The
            // body was compressed as a whole message, so it ends that way too. Complete the body's last block with
            // those four bytes, add the tail, and end with a new shortened empty block.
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

/// The bodies of the large events that a loop has sent recently. Confined to its loop.
///
/// Some receivers get each message individually instead of through fan-out: filtered subscriptions, groups, consumers,
/// and clients that are catching up. This cache lets them still share one encoded copy of a large message.
package struct BodyCache {
    /// The maximum number of bodies. Above it, the oldest body is dropped.
    package static let entryLimit = 64
    /// The maximum size of the cache: 16 MiB. The size includes both the encoded bodies and their original messages.
    /// Above this size, the oldest bodies are dropped. The newest body always stays. A body counts with its
    /// uncompressed size, because the metrics show when a dropped body is encoded again.
    package static let byteLimit = 16 << 20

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
    /// Comparing the local sequence numbers is not enough, because different events can have the same number. For
    /// example, all messages delivered through groups have the number 0. Also, an update to a table row can take away a
    /// subscriber's right to read that row. That subscriber gets a deletion event instead of the update, and both
    /// events have the same number.
    private static func isSame(_ left: Sequenced, _ right: Sequenced) -> Bool {
        guard left.isSnapshot == right.isSnapshot, left.number == right.number else { return false }
        let (left, right) = (left.record, right.record)
        if left === right { return true }
        // Compare `formerPayload` (the last value of a deleted row) too. The log does not store this field, so the same
        // message can have it when delivered live and lack it when read from the log.
        return left.time == right.time && left.origin == right.origin && left.body == right.body
            && left.message?.formerPayload == right.message?.formerPayload
    }
}
