import Model

/// The unencrypted header of every frame and packet. It has 19 bytes and is authenticated as associated data.
///
/// - version: 1 byte
/// - kind: 1 byte
/// - key index: 1 byte
/// - id of the sender's process (``Boot``): 16 bytes
///
/// The header is followed by a 12-byte nonce in a handshake message (hello), or by an 8-byte counter in a data frame.
/// Then come the ciphertext and the authentication tag.
package struct SealedHeader: Equatable, Sendable {
    /// The version that this build reads and writes.
    package static let version: UInt8 = 1
    /// Length of the header, in bytes.
    package static let length = 19
    /// Length of the counter in a data frame, in bytes.
    package static let counterLength = 8
    /// How many bytes encryption adds to data: header, counter and tag.
    package static let dataOverhead = length + counterLength + SealingSize.tag
    /// How many bytes encryption adds to a handshake message: header, nonce and tag.
    package static let helloOverhead = length + SealingSize.nonce + SealingSize.tag

    /// The kind of content.
    package enum Kind: UInt8, Sendable {
        /// A handshake message, encrypted with a key that all nodes of the cluster share.
        case hello = 1
        /// Data of a session.
        case data = 2
    }

    package let kind: Kind
    /// Identifies the cluster key that the sender used. See ``ClusterKeyRing/Key/index``.
    package let keyIndex: UInt8
    /// Identifies the sender's process.
    package let boot: Boot

    package init(kind: Kind, keyIndex: UInt8, boot: Boot) {
        self.kind = kind
        self.keyIndex = keyIndex
        self.boot = boot
    }

    /// Parses the header of received bytes.
    package static func read(_ bytes: UnsafeRawBufferPointer) -> Result<SealedHeader, DropReason> {
        guard bytes.count >= length else { return .failure(.truncated) }
        guard bytes[0] == version, let kind = Kind(rawValue: bytes[1]) else { return .failure(.unknownVersion) }
        guard bytes.count >= (kind == .hello ? helloOverhead : dataOverhead) else { return .failure(.truncated) }
        let boot = Boot(high: bytes.bigEndianInteger(at: 3), low: bytes.bigEndianInteger(at: 11))
        return .success(SealedHeader(kind: kind, keyIndex: bytes[2], boot: boot))
    }

    /// The encoded header.
    package var bytes: [UInt8] {
        var writer = ByteWriter(reservingCapacity: Self.length)
        writer.u8(Self.version)
        writer.u8(kind.rawValue)
        writer.u8(keyIndex)
        writer.u64(boot.high)
        writer.u64(boot.low)
        return writer.bytes
    }
}

extension UnsafeRawBufferPointer {
    /// Reads a big-endian 64-bit integer at an offset.
    func bigEndianInteger(at offset: Int) -> UInt64 {
        UInt64(bigEndian: loadUnaligned(fromByteOffset: offset, as: UInt64.self))
    }
}
