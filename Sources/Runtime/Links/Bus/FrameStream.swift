import Model

/// Splits the bytes of an incoming TCP connection into frames. It implements the receiving end of nanomsg's pipeline
/// protocol.
///
/// Both sides start with a header of 8 bytes. Then the sender's frames follow, each with an 8-byte length prefix
/// (nanomsg, `rfc/sp-tcp-mapping-01.txt`).
package struct FrameStream {
    /// The header that a `NN_PULL` socket sends.
    package static let greeting: [UInt8] = [0, 0x53, 0x50, 0, 0, 0x51, 0, 0]
    /// The header that a `NN_PUSH` socket sends.
    private static let expected: [UInt8] = [0, 0x53, 0x50, 0, 0, 0x50, 0, 0]
    /// This many bytes of a frame must arrive before the stream decides whether to buffer the frame or skip it.
    private static let probe = 64

    private let limit: Int
    private var isGreeted = false
    /// The bytes of an incomplete frame that have arrived so far, including the length prefix.
    private var unfinished: [UInt8] = []
    /// The number of incoming bytes to discard, because they are the rest of a skipped frame.
    private var unwanted = 0

    /// - Parameter limit: maximum length of a frame, in bytes.
    package init(limit: Int) {
        self.limit = limit
    }

    /// Number of buffered bytes.
    package var keptBytes: Int { unfinished.count }

    /// The memory of the buffer, in bytes. The buffer keeps its size after a frame is complete.
    var heldBytes: Int { unfinished.capacity }

    /// How many bytes of the current frame have not arrived yet; 0 if its length is not known.
    var missingBytes: Int {
        guard isGreeted, unfinished.count >= 8 else { return unwanted }
        // `cut` has checked the length against the limit.
        return unfinished.withUnsafeBytes { 8 + Int($0.bigEndianInteger(at: 0)) - $0.count }
    }

    /// Processes the next bytes, and calls `frame` for each frame that is complete.
    ///
    /// - Parameter wants: returns true to buffer an incomplete frame, or false to skip it. It receives the start of the
    ///   frame (at least 64 bytes) and the frame's full length.
    /// - Returns: false if the connection must be closed, because the header is wrong or a frame is too long.
    package mutating func extractFrames(
        _ bytes: UnsafeRawBufferPointer, wants: (UnsafeRawBufferPointer, Int) -> Bool,
        frame: (UnsafeRawBufferPointer) -> Void
    ) -> Bool {
        let passed = min(unwanted, bytes.count)
        unwanted -= passed
        let rest = UnsafeRawBufferPointer(rebasing: bytes[passed...])
        if unfinished.isEmpty {
            guard let used = cut(rest, wants: wants, frame: frame) else { return false }
            unfinished.append(contentsOf: rest[used...])
        } else {
            var whole = unfinished
            unfinished = []
            whole.append(contentsOf: rest)
            guard let used = whole.withUnsafeBytes({ cut($0, wants: wants, frame: frame) }) else { return false }
            whole.removeFirst(used)
            unfinished = whole
        }
        return true
    }

    /// Calls `frame` for each complete frame in `bytes`. Returns the number of processed bytes; nil if the connection
    /// must be closed.
    private mutating func cut(
        _ bytes: UnsafeRawBufferPointer, wants: (UnsafeRawBufferPointer, Int) -> Bool,
        frame: (UnsafeRawBufferPointer) -> Void
    ) -> Int? {
        var offset = 0
        if !isGreeted {
            guard bytes.starts(with: Self.expected) else {
                return Self.expected.starts(with: bytes) ? 0 : nil
            }
            isGreeted = true
            offset = Self.expected.count
        }
        while bytes.count - offset >= 8 {
            let length = bytes.bigEndianInteger(at: offset)
            guard length <= UInt64(limit) else { return nil }
            let content = UnsafeRawBufferPointer(rebasing: bytes[(offset + 8)...].prefix(Int(length)))
            if content.count == Int(length) {
                frame(content)
                offset += 8 + content.count
                continue
            }
            if content.count >= Self.probe, !wants(content, Int(length)) {
                unwanted = Int(length) - content.count
                return bytes.count
            }
            break
        }
        return offset
    }
}
