import COpenSSL
import Model
import Runtime

/// A new key pair for an issuer of tokens.
final class SigningKey {
    private let algorithm: TokenAlgorithm
    private let key: OpaquePointer

    init(_ algorithm: TokenAlgorithm, bits: Int32 = 2_048) {
        let kind = [.rs256: "RSA", .es256: "EC", .edDSA: "ED25519"][algorithm]!
        let context = EVP_PKEY_CTX_new_from_name(nil, kind, nil)
        defer { EVP_PKEY_CTX_free(context) }
        precondition(EVP_PKEY_keygen_init(context) == 1)
        if algorithm == .es256 { precondition(EVP_PKEY_CTX_set_group_name(context, "P-256") == 1) }
        if algorithm == .rs256 { precondition(EVP_PKEY_CTX_set_rsa_keygen_bits(context, bits) == 1) }
        var made: OpaquePointer?
        precondition(EVP_PKEY_generate(context, &made) == 1)
        self.algorithm = algorithm
        key = made!
    }

    deinit { EVP_PKEY_free(key) }

    /// A signed token with any header and claims.
    func token(_ header: String, _ claims: String) -> String {
        let signed = base64URLEncode(Array(header.utf8)) + "." + base64URLEncode(Array(claims.utf8))
        return signed + "." + base64URLEncode(signature(of: Array(signed.utf8)))
    }

    private func signature(of message: [UInt8]) -> [UInt8] {
        let context = EVP_MD_CTX_new()
        defer { EVP_MD_CTX_free(context) }
        precondition(EVP_DigestSignInit(context, nil, algorithm == .edDSA ? nil : EVP_sha256(), nil, key) == 1)
        var signature = [UInt8](repeating: 0, count: 1_024)
        var count = signature.count
        precondition(EVP_DigestSign(context, &signature, &count, message, message.count) == 1)
        guard algorithm == .es256 else { return Array(signature.prefix(count)) }
        return signature.withUnsafeBufferPointer { bytes in
            var start = bytes.baseAddress
            let pair = d2i_ECDSA_SIG(nil, &start, count)
            defer { ECDSA_SIG_free(pair) }
            return padded(ECDSA_SIG_get0_r(pair), to: 32) + padded(ECDSA_SIG_get0_s(pair), to: 32)
        }
    }

    /// The public key in PEM format.
    var pem: String {
        let target = BIO_new(BIO_s_mem())
        defer { BIO_free(target) }
        precondition(PEM_write_bio_PUBKEY(target, key) == 1)
        var text = [UInt8](repeating: 0, count: 4_096)
        let count = BIO_read(target, &text, Int32(text.count))
        return String(decoding: text.prefix(Int(count)), as: UTF8.self)
    }

    /// The public key as members of a JSON Web Key.
    var jwk: String {
        switch algorithm {
        case .rs256: #""kty":"RSA","n":"\#(number("n", bytes: 256))","e":"\#(number("e", bytes: 3))""#
        case .es256: #""kty":"EC","crv":"P-256","x":"\#(number("qx", bytes: 32))","y":"\#(number("qy", bytes: 32))""#
        default:
            #""kty":"OKP","crv":"Ed25519","x":"\#(base64URLEncode(rawBytes))""#
        }
    }

    private var rawBytes: [UInt8] {
        var (bytes, count) = ([UInt8](repeating: 0, count: 32), 32)
        precondition(EVP_PKEY_get_raw_public_key(key, &bytes, &count) == 1)
        return bytes
    }

    private func number(_ name: String, bytes: Int32) -> String {
        var number: OpaquePointer?
        precondition(EVP_PKEY_get_bn_param(key, name, &number) == 1)
        defer { BN_free(number) }
        return base64URLEncode(padded(number, to: bytes))
    }

    private func padded(_ number: OpaquePointer?, to count: Int32) -> [UInt8] {
        var bytes = [UInt8](repeating: 0, count: Int(count))
        precondition(BN_bn2binpad(number, &bytes, count) == count)
        return bytes
    }
}
