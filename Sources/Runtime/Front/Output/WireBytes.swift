import NIOCore

/// Bytes for a client's socket, and the size that they would have without compression.
///
/// Metrics must count only ``uncompressedSize``, because the compressed size can leak secrets (the CRIME attack).
/// Suppose that a frame holds both a secret and an attacker's guess of it. If the guess is right, the text repeats, and
/// the compressed frame is smaller.
package struct WireBytes: Sendable {
    package private(set) var buffer: ByteBuffer
    package private(set) var uncompressedSize: Int

    init(_ buffer: ByteBuffer, uncompressedSize: Int) {
        self.buffer = buffer
        self.uncompressedSize = uncompressedSize
    }

    /// Wraps bytes that are not compressed.
    init(_ buffer: ByteBuffer) { self.init(buffer, uncompressedSize: buffer.readableBytes) }

    /// Copies bytes that are not compressed.
    init(_ bytes: [UInt8]) { self.init(ByteBuffer(bytes: bytes)) }

    /// The number of bytes to send.
    var count: Int { buffer.readableBytes }

    mutating func append(_ other: WireBytes) {
        buffer.writeImmutableBuffer(other.buffer)
        uncompressedSize += other.uncompressedSize
    }
}
