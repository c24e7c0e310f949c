import COpenSSL

/// Validates the client's `Sec-WebSocket-Key`, and computes `Sec-WebSocket-Accept` from it. The server sends the result
/// to prove that it has read the handshake (RFC 6455 §4.2.2).
enum HandshakeKey {
    private static let suffix = Array("258EAFA5-E914-47DA-95CA-C5AB0DC85B11".utf8)
    /// The length of a SHA-1 hash in bytes.
    private static let hashLength = 20
    /// The length of a SHA-1 hash in base64.
    private static let acceptLength = 28
    /// OpenSSL's SHA-1 algorithm. It is fetched only once, because the lookup takes longer than hashing a key. The
    /// object is immutable, so threads can share it.
    nonisolated(unsafe) private static let sha1 = EVP_MD_fetch(nil, "SHA1", nil)

    /// Whether a key is the base64 of 16 bytes.
    static func isValid(_ key: ArraySlice<UInt8>) -> Bool {
        key.withUnsafeBufferPointer { bytes in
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

    /// Appends the value of `Sec-WebSocket-Accept` for a key.
    static func appendAccept(for key: ArraySlice<UInt8>, to output: inout [UInt8]) {
        // The input of the hash is built at the end of `output`, which saves an allocation.
        let start = output.count
        output += key
        output += suffix
        withUnsafeTemporaryAllocation(of: UInt8.self, capacity: hashLength) { hash in
            let status = output[start...].withUnsafeBytes {
                EVP_Digest($0.baseAddress, $0.count, hash.baseAddress, nil, sha1, nil)
            }
            precondition(status == 1, "the crypto library lacks SHA-1")
            output.removeLast(output.count - start)
            // Reserve one extra byte for the NUL terminator that OpenSSL writes.
            withUnsafeTemporaryAllocation(of: UInt8.self, capacity: acceptLength + 1) { text in
                EVP_EncodeBlock(text.baseAddress, hash.baseAddress, CInt(hashLength))
                output += UnsafeBufferPointer(rebasing: text[..<acceptLength])
            }
        }
    }

    /// Encodes bytes as base64 with padding (RFC 4648 §4).
    static func base64(_ bytes: [UInt8]) -> String {
        // Reserve one extra byte for the NUL terminator that OpenSSL writes.
        String(unsafeUninitializedCapacity: (bytes.count + 2) / 3 * 4 + 1) { text in
            Int(EVP_EncodeBlock(text.baseAddress, bytes, CInt(bytes.count)))
        }
    }
}
