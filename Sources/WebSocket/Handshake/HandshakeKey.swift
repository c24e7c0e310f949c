import COpenSSL

/// Validates the client's `Sec-WebSocket-Key`, and computes `Sec-WebSocket-Accept` from it. The server sends the result
/// to prove that it has read the handshake (RFC 6455 §4.2.2).
enum HandshakeKey {
    private static let suffix = Array("258EAFA5-E914-47DA-95CA-C5AB0DC85B11".utf8)
    /// OpenSSL's SHA-1 algorithm. It is fetched only once, because the lookup takes longer than hashing a key. The
    /// object is immutable, so threads can share it.
    nonisolated(unsafe) private static let sha1 = EVP_MD_fetch(nil, "SHA1", nil)

    /// Whether a key is the base64 of 16 bytes.
    static func isValid(_ key: String) -> Bool {
        var key = key
        return key.withUTF8 { bytes in
            bytes.count == 24 && bytes[..<22].allSatisfy(isBase64Digit)
                && bytes[22...].allSatisfy { $0 == UInt8(ascii: "=") }
        }
    }

    private static func isBase64Digit(_ byte: UInt8) -> Bool {
        switch Unicode.Scalar(byte) {
        case "A"..."Z", "a"..."z", "0"..."9", "+", "/": true
        default: false
        }
    }

    /// Returns the value of `Sec-WebSocket-Accept` for a key.
    static func accept(_ key: String) -> String {
        var text: [UInt8] = []
        text.reserveCapacity(key.utf8.count + suffix.count)
        text += key.utf8
        text += suffix
        let hash = [UInt8](unsafeUninitializedCapacity: 20) { hash, count in
            let status = EVP_Digest(text, text.count, hash.baseAddress, nil, sha1, nil)
            precondition(status == 1, "the crypto library lacks SHA-1")
            count = 20
        }
        return base64(hash)
    }

    /// Encodes bytes as base64 with padding (RFC 4648 §4).
    static func base64(_ bytes: [UInt8]) -> String {
        // Reserve one extra byte for the NUL terminator that OpenSSL writes.
        String(unsafeUninitializedCapacity: (bytes.count + 2) / 3 * 4 + 1) { text in
            Int(EVP_EncodeBlock(text.baseAddress, bytes, CInt(bytes.count)))
        }
    }
}
