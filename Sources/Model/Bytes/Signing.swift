import COpenSSL

/// HMAC with SHA-256 (RFC 2104): 32 bytes.
package func hmacSHA256(_ message: [UInt8], key: [UInt8]) -> [UInt8] { hmac(message, key: key, digest: EVP_sha256()) }

/// HMAC (RFC 2104) with one of OpenSSL's hash functions. The result has at most 64 bytes.
package func hmac(_ message: [UInt8], key: [UInt8], digest: OpaquePointer?) -> [UInt8] {
    [UInt8](unsafeUninitializedCapacity: 64) { code, count in
        var length: UInt32 = 0
        let result = HMAC(digest, key, Int32(clamping: key.count), message, message.count, code.baseAddress, &length)
        precondition(result != nil, "the crypto library has HMAC")
        count = Int(length)
    }
}

/// Compares two byte arrays in constant time.
package func isEqualInConstantTime(_ left: [UInt8], _ right: [UInt8]) -> Bool {
    left.count == right.count && CRYPTO_memcmp(left, right, left.count) == 0
}

/// The MD5 hash of the bytes, for protocols that require it; nil if the crypto library is configured without MD5.
package func md5(_ bytes: [UInt8]) -> [UInt8]? {
    var hash = [UInt8](repeating: 0, count: 16)
    return EVP_Digest(bytes, bytes.count, &hash, nil, EVP_md5(), nil) == 1 ? hash : nil
}

/// Two lowercase hexadecimal digits for each byte.
package func hexadecimal(_ bytes: [UInt8]) -> String { bytes.map { hexadecimal(UInt64($0), digits: 2) }.joined() }
