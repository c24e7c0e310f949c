import CZlib

/// Compresses messages independently of each other, so that receivers can share the result (RFC 7692 §7.2.1).
///
/// Allocates about 40 KiB when it compresses its first message. Each event loop has one deflater per window size.
package struct Deflater: ~Copyable {
    /// zlib's compression level, 1 to 9. Level 4 is a good compromise: on JSON messages of 250 to 2,000 bytes, it is as
    /// fast as level 1 and compresses within 1 % of level 6. On longer messages, higher levels can take twice as long.
    static let level: Int32 = 4
    /// zlib's memory level, 1 to 9. zlib clears its hash table for each message, and level 5 keeps that table small
    /// (4,096 entries). At the default level of 8, compressing a 300-byte message takes a third longer.
    static let memoryLevel: Int32 = 5

    private let window: DeflateWindow
    private var stream: UnsafeMutablePointer<z_stream>?

    /// - Parameter window: the maximum distance of a back-reference.
    package init(window: DeflateWindow) {
        self.window = window
    }

    deinit {
        guard let stream else { return }
        _ = deflateEnd(stream)
        stream.deallocate()
    }

    /// Compresses a message into the payload of its frame. If the result is larger than the message, the caller should
    /// send the message uncompressed.
    package mutating func compress(_ message: [UInt8]) -> [UInt8] {
        let stream = openStream()
        let room = Int(deflateBound(stream, UInt(message.count))) + Self.flushRoom
        return message.withUnsafeBytes { source in
            [UInt8](unsafeUninitializedCapacity: room) { target, count in
                // The cast to a mutable pointer is safe, because zlib never writes to its input.
                stream.pointee.next_in = UnsafeMutablePointer(
                    mutating: source.baseAddress?.assumingMemoryBound(to: UInt8.self))
                stream.pointee.avail_in = UInt32(source.count)
                stream.pointee.next_out = target.baseAddress
                stream.pointee.avail_out = UInt32(room)
                let code = deflate(stream, Z_SYNC_FLUSH)
                precondition(code == Z_OK && stream.pointee.avail_out > 0, "zlib exceeded its own bound")
                count = room - Int(stream.pointee.avail_out) - Inflater.tail.count
                stream.pointee.next_in = nil
                stream.pointee.next_out = nil
            }
        }
    }

    /// Extra output space for the flush, which `deflateBound` does not account for. The flush writes an empty stored
    /// (uncompressed) block, and padding up to the next byte boundary.
    private static let flushRoom = 16

    private mutating func openStream() -> UnsafeMutablePointer<z_stream> {
        if let stream {
            let code = deflateReset(stream)
            precondition(code == Z_OK, "zlib cannot reset the stream")
            return stream
        }
        let fresh = UnsafeMutablePointer<z_stream>.allocate(capacity: 1)
        fresh.initialize(to: z_stream())
        let code = roost_deflate_init(fresh, Self.level, -Int32(window.rawValue), Self.memoryLevel)
        precondition(code == Z_OK, "out of memory")
        stream = fresh
        return fresh
    }
}
