/// A violation of RFC 6455 or RFC 7692 by the peer. The connection must be closed.
package enum ProtocolViolation: Error, Equatable, Sendable, CustomStringConvertible {
    /// The frame sets a reserved bit, and no negotiated extension uses that bit (§5.2).
    case reservedBits
    /// A reserved opcode (§5.2).
    case reservedOpcode(UInt8)
    /// An unmasked frame from a client (§5.1).
    case unmasked
    /// A masked frame from a server (§5.1).
    case masked
    /// A fragmented control frame (§5.5).
    case controlFragmented
    /// A control frame with more than 125 bytes (§5.5).
    case controlTooLong
    /// The payload length is not in its shortest encoding, or does not fit into 63 bits (§5.2).
    case lengthNotMinimal
    /// A continuation frame arrived, but no message was in progress (§5.4).
    case continuationUnexpected
    /// A new message started before the previous one was complete (§5.4).
    case continuationMissing
    /// A close frame whose payload is a single byte, which is too short for a close code (§5.5.1).
    case closeTruncated
    /// A close frame with a code that is not allowed (§7.4).
    case closeCodeInvalid(UInt16)
    /// A text message or close reason that is not UTF-8 (§8.1).
    case textNotUTF8
    /// A message that exceeds the size limit.
    case messageTooLarge(limit: Int)
    /// A compressed message that exceeds the size limit when it is decompressed.
    case inflatedTooLarge(limit: Int)
    /// A compressed message that cannot be decompressed (RFC 7692 §7.2.2).
    case compressedDataInvalid

    /// The close code to send to the peer.
    package var code: CloseCode {
        switch self {
        case .reservedBits, .reservedOpcode, .unmasked, .masked, .controlFragmented, .controlTooLong, .lengthNotMinimal,
            .continuationUnexpected, .continuationMissing, .closeTruncated, .closeCodeInvalid:
            .protocolError
        case .textNotUTF8, .compressedDataInvalid: .invalidPayload
        case .messageTooLarge, .inflatedTooLarge: .messageTooBig
        }
    }

    /// The reason text to send to the peer in the close frame, at most 123 bytes.
    package var reason: String {
        switch self {
        case .reservedBits: "a reserved bit is set that no agreed extension uses"
        case .reservedOpcode(let opcode): "opcode \(opcode) is reserved"
        case .unmasked: "frames from a client must be masked"
        case .masked: "frames from a server must not be masked"
        case .controlFragmented: "a control frame must not be fragmented"
        case .controlTooLong: "a control frame may have at most 125 bytes"
        case .lengthNotMinimal: "a length must be encoded in as few bytes as possible"
        case .continuationUnexpected: "a continuation frame arrived without a first fragment"
        case .continuationMissing: "a new message started before the last fragment of the previous one"
        case .closeTruncated: "a close frame must be empty or have at least two bytes"
        case .closeCodeInvalid(let code): "close code \(code) must not be sent"
        case .textNotUTF8: "text must be UTF-8"
        case .messageTooLarge(let limit): "a message may have at most \(limit) bytes"
        case .inflatedTooLarge(let limit): "a message may have at most \(limit) bytes after decompression"
        case .compressedDataInvalid: "a compressed message must be valid deflate data and independent of other messages"
        }
    }

    /// Whether the violation is about compression.
    package var isOfCompression: Bool {
        switch self {
        case .inflatedTooLarge, .compressedDataInvalid: true
        default: false
        }
    }

    /// The reason and the close code.
    package var description: String { "\(reason) (close code \(code))" }
}
