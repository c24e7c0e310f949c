import NIOCore

/// Keeps the memory of a connection's encrypted output in proportion to its size.
///
/// NIOSSL passes on its whole output buffer, however little it contains. If that buffer still waits for the socket at
/// the next write, NIOSSL allocates another one of the same size. So a pong could keep 64 KiB alive.
struct EncryptedOutput {
    /// The size of NIOSSL's buffer in bytes. NIOSSL never shrinks it, even if `maximumPreservedOutboundBufferCapacity`
    /// is set.
    private var capacity = 0
    /// The address of the last buffer, if nothing was waiting before it; otherwise 0.
    private var lastAddress = 0

    /// The approximate memory in addition to `unsentBytes`: NIOSSL's buffer, and the unused parts of waiting buffers.
    func heldBytes(besides unsentBytes: Int) -> Int { unsentBytes == 0 ? capacity : 2 * capacity + unsentBytes / 2 }

    /// Returns `bytes`, or a smaller copy if they must wait behind other output.
    mutating func bufferToSend(_ bytes: ByteBuffer, unsentBytes: @autoclosure () -> Int) -> ByteBuffer {
        capacity = max(capacity, bytes.capacity)
        // Asking the channel is slow. If NIOSSL could reuse its buffer, the socket has accepted the last write.
        let address: Int = bytes.withUnsafeReadableBytes { Int(bitPattern: $0.baseAddress) }
        if address == lastAddress { return bytes }
        let mustWait = unsentBytes() > 0
        lastAddress = mustWait ? 0 : address
        return mustWait ? bytes.withoutSpareStorage() : bytes
    }
}
