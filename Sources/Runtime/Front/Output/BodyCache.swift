import Dialects
import Model
import NIOCore
import WebSocket

/// The encoded body of a large event (``EventParts``). The output queues of all its receivers share the bytes.
package struct SharedBody {
    package let bytes: ByteBuffer
    /// Whether the bytes are the result of ``Deflater``.
    package let isCompressed: Bool

    package init(_ bytes: [UInt8], isCompressed: Bool) {
        self.bytes = ByteBuffer(bytes: bytes)
        self.isCompressed = isCompressed
    }

    /// The buffers of a final, unmasked WebSocket frame that has this body between `head` and `tail`.
    ///
    /// A compressed body is not compressed again. `head` and `tail` become uncompressed blocks of the same DEFLATE
    /// stream. This is valid because the body refers to no earlier data, and ends at a block boundary.
    package func frame(_ opcode: Opcode, head: [UInt8], tail: [UInt8]) -> [ByteBuffer] {
        var (head, tail) = (head, tail)
        if isCompressed {
            head = Self.storedBlocks(head)
            // A compressed message ends with an empty block whose last four bytes are left out (RFC 7692 §7.2.1). The
            // body ends with such a block. So insert the four missing bytes between the body and the tail, and add the
            // same kind of block after the tail.
            if !tail.isEmpty { tail = [0x00, 0x00, 0xFF, 0xFF] + Self.storedBlocks(tail) + [0x00] }
        }
        var header: [UInt8] = []
        let count = head.count + bytes.readableBytes + tail.count
        FrameEncoder.header(opcode, isCompressed: isCompressed, payloadCount: count, into: &header)
        return buffers(head: header + head, tail: tail)
    }

    /// The buffers of `head`, this body and `tail`, without a frame. None of them is empty.
    package func buffers(head: [UInt8], tail: [UInt8]) -> [ByteBuffer] {
        [ByteBuffer(bytes: head), bytes, ByteBuffer(bytes: tail)].filter { $0.readableBytes > 0 }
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
/// Filtered subscriptions, groups, consumers and clients that catch up get each message separately, without fan-out.
/// With this cache, they still share one encoded copy of a large message.
package struct BodyCache {
    /// The maximum number of bodies. Above it, the oldest body is dropped.
    package static let entryLimit = 64
    /// The maximum total size of the cached bodies and of the messages that they were encoded from: 16 MiB. Above it,
    /// the oldest bodies are dropped. The newest body always stays.
    package static let byteLimit = 16 << 20

    private struct Entry {
        let item: Sequenced
        let encoding: EventEncoding
        let window: DeflateWindow?
        let body: SharedBody

        var byteCount: Int { item.record.payloadCount + body.bytes.readableBytes }
    }

    /// Oldest first.
    private var entries: [Entry] = []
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
    /// Comparing the local sequence numbers is not enough, because different events can have the same number. All
    /// messages of groups have the number 0. And when a row changes, a subscriber who may no longer read the row gets a
    /// deletion, which has the same number as the update that other subscribers get.
    private static func isSame(_ left: Sequenced, _ right: Sequenced) -> Bool {
        guard left.isSnapshot == right.isSnapshot, left.number == right.number else { return false }
        let (left, right) = (left.record, right.record)
        if left === right { return true }
        // Compare `formerPayload` too. The log does not store it, so a copy of the message that was read from the log
        // can differ from the live one.
        return left.time == right.time && left.origin == right.origin && left.body == right.body
            && left.message?.formerPayload == right.message?.formerPayload
    }
}
