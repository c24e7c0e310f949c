import DequeModule
import NIOCore

/// Keeps the memory of a connection's encrypted output in proportion to its size.
///
/// NIOSSL passes on its whole output buffer, however little it contains. If that buffer still waits for the socket at
/// the next write, NIOSSL allocates another one of the same size. So a pong could keep 64 KiB alive.
package struct EncryptedOutput {
    /// The size of NIOSSL's buffer in bytes. NIOSSL never shrinks it, even if `maximumPreservedOutboundBufferCapacity`
    /// is set.
    private var capacity = 0
    /// The address of the last buffer, if nothing was waiting before it; otherwise 0.
    private var lastAddress = 0
    /// The sizes in bytes of the buffers that waited behind other output at the last write, oldest first.
    private var waitingSizes: Deque<Int> = []
    /// The sum of `waitingSizes`.
    private var waitingBytes = 0

    package init() {}

    /// The approximate memory in addition to `unsentBytes`: NIOSSL's buffer, and the overhead and the unused parts of
    /// waiting buffers.
    package func heldBytes(besides unsentBytes: Int) -> Int {
        guard unsentBytes > 0 else { return capacity }
        return 2 * capacity + unsentBytes / 2 + waitingSizes.count * Outbound.overheadPerWrite
    }

    /// Returns `bytes`, or a smaller copy if they must wait behind other output.
    package mutating func bufferToSend(_ bytes: ByteBuffer, unsentBytes: @autoclosure () -> Int) -> ByteBuffer {
        capacity = max(capacity, bytes.capacity)
        // Asking the channel is slow. If NIOSSL could reuse its buffer, the socket has accepted the last write.
        let address: Int = bytes.withUnsafeReadableBytes { Int(bitPattern: $0.baseAddress) }
        if address == lastAddress { return bytes }
        let unsent = unsentBytes()
        guard unsent > 0 else {
            (lastAddress, waitingSizes, waitingBytes) = (address, [], 0)
            return bytes
        }
        lastAddress = 0
        while let oldest = waitingSizes.first, waitingBytes - oldest >= unsent {
            waitingBytes -= waitingSizes.removeFirst()
        }
        waitingSizes.append(bytes.readableBytes)
        waitingBytes += bytes.readableBytes
        return bytes.withoutSpareStorage()
    }
}
