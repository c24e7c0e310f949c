import NIOCore

/// Passes output to TLS in steps, and flushes the channel after each of them.
///
/// NIOSSL encrypts everything between two flushes into one buffer, and never shrinks that buffer. Without steps, each
/// connection would keep a buffer as large as its largest message. The sizes leave room for the overhead of TLS.
struct EncryptionSteps {
    /// Steps that fit into the 16 KiB with which NIOSSL's buffer starts.
    static var small: EncryptionSteps { EncryptionSteps(size: 15 << 10) }
    /// Steps that need fewer system calls, but grow the buffer to 64 KiB.
    static var large: EncryptionSteps { EncryptionSteps(size: 60 << 10) }

    private let size: Int
    private var unflushedBytes = 0

    private init(size: Int) { self.size = size }

    /// Writes `bytes`. The caller must flush the last step.
    mutating func write(_ bytes: ByteBuffer, to context: ChannelHandlerContext, promise: EventLoopPromise<Void>?) {
        var rest = bytes
        while unflushedBytes + rest.readableBytes > size, let step = rest.readSlice(length: size - unflushedBytes) {
            if step.readableBytes > 0 { context.write(NIOAny(step), promise: nil) }
            context.flush()
            unflushedBytes = 0
        }
        unflushedBytes += rest.readableBytes
        context.write(NIOAny(rest), promise: promise)
    }
}
