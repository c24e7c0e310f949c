import CZlib

/// Decompresses one message in bounded steps, as its bytes arrive (RFC 7692 §7.2.2).
///
/// An inflater needs about 48 KiB (zlib's state, a window of 32 KiB, and two buffers). A connection therefore keeps one
/// only while it is receiving a compressed message.
final class Inflater {
    /// The end of every compressed message. The sender removes it, and the receiver appends it again (§7.2.1).
    static let tail: [UInt8] = [0x00, 0x00, 0xFF, 0xFF]
    /// The size of the input buffer.
    private static let inputRoom = 1_024
    /// The size of the output buffer.
    private static let outputRoom = 8_192

    private let stream: UnsafeMutablePointer<z_stream>
    private let input: UnsafeMutablePointer<UInt8>
    private let output: UnsafeMutablePointer<UInt8>
    /// The number of compressed bytes received so far.
    private(set) var inputCount = 0
    /// Whether the final block of the deflate stream has been read. If more bytes follow, they start a new stream
    /// (§7.2.3.4).
    private var isAtEnd = false
    private var isBroken = false

    init() {
        stream = .allocate(capacity: 1)
        stream.initialize(to: z_stream())
        input = .allocate(capacity: Self.inputRoom)
        output = .allocate(capacity: Self.outputRoom)
        // Use the largest window (32 KiB), because the server never asks clients to use a smaller one.
        let code = roost_inflate_init(stream, -15)
        precondition(code == Z_OK, "out of memory")
    }

    deinit {
        _ = inflateEnd(stream)
        stream.deallocate()
        input.deallocate()
        output.deallocate()
    }

    /// Copies bytes into the input buffer, which must be empty.
    /// - Returns: the number of bytes copied.
    func copyInput(_ bytes: UnsafeRawBufferPointer, _ mask: MaskingKey) -> Int {
        precondition(stream.pointee.avail_in == 0, "the input buffer must be empty")
        let count = min(bytes.count, Self.inputRoom)
        guard count > 0, let source = bytes.baseAddress else { return 0 }
        _ = mask.apply(from: source, to: UnsafeMutableRawPointer(input), count: count)
        stream.pointee.next_in = input
        stream.pointee.avail_in = UInt32(count)
        inputCount += count
        return count
    }

    /// Decompresses the next bytes.
    /// - Parameter limit: the maximum number of bytes to return, at least 1.
    /// - Returns: the decompressed bytes, valid until the next call. Empty if more input is needed.
    func decompress(atMost limit: Int) throws(ProtocolViolation) -> UnsafeRawBufferPointer {
        while true {
            guard !isBroken else { throw .compressedDataInvalid }
            if isAtEnd {
                guard stream.pointee.avail_in > 0 else { return UnsafeRawBufferPointer(start: nil, count: 0) }
                _ = inflateReset(stream)
                isAtEnd = false
            }
            let room = min(limit, Self.outputRoom)
            stream.pointee.next_out = output
            stream.pointee.avail_out = UInt32(room)
            switch inflate(stream, Z_SYNC_FLUSH) {
            case Z_OK, Z_BUF_ERROR: break
            case Z_STREAM_END: isAtEnd = true
            case Z_MEM_ERROR: preconditionFailure("out of memory")
            default: isBroken = true
            }
            let count = room - Int(stream.pointee.avail_out)
            // If zlib produced output and then failed, return the output now and throw on the next call. This way, the
            // caller's result does not depend on how the network split the input.
            if count > 0 || (!isBroken && !isAtEnd) { return UnsafeRawBufferPointer(start: output, count: count) }
        }
    }

    /// Appends ``tail`` to the input. Call it when the whole message has arrived, then call ``decompress(atMost:)`` to
    /// get the remaining output.
    ///
    /// Does nothing if the message is empty or ends with a final deflate block. Such messages are valid and need no
    /// tail.
    func appendTail() {
        guard !isAtEnd, inputCount > 0 else { return }
        Self.tail.withUnsafeBytes { _ = copyInput($0, .none) }
    }

    /// Whether the input ends exactly at a deflate block boundary. If it does not, the message is truncated.
    var isComplete: Bool {
        // zlib sets bit 7 (128) of `data_type` at a block boundary. Bits 0 to 5 say how much of the last input byte is
        // unused, and must all be 0.
        inputCount == 0 || isAtEnd || stream.pointee.data_type & 0xBF == 128
    }
}
