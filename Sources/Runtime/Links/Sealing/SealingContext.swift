import COpenSSL

/// Sizes for AES-256-GCM, in bytes (NIST SP 800-38D).
package enum SealingSize {
    package static let nonce = 12
    /// The authentication tag.
    package static let tag = 16
}

/// Encrypts messages with one AES-256-GCM key. All calls share one OpenSSL cipher context, so use an instance on one
/// thread at a time.
package final class SealingContext {
    private let context: OpaquePointer

    /// - Parameter key: 32 bytes.
    package init(key: [UInt8]) { context = makeCipherContext(key: key, encrypts: true) }

    deinit { EVP_CIPHER_CTX_free(context) }

    /// Encrypts `plaintext`, and writes the ciphertext and the tag to `destination`. `destination` must be exactly
    /// ``SealingSize/tag`` bytes longer than `plaintext`, and the two buffers must not overlap.
    package func seal(
        _ plaintext: UnsafeRawBufferPointer, authenticating header: UnsafeRawBufferPointer,
        nonce: UnsafeRawBufferPointer, into destination: UnsafeMutableRawBufferPointer
    ) {
        precondition(nonce.count == SealingSize.nonce, "the nonce must have 12 bytes")
        precondition(destination.count == plaintext.count + SealingSize.tag, "wrong size of the output buffer")
        let output = destination.bindMemory(to: UInt8.self).baseAddress!
        var written: Int32 = 0
        var succeeded =
            EVP_EncryptInit_ex(context, nil, nil, nil, nonce.bytePointer) == 1
            && EVP_EncryptUpdate(context, nil, &written, header.bytePointer, Int32(header.count)) == 1
        if !plaintext.isEmpty {
            succeeded =
                succeeded
                && EVP_EncryptUpdate(context, output, &written, plaintext.bytePointer, Int32(plaintext.count)) == 1
        }
        succeeded =
            succeeded
            && EVP_EncryptFinal_ex(context, output + plaintext.count, &written) == 1
            && EVP_CIPHER_CTX_ctrl(
                context, EVP_CTRL_AEAD_GET_TAG, Int32(SealingSize.tag), output + plaintext.count) == 1
        precondition(succeeded, "encryption failed")
    }
}

/// Decrypts data that was encrypted by a ``SealingContext`` with the same key. Use an instance on one thread only.
package final class OpeningContext {
    private let context: OpaquePointer

    /// - Parameter key: 32 bytes.
    package init(key: [UInt8]) { context = makeCipherContext(key: key, encrypts: false) }

    deinit { EVP_CIPHER_CTX_free(context) }

    /// Verifies and decrypts `sealed`, which is the ciphertext followed by the tag. Returns nil if the tag is invalid.
    package func open(
        _ sealed: UnsafeRawBufferPointer, authenticating header: UnsafeRawBufferPointer, nonce: UnsafeRawBufferPointer
    ) -> [UInt8]? {
        guard sealed.count >= SealingSize.tag else { return nil }
        precondition(nonce.count == SealingSize.nonce, "the nonce must have 12 bytes")
        let length = sealed.count - SealingSize.tag
        var verified = false
        let plaintext = [UInt8](unsafeUninitializedCapacity: length) { buffer, initialized in
            verified = decrypt(sealed, length: length, header: header, nonce: nonce, into: buffer.baseAddress)
            initialized = verified ? length : 0
        }
        return verified ? plaintext : nil
    }

    private func decrypt(
        _ sealed: UnsafeRawBufferPointer, length: Int, header: UnsafeRawBufferPointer, nonce: UnsafeRawBufferPointer,
        into output: UnsafeMutablePointer<UInt8>?
    ) -> Bool {
        var written: Int32 = 0
        guard EVP_DecryptInit_ex(context, nil, nil, nil, nonce.bytePointer) == 1,
            EVP_DecryptUpdate(context, nil, &written, header.bytePointer, Int32(header.count)) == 1
        else { return false }
        if length > 0 {
            guard EVP_DecryptUpdate(context, output, &written, sealed.bytePointer, Int32(length)) == 1 else {
                return false
            }
        }
        let tag = UnsafeMutableRawPointer(mutating: sealed.baseAddress! + length)
        var end: UInt8 = 0
        return EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_SET_TAG, Int32(SealingSize.tag), tag) == 1
            && EVP_DecryptFinal_ex(context, &end, &written) == 1
    }
}

/// Creates a context for AES-256-GCM. The caller must free it.
private func makeCipherContext(key: [UInt8], encrypts: Bool) -> OpaquePointer {
    precondition(key.count == ClusterKeyRing.keyLength, "an AES-256 key must have 32 bytes")
    guard let context = EVP_CIPHER_CTX_new() else { preconditionFailure("out of memory") }
    let result = EVP_CipherInit_ex(context, EVP_aes_256_gcm(), nil, key, nil, encrypts ? 1 : 0)
    precondition(result == 1, "the crypto library lacks AES-256-GCM")
    return context
}

extension UnsafeRawBufferPointer {
    fileprivate var bytePointer: UnsafePointer<UInt8>? { bindMemory(to: UInt8.self).baseAddress }
}
