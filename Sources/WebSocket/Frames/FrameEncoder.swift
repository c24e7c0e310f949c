/// Encodes frames: unmasked for servers, and masked for clients.
package enum FrameEncoder {
    /// The maximum length of a header: 2 bytes, plus 8 for the extended length and 4 for the masking key.
    package static let longestHeader = FrameHeader.longest
    /// The maximum payload of a control frame (RFC 6455 §5.5).
    package static let controlLimit = 125

    /// Appends a text message in one frame; `payload` must be UTF-8.
    package static func text(_ payload: ArraySlice<UInt8>, mask: MaskingKey? = nil, into bytes: inout [UInt8]) {
        frame(.text, payload, mask: mask, into: &bytes)
    }

    /// Appends a text message in one frame; `payload` must be UTF-8.
    package static func text(_ payload: [UInt8], mask: MaskingKey? = nil, into bytes: inout [UInt8]) {
        frame(.text, payload[...], mask: mask, into: &bytes)
    }

    /// Appends a binary message in one frame.
    package static func binary(_ payload: ArraySlice<UInt8>, mask: MaskingKey? = nil, into bytes: inout [UInt8]) {
        frame(.binary, payload, mask: mask, into: &bytes)
    }

    /// Appends a binary message in one frame.
    package static func binary(_ payload: [UInt8], mask: MaskingKey? = nil, into bytes: inout [UInt8]) {
        frame(.binary, payload[...], mask: mask, into: &bytes)
    }

    /// Appends a ping. `payload` may have at most 125 bytes.
    package static func ping(_ payload: [UInt8], mask: MaskingKey? = nil, into bytes: inout [UInt8]) {
        frame(.ping, payload[...], mask: mask, into: &bytes)
    }

    /// Appends a pong. `payload` is the payload of the ping.
    package static func pong(_ payload: [UInt8], mask: MaskingKey? = nil, into bytes: inout [UInt8]) {
        frame(.pong, payload[...], mask: mask, into: &bytes)
    }

    /// Appends a close frame. The reason is truncated to 123 bytes at a character boundary.
    /// - Parameter code: a code that is allowed in close frames. If `nil`, the frame has no payload and no reason.
    package static func close(
        _ code: CloseCode?, reason: String = "", mask: MaskingKey? = nil, into bytes: inout [UInt8]
    ) {
        guard let code else { return frame(.close, [], mask: mask, into: &bytes) }
        precondition(code.isAllowedInFrame, "close code \(code) is not allowed in a close frame")
        var payload = [UInt8(truncatingIfNeeded: code.rawValue >> 8), UInt8(truncatingIfNeeded: code.rawValue)]
        for scalar in reason.unicodeScalars {
            guard payload.count + UTF8.width(scalar) <= controlLimit else { break }
            payload.append(contentsOf: String(scalar).utf8)
        }
        frame(.close, payload[...], mask: mask, into: &bytes)
    }

    /// Appends one frame of any type. If `isFinal` is false, more fragments of the same message must follow.
    /// - Parameter isCompressed: whether this is the first frame of a message that ``Deflater`` has compressed.
    package static func frame(
        _ opcode: Opcode, isFinal: Bool = true, isCompressed: Bool = false, _ payload: ArraySlice<UInt8>,
        mask: MaskingKey? = nil, into bytes: inout [UInt8]
    ) {
        precondition(
            !opcode.isControl || (isFinal && payload.count <= controlLimit),
            "a control frame has at most 125 bytes and no fragments")
        header(
            opcode, isFinal: isFinal, isCompressed: isCompressed, payloadCount: payload.count, mask: mask, into: &bytes)
        guard let mask else {
            bytes.append(contentsOf: payload)
            return
        }
        payload.withUnsafeBytes { bytes.append($0, combinedWith: mask) }
    }

    /// The size of the header of an unmasked frame, in bytes.
    package static func headerSize(payloadCount: Int) -> Int {
        switch payloadCount {
        case ...125: 2
        case ...0xFFFF: 4
        default: 10
        }
    }

    /// Appends the header of a frame. The caller appends the payload.
    package static func header(
        _ opcode: Opcode, isFinal: Bool = true, isCompressed: Bool = false, payloadCount: Int, mask: MaskingKey? = nil,
        into bytes: inout [UInt8]
    ) {
        bytes.append(addingCapacity: longestHeader) { span in
            span.withUnsafeMutableBufferPointer { room, count in
                count = writeHeader(
                    opcode, isFinal: isFinal, isCompressed: isCompressed, payloadCount: payloadCount,
                    to: UnsafeMutableRawBufferPointer(room))
                if mask != nil { room[1] |= 0x80 }
            }
        }
        if let mask { bytes.append(contentsOf: mask.bytes) }
    }

    /// Writes the header of an unmasked frame, and returns its size. `room` must have at least
    /// ``headerSize(payloadCount:)`` bytes.
    package static func writeHeader(
        _ opcode: Opcode, isFinal: Bool = true, isCompressed: Bool, payloadCount: Int,
        to room: UnsafeMutableRawBufferPointer
    ) -> Int {
        let size = headerSize(payloadCount: payloadCount)
        precondition(room.count >= size, "the buffer has room for the header")
        room[0] = (isFinal ? 0x80 : 0) | (isCompressed ? FrameHeader.compressionBit : 0) | opcode.rawValue
        switch size {
        case 2: room[1] = UInt8(payloadCount)
        case 4:
            room[1] = 126
            room.storeBytes(of: UInt16(payloadCount).bigEndian, toByteOffset: 2, as: UInt16.self)
        default:
            room[1] = 127
            room.storeBytes(of: UInt64(payloadCount).bigEndian, toByteOffset: 2, as: UInt64.self)
        }
        return size
    }
}
