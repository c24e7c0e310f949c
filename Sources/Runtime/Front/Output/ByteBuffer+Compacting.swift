import NIOCore

extension ByteBuffer {
    /// Storage of up to this many bytes is not worth a copy.
    private static let smallStorageBytes = 1_024

    /// Returns this buffer, or a smaller copy if most of its storage is unused. A buffer that waits in a channel keeps
    /// all of its storage alive, but the channel's watermarks count only the readable bytes.
    func withoutSpareStorage() -> ByteBuffer {
        guard storageCapacity > Swift.max(Self.smallStorageBytes, 2 * readableBytes) else { return self }
        return withUnsafeReadableBytes { ByteBuffer(bytes: $0) }
    }
}
