import Foundation
import JSON
import Model

/// A key that signs or verifies tokens.
package struct TokenKey: Sendable {
    /// The minimum length of a shared secret in bytes (RFC 7518 §3.2).
    package static let minimumSecretBytes = 32

    /// The key's id (`kid`); nil if the key has none. A key without an id verifies the tokens that have no `kid`.
    package let identifier: String?
    private let material: Material
    /// The `alg` of a key from a JSON Web Key Set; nil for other keys.
    private let declared: TokenAlgorithm?

    private enum Material: Sendable {
        /// Signs and verifies.
        case secret([UInt8])
        /// Only verifies.
        case publicKey(PublicKey)
    }

    /// The key's default algorithm.
    package var algorithm: TokenAlgorithm {
        switch material {
        case .secret: .hs256
        case .publicKey(let key): declared ?? key.algorithm
        }
    }

    /// Whether the key may be used with an algorithm. If the key declares an `alg`, only that algorithm is allowed. If
    /// it does not, any algorithm for its key type is allowed, such as any RSA algorithm for an RSA key.
    func allows(_ other: TokenAlgorithm) -> Bool { algorithm == (declared == nil ? other.family : other) }

    /// Reads a shared secret from a file. Trailing whitespace is ignored.
    package static func secret(file path: String) throws(AccessFileError) -> TokenKey {
        let content = try readFile(path)
        let end = content.lastIndex { !" \t\r\n".utf8.contains($0) }.map { $0 + 1 } ?? 0
        let secret = content[..<end]
        guard secret.count >= minimumSecretBytes else { throw .secretTooShort(path: path, bytes: secret.count) }
        return .secret(Array(secret))
    }

    /// A shared secret of at least ``minimumSecretBytes``.
    package static func secret(_ secret: [UInt8]) -> TokenKey {
        precondition(secret.count >= minimumSecretBytes, "the secret is too short")
        return TokenKey(identifier: nil, material: .secret(secret))
    }

    /// Reads public keys from a file: one PEM key, or a JSON Web Key Set. In a set, keys without `kid` or with an
    /// unknown `alg` are skipped.
    package static func publicKeys(file path: String) throws(AccessFileError) -> [TokenKey] {
        let content = try readFile(path)
        let text = String(decoding: content, as: UTF8.self)
        if text.contains("-----BEGIN") {
            guard let key = TokenKey(pem: text) else { throw .keyUnknown(path: path) }
            return [key]
        }
        guard let view = try? JSONView(parsing: content), let set = view["keys"], set.kind == .array else {
            throw .keyUnknown(path: path)
        }
        let keys = set.elements().compactMap { TokenKey(jwk: $0) }
        guard !keys.isEmpty else { throw .keySetEmpty(path: path) }
        return keys
    }

    /// Parses one key of a JSON Web Key Set. Returns nil if the key must be skipped: it is invalid, has no `kid`, is
    /// not for signatures, or uses an unsupported algorithm.
    private init?(jwk: JSONView) {
        guard let identifier = jwk["kid"]?.string, let name = jwk["alg"]?.string,
            let algorithm = TokenAlgorithm(rawValue: name), jwk["use"]?.string ?? "sig" == "sig",
            let key = PublicKey(jwk: jwk, algorithm: algorithm)
        else { return nil }
        self.init(identifier: identifier, material: .publicKey(key), declared: algorithm)
    }

    /// Parses a public key in PEM format. Returns nil if the text is not a supported public key.
    init?(pem: String) {
        guard let key = PublicKey(pem: pem) else { return nil }
        self.init(identifier: nil, material: .publicKey(key))
    }

    /// Creates a key from a shared secret without checking its length.
    init(secretOfAnyLength secret: [UInt8]) { self.init(identifier: nil, material: .secret(secret)) }

    private init(identifier: String?, material: Material, declared: TokenAlgorithm? = nil) {
        self.identifier = identifier
        self.material = material
        self.declared = declared
    }

    /// Whether a signature is valid for the message.
    ///
    /// - Parameter named: the algorithm from the token's header. Pass nil to use the key's default algorithm.
    package func verifies(_ signature: [UInt8], of message: [UInt8], using named: TokenAlgorithm? = nil) -> Bool {
        let used = named ?? algorithm
        guard allows(used) else { return false }
        return switch material {
        case .secret(let secret): isEqualInConstantTime(signature, hmac(message, key: secret, digest: used.digest))
        case .publicKey(let key): key.verifies(signature, of: message, using: used)
        }
    }

    /// Signs a message; nil for a public key, which cannot sign.
    package func signature(of message: [UInt8]) -> [UInt8]? {
        if case .secret(let secret) = material { hmacSHA256(message, key: secret) } else { nil }
    }
}

/// Reads a whole file into memory.
func readFile(_ path: String) throws(AccessFileError) -> [UInt8] {
    do {
        return Array(try Data(contentsOf: URL(fileURLWithPath: path)))
    } catch {
        throw .unreadable(path: path, reason: (error as NSError).localizedDescription)
    }
}
