/// Assembles messages from the bytes of a WebSocket connection, in one pass. Rejects violations of RFC 6455.
///
/// The result does not depend on how the stream is split into reads.
///
/// The assembler buffers at most one incomplete message (up to 1.25 × `messageLimit` bytes), one control payload and
/// one header. Buffers grow as bytes arrive, regardless of the length that a header declares. A compressed message (RFC
/// 7692) needs about 48 KiB more while it is incomplete. `messageLimit` applies to the decompressed size, and
/// decompression stops at that limit.
package struct MessageAssembler: ~Copyable {
    /// The default size limit of a message: 1 MiB.
    package static let defaultMessageLimit = 1 << 20

    private let role: Role
    /// The size limit of a message, including all its fragments. A change takes effect with the next frame.
    package var messageLimit: Int
    /// The reserved bits that the peer may set in a frame header. If compression was negotiated, the peer may set
    /// ``FrameHeader/compressionBit`` in the first frame of a message.
    private let allowedBits: UInt8

    /// Buffers a frame header until all its bytes have arrived.
    private var header: [UInt8] = []
    /// The frame whose payload is being received; `nil` between frames.
    private var frame: OpenFrame?
    /// The message that is being assembled.
    private var message = OpenMessage()
    /// The payload of an incomplete control frame, at most 125 bytes.
    private var control: [UInt8] = []
    /// Whether a close frame or a violation has ended the stream.
    private var isFinished = false
    /// The total decompressed size, in bytes, of the compressed messages that the last call to `assemble` completed.
    package private(set) var inflatedCount = 0

    /// - Parameters:
    ///   - role: whether this is the server or the client.
    ///   - messageLimit: the size limit of a message in bytes, including all its fragments.
    ///   - acceptsCompressed: whether permessage-deflate was negotiated. The peer must not use context takeover.
    package init(role: Role, messageLimit: Int = defaultMessageLimit, acceptsCompressed: Bool = false) {
        precondition(messageLimit >= 0, "the message limit is negative")
        self.role = role
        self.messageLimit = messageLimit
        allowedBits = acceptsCompressed ? FrameHeader.compressionBit : 0
    }

    /// The bytes of memory used by incomplete frames and messages, not counting the decompressor (``Inflater``).
    package var bufferedByteCount: Int { header.capacity + control.capacity + message.payload.capacity }

    /// Whether a compressed message is being received. An ``Inflater`` is allocated during that time.
    package var isInflating: Bool { message.isCompressed }

    /// Processes the next bytes of the stream, and appends the completed messages to `events`.
    ///
    /// After a close frame or a protocol violation, all further bytes are ignored (RFC 6455 §1.4).
    /// - Throws: a protocol violation, which ends the connection. Messages that came before the violation are still
    ///   appended to `events`.
    package mutating func assemble(
        _ bytes: UnsafeRawBufferPointer, into events: inout [MessageEvent]
    ) throws(ProtocolViolation) {
        _ = try assemble(bytes, pausingAfter: .max, into: &events)
    }

    /// Like ``assemble(_:into:)``, but stops early when one of these limits is reached:
    ///
    /// - Decompression has produced more than `inflatedLimit` bytes. This bounds memory when one read contains many
    ///   small frames that decompress to large messages.
    /// - `events` has `eventLimit` elements.
    /// - At least `inputLimit` bytes of input have been processed.
    ///
    /// - Returns: the number of processed bytes. Handle the events, and call again with the rest.
    package mutating func assemble(
        _ bytes: UnsafeRawBufferPointer, pausingAfter inflatedLimit: Int, inputLimit: Int = .max,
        eventLimit: Int = .max, into events: inout [MessageEvent]
    ) throws(ProtocolViolation) -> Int {
        inflatedCount = 0
        do throws(ProtocolViolation) {
            var position = 0
            let end = min(bytes.count, inputLimit)
            while position < end, !isFinished, inflatedCount <= inflatedLimit, events.count < eventLimit {
                let rest = UnsafeRawBufferPointer(rebasing: bytes[position...])
                position &+= try processNext(rest, into: &events)
            }
            return isFinished ? bytes.count : position
        } catch {
            stop()
            throw error
        }
    }

    /// Processes a header, a part of a payload, or a whole small frame. Returns the number of bytes consumed.
    private mutating func processNext(
        _ bytes: UnsafeRawBufferPointer, into events: inout [MessageEvent]
    ) throws(ProtocolViolation) -> Int {
        if frame != nil { return try processPayload(bytes, into: &events) }
        if header.isEmpty, let parsed = try FrameHeader.parse(bytes, for: role, allowedBits: allowedBits) {
            try check(parsed)
            let end = parsed.count &+ parsed.payloadCount
            if end <= bytes.count, parsed.isFinal, parsed.opcode != .continuation, parsed.reservedBits == 0 {
                try processWholeFrame(
                    parsed, UnsafeRawBufferPointer(rebasing: bytes[parsed.count..<end]), into: &events)
                return end
            }
            try startFrame(parsed, into: &events)
            return parsed.count
        }
        return try processHeader(bytes, into: &events)
    }

    /// Adds bytes to an incomplete header.
    private mutating func processHeader(
        _ bytes: UnsafeRawBufferPointer, into events: inout [MessageEvent]
    ) throws(ProtocolViolation) -> Int {
        let before = header.count
        header.append(contentsOf: bytes.prefix(FrameHeader.longest - before))
        let parsed = try header.withUnsafeBufferPointer { (buffer) throws(ProtocolViolation) -> FrameHeader? in
            try FrameHeader.parse(UnsafeRawBufferPointer(buffer), for: role, allowedBits: allowedBits)
        }
        guard let parsed else { return bytes.count }
        header = []
        try check(parsed)
        try startFrame(parsed, into: &events)
        return parsed.count - before
    }

    /// Checks a frame's header before any payload is stored. Throws if the frame is too large, or if its type is not
    /// allowed at this point in the stream.
    private func check(_ header: FrameHeader) throws(ProtocolViolation) {
        let compressedCount: Int?
        switch header.opcode {
        case .close, .ping, .pong: return
        case .continuation:
            guard message.isOpen else { throw .continuationUnexpected }
            guard header.reservedBits == 0 else { throw .reservedBits }
            compressedCount = message.compressedCount
        case .text, .binary:
            guard !message.isOpen else { throw .continuationMissing }
            compressedCount = header.reservedBits == 0 ? nil : 0
        }
        let room =
            compressedCount.map { Self.compressedLimit(messageLimit) &- $0 } ?? messageLimit &- message.payload.count
        guard header.payloadCount <= room else { throw .messageTooLarge(limit: messageLimit) }
    }

    /// The maximum size of a message while it is still compressed: 9/8 of `messageLimit`, plus room for block overhead.
    /// Compression can make data larger, because deflate may use 9 bits to encode a byte (RFC 1951 §3.2.6).
    static func compressedLimit(_ messageLimit: Int) -> Int { messageLimit &+ messageLimit / 8 &+ 1_024 }

    /// Processes a frame that has arrived in one piece: either an unfragmented message or a control frame. Copies the
    /// payload only once.
    @inline(__always)
    private mutating func processWholeFrame(
        _ header: FrameHeader, _ bytes: UnsafeRawBufferPointer, into events: inout [MessageEvent]
    ) throws(ProtocolViolation) {
        var isASCII = true
        // Start with an empty array and append to it. This is faster than `Array(unsafeUninitializedCapacity:)`, which
        // looks up the array's storage class at run time.
        var payload: [UInt8] = []
        if let source = bytes.baseAddress, !bytes.isEmpty {
            payload.append(addingCapacity: bytes.count) { span in
                span.withUnsafeMutableBufferPointer { room, count in
                    count = bytes.count
                    isASCII = header.mask.apply(from: source, to: room.baseAddress!, count: count)
                }
            }
        }
        switch header.opcode {
        case .text:
            if !isASCII {
                var progress = UTF8Progress()
                guard payload.withUnsafeBytes({ progress.validate($0) }), progress.isComplete else {
                    throw .textNotUTF8
                }
            }
            events.append(.text(payload))
        case .binary: events.append(.binary(payload))
        case .ping, .pong, .close, .continuation: try appendControlEvent(header.opcode, payload, into: &events)
        }
    }

    /// Starts a frame whose header has been read. Its payload is processed piece by piece afterwards.
    private mutating func startFrame(_ header: FrameHeader, into events: inout [MessageEvent]) throws(ProtocolViolation)
    {
        if header.opcode == .text || header.opcode == .binary {
            message.start(isText: header.opcode == .text, isCompressed: header.reservedBits != 0)
        }
        frame = OpenFrame(
            opcode: header.opcode, isFinal: header.isFinal, mask: header.mask, remaining: header.payloadCount)
        if header.payloadCount == 0 { try endFrame(into: &events) }
    }

    /// Processes a part of the current frame's payload.
    private mutating func processPayload(
        _ bytes: UnsafeRawBufferPointer, into events: inout [MessageEvent]
    ) throws(ProtocolViolation) -> Int {
        guard var open = frame else { preconditionFailure("payload comes only after a header") }
        let count = min(bytes.count, open.remaining)
        let piece = UnsafeRawBufferPointer(rebasing: bytes[..<count])
        if open.opcode.isControl {
            control.append(piece, combinedWith: open.mask)
        } else {
            try message.append(piece, open.mask, expecting: open.remaining, limit: messageLimit)
        }
        open.mask = open.mask.advanced(by: count)
        open.remaining -= count
        frame = open
        if open.remaining == 0 { try endFrame(into: &events) }
        return count
    }

    /// Ends the current frame. If it is the last fragment, also ends the message.
    private mutating func endFrame(into events: inout [MessageEvent]) throws(ProtocolViolation) {
        guard let closed = frame else { preconditionFailure("no frame to end") }
        frame = nil
        if closed.opcode.isControl {
            let payload = control
            control = []
            try appendControlEvent(closed.opcode, payload, into: &events)
        } else if closed.isFinal {
            let isCompressed = message.isCompressed
            let event = try message.end(limit: messageLimit)
            if isCompressed { inflatedCount &+= event.dataCount }
            events.append(event)
        }
    }

    private mutating func appendControlEvent(
        _ opcode: Opcode, _ payload: [UInt8], into events: inout [MessageEvent]
    ) throws(ProtocolViolation) {
        switch opcode {
        case .ping: events.append(.ping(payload))
        case .pong: events.append(.pong(payload))
        case .close:
            events.append(try ClosePayload.parse(payload))
            stop()
        case .text, .binary, .continuation: preconditionFailure("data frames are not control frames")
        }
    }

    /// Frees the buffers, and makes the assembler ignore all further input.
    package mutating func stop() {
        isFinished = true
        header = []
        frame = nil
        message = OpenMessage()
        control = []
    }
}
