import COpenSSL

/// The supported signature algorithms of tokens. All others, including `none`, are refused.
package enum TokenAlgorithm: String, CaseIterable, Sendable {
    /// HMAC with a shared secret. The number in the name is the size of the SHA-2 hash in bits.
    case hs256 = "HS256"
    case hs384 = "HS384"
    case hs512 = "HS512"
    /// RSA PKCS #1 v1.5.
    case rs256 = "RS256"
    case rs384 = "RS384"
    case rs512 = "RS512"
    /// ECDSA on P-256, P-384 and P-521.
    case es256 = "ES256"
    case es384 = "ES384"
    case es512 = "ES512"
    /// Ed25519.
    case edDSA = "EdDSA"

    /// OpenSSL's hash function; nil for Ed25519, which includes its own.
    var digest: OpaquePointer? {
        switch self {
        case .hs256, .rs256, .es256: return EVP_sha256()
        case .hs384, .rs384, .es384: return EVP_sha384()
        case .hs512, .rs512, .es512: return EVP_sha512()
        case .edDSA: return nil
        }
    }

    /// Groups the algorithms by key type: HS256 for all HMAC algorithms, and RS256 for all RSA algorithms. Every other
    /// algorithm is its own family.
    var family: TokenAlgorithm {
        switch self {
        case .hs256, .hs384, .hs512: .hs256
        case .rs256, .rs384, .rs512: .rs256
        case .es256, .es384, .es512, .edDSA: self
        }
    }

    /// The elliptic curve of an ECDSA algorithm; nil for other algorithms. `name` is the curve's name in a JSON Web
    /// Key, `group` is its name in OpenSSL, and `bytes` is the size of a coordinate.
    var curve: (name: String, group: StaticString, bytes: Int)? {
        switch self {
        case .es256: return (name: "P-256", group: "prime256v1", bytes: 32)
        case .es384: return (name: "P-384", group: "secp384r1", bytes: 48)
        case .es512: return (name: "P-521", group: "secp521r1", bytes: 66)
        default: return nil
        }
    }
}

/// Why a key, a secret or a users file cannot be used.
package enum AccessFileError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The file cannot be read or written. `reason` is the system's message.
    case unreadable(path: String, reason: String)
    /// The secret is shorter than 32 bytes, the minimum for HMAC with SHA-256 (RFC 7518 §3.2).
    case secretTooShort(path: String, bytes: Int)
    /// The file is neither a public key in PEM nor a JSON Web Key Set.
    case keyUnknown(path: String)
    /// The JSON Web Key Set has no usable key. A key needs a `kid` and a supported algorithm (``TokenAlgorithm``).
    case keySetEmpty(path: String)
    /// A line of a users file is malformed.
    case lineInvalid(path: String, line: Int)
    /// The users file has an unsupported version.
    case versionUnknown(path: String, found: String, known: String)

    package var description: String {
        switch self {
        case .unreadable(let path, let reason): "\(path): \(reason)"
        case .secretTooShort(let path, let bytes):
            "\(path): the secret has \(bytes) bytes; it needs at least \(TokenKey.minimumSecretBytes)"
        case .keyUnknown(let path):
            "\(path): neither a public key in PEM (RSA, P-256, P-384, P-521 or Ed25519) nor a JSON Web Key Set"
        case .keySetEmpty(let path):
            "\(path): no key has both a \"kid\" and one of the algorithms RS256/384/512, ES256/384/512, EdDSA"
        case .lineInvalid(let path, let line): "\(path): line \(line) is not \"name:scrypt$…:roles:groups\""
        case .versionUnknown(let path, let found, let known):
            "\(path): the first line is \"\(found)\"; this version of Roost supports \"\(known)\""
        }
    }
}
