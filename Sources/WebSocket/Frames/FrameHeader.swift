/// The header of a frame (RFC 6455 §5.2).
package struct FrameHeader {
    /// The maximum length: 2 bytes, plus 8 for the extended length and 4 for the masking key.
    static let longest = 14

    package let opcode: Opcode
    /// Whether this is the last or only frame of its message.
    let isFinal: Bool
    /// The bits RSV1, RSV2 and RSV3 of the header's first byte, not shifted.
    let reservedBits: UInt8
    /// The masking key; zero if the payload is not masked.
    let mask: MaskingKey
    /// The length of the payload.
    package let payloadCount: Int
    /// The length of the header.
    package let count: Int

    /// The RSV1 bit. The permessage-deflate extension sets it in the first frame of a compressed message (RFC 7692 §6).
    static let compressionBit: UInt8 = 0x40

    /// Parses a frame header. An error in the first two bytes is thrown even if the header is still incomplete.
    /// - Parameter allowedBits: the reserved bits that negotiated extensions allow the peer to set.
    /// - Returns: `nil` if more bytes are needed.
    @inline(__always)
    package static func parse(
        _ bytes: UnsafeRawBufferPointer, for role: Role, allowedBits: UInt8
    ) throws(ProtocolViolation) -> FrameHeader? {
        guard bytes.count >= 2 else { return nil }
        let (first, second) = (bytes[0], bytes[1])
        let reservedBits = first & 0x70
        guard reservedBits & ~allowedBits == 0 else { throw .reservedBits }
        guard let opcode = Opcode(rawValue: first & 0x0F) else { throw .reservedOpcode(first & 0x0F) }
        let isMasked = second & 0x80 != 0
        switch role {
        case .server: guard isMasked else { throw .unmasked }
        case .client: guard !isMasked else { throw .masked }
        }
        let isFinal = first & 0x80 != 0
        let short = second & 0x7F
        if opcode.isControl {
            guard isFinal else { throw .controlFragmented }
            guard short <= 125 else { throw .controlTooLong }
            guard reservedBits == 0 else { throw .reservedBits }
        }
        guard let (payloadCount, lengthEnd) = try length(bytes, short: short) else { return nil }
        let count = lengthEnd + (isMasked ? 4 : 0)
        guard bytes.count >= count else { return nil }
        let mask = isMasked ? bytes.loadUnaligned(fromByteOffset: lengthEnd, as: UInt32.self) : 0
        return FrameHeader(
            opcode: opcode, isFinal: isFinal, reservedBits: reservedBits,
            mask: MaskingKey(word: UInt32(littleEndian: mask)), payloadCount: payloadCount, count: count)
    }

    /// Returns the payload length and the offset just after the length field. Returns `nil` if more bytes are needed.
    @inline(__always)
    private static func length(
        _ bytes: UnsafeRawBufferPointer, short: UInt8
    ) throws(ProtocolViolation) -> (Int, Int)? {
        switch short {
        case 126:
            guard bytes.count >= 4 else { return nil }
            let length = UInt16(bigEndian: bytes.loadUnaligned(fromByteOffset: 2, as: UInt16.self))
            guard length > 125 else { throw .lengthNotMinimal }
            return (Int(length), 4)
        case 127:
            guard bytes.count >= 10 else { return nil }
            let length = UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: 2, as: UInt64.self))
            guard length > 0xFFFF, let count = Int(exactly: length) else { throw .lengthNotMinimal }
            return (count, 10)
        default: return (Int(short), 2)
        }
    }
}
