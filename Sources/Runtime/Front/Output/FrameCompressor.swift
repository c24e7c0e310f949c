import NIOCore
import WebSocket

/// Creates WebSocket frames. It compresses a frame if the client negotiated compression and the result is smaller. Each
/// event loop has its own compressor, which no other loop may use.
struct FrameCompressor: ~Copyable {
    /// How many bytes an event loop may compress between two flushes: 4 MiB. Compressing that much can take 0.2 s.
    /// Further messages are sent uncompressed (RFC 7692 §6), so that a burst does not block the loop.
    private static let bytesPerTick = 4 << 20

    /// The bytes compressed since the last flush.
    private var spentBytes = 0
    /// Messages with fewer bytes are not compressed.
    private let threshold: Int
    private var standard = Deflater(window: .standard)
    private var narrow = Deflater(window: .narrow)

    init(threshold: Int) {
        self.threshold = threshold
    }

    mutating func endTick() { spentBytes = 0 }

    /// Creates a final, unmasked text or binary frame. `window` is the negotiated compression window, or nil if the
    /// client does not use compression.
    mutating func frame(
        _ opcode: Opcode, _ message: [UInt8], window: DeflateWindow?, counting counters: inout FrontCounters
    ) -> WireBytes {
        guard let compressed = compress(message, window: window, counting: &counters) else {
            return WireBytes(whole(opcode, message, isCompressed: false))
        }
        let size = FrameEncoder.headerSize(payloadCount: message.count) + message.count
        return WireBytes(whole(opcode, compressed, isCompressed: true), uncompressedSize: size)
    }

    /// Whether the compressor would try to compress this message for a client that uses compression.
    func compresses(_ message: [UInt8]) -> Bool { message.count >= threshold && spentBytes < Self.bytesPerTick }

    /// Compresses a message. Returns nil if it must be sent uncompressed.
    mutating func compress(
        _ message: [UInt8], window: DeflateWindow?, counting counters: inout FrontCounters
    ) -> [UInt8]? {
        guard let window, compresses(message) else { return nil }
        spentBytes += message.count
        let compressed =
            switch window {
            case .standard: standard.compress(message)
            case .narrow: narrow.compress(message)
            }
        counters[.compressions] += 1
        counters[.bytesBeforeCompression] += UInt64(message.count)
        return compressed.count < message.count ? compressed : nil
    }

    private func whole(_ opcode: Opcode, _ payload: [UInt8], isCompressed: Bool) -> ByteBuffer {
        let size = FrameEncoder.headerSize(payloadCount: payload.count) + payload.count
        var frame = ByteBufferAllocator().buffer(capacity: size)
        frame.writeFrame(opcode, payload, isCompressed: isCompressed)
        return frame
    }
}

extension ByteBuffer {
    /// Appends an unmasked WebSocket frame that holds all of `payload`, with the FIN bit set.
    mutating func writeFrame(_ opcode: Opcode, _ payload: [UInt8], isCompressed: Bool = false) {
        let size = FrameEncoder.headerSize(payloadCount: payload.count) + payload.count
        writeWithUnsafeMutableBytes(minimumWritableBytes: size) { room in
            let start = FrameEncoder.writeHeader(
                opcode, isCompressed: isCompressed, payloadCount: payload.count, to: room)
            payload.withUnsafeBytes { UnsafeMutableRawBufferPointer(rebasing: room[start...]).copyMemory(from: $0) }
            return size
        }
    }
}
