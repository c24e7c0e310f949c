import COpenSSL

/// Returns the SHA-256 hash of the bytes (32 bytes).
package func sha256(_ bytes: [UInt8]) -> [UInt8] {
    var hash = [UInt8](repeating: 0, count: 32)
    precondition(EVP_Digest(bytes, bytes.count, &hash, nil, EVP_sha256(), nil) == 1, "the crypto library has SHA-256")
    return hash
}
