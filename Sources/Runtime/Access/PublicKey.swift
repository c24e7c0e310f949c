import COpenSSL
import JSON
import Model

/// A public key that verifies token signatures (RFC 7518 §3). It is safe to use from several threads.
final class PublicKey: @unchecked Sendable {
    /// The type of the key, represented by one of the algorithms that use this type. For example, every RSA key has
    /// `rs256` here, but works with all algorithms of that ``TokenAlgorithm/family``.
    let algorithm: TokenAlgorithm
    private let key: OpaquePointer

    /// The minimum size of an RSA key in bits (RFC 7518 §3.3).
    private static let minimumBits: Int32 = 2_048

    /// Parses a PEM key: RSA, P-256, P-384, P-521 or Ed25519. Nil for anything else, including private keys.
    convenience init?(pem: String) {
        self.init(Self.read(pem: Array(pem.utf8)))
    }

    /// Takes ownership of an OpenSSL key. If the key is not supported for tokens, frees it and returns nil.
    private init?(_ key: OpaquePointer?) {
        guard let key, let algorithm = Self.algorithm(of: key) else {
            ERR_clear_error()
            EVP_PKEY_free(key)
            return nil
        }
        self.key = key
        self.algorithm = algorithm
    }

    /// Parses a JSON Web Key (RFC 7517, RFC 8037). Returns nil if the key is invalid or does not match `algorithm`.
    convenience init?(jwk: JSONView, algorithm: TokenAlgorithm) {
        func bytes(_ name: String) -> [UInt8]? { jwk[name]?.string.flatMap { base64URLDecode($0.utf8) } }
        let made: OpaquePointer?
        switch (algorithm.family, jwk["kty"]?.string, jwk["crv"]?.string) {
        case (.rs256, "RSA", _):
            guard let modulus = bytes("n"), let exponent = bytes("e") else { return nil }
            made = Self.rsa(modulus, exponent)
        case (_, "EC", let name):
            guard let curve = algorithm.curve, name == curve.name, let x = bytes("x"), let y = bytes("y"),
                x.count == curve.bytes, y.count == curve.bytes
            else { return nil }
            made = Self.ellipticCurveKey([4] + x + y, on: curve.group)
        case (.edDSA, "OKP", "Ed25519"):
            guard let x = bytes("x"), x.count == 32 else { return nil }
            made = EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, nil, x, x.count)
        default: return nil
        }
        self.init(made)
        guard self.algorithm == algorithm.family else { return nil }
    }

    deinit { EVP_PKEY_free(key) }

    /// Whether `signature` is valid for `message`. The signature must be in the format that tokens use (for ECDSA, this
    /// is not DER).
    func verifies(_ signature: [UInt8], of message: [UInt8], using algorithm: TokenAlgorithm) -> Bool {
        var encoded: [UInt8]? = signature
        if let curve = algorithm.curve { encoded = Self.der(signature, size: curve.bytes) }
        guard let signature = encoded, let context = EVP_MD_CTX_new() else { return false }
        defer { EVP_MD_CTX_free(context) }
        let isGenuine =
            EVP_DigestVerifyInit(context, nil, algorithm.digest, nil, key) == 1
            && EVP_DigestVerify(context, signature, signature.count, message, message.count) == 1
        if !isGenuine { ERR_clear_error() }
        return isGenuine
    }

    /// Tells OpenSSL which parts of a key to load: the public key and its parameters.
    private static let publicParts = OSSL_KEYMGMT_SELECT_PUBLIC_KEY | OSSL_KEYMGMT_SELECT_ALL_PARAMETERS

    private static func read(pem text: [UInt8]) -> OpaquePointer? {
        // The BIO does not copy the text, so the text must stay valid until the key is read.
        text.withUnsafeBytes { text in
            guard let source = BIO_new_mem_buf(text.baseAddress, Int32(clamping: text.count)) else { return nil }
            defer { BIO_free(source) }
            var key: OpaquePointer?
            // The decoder keeps the address of `key`, and `OSSL_DECODER_from_bio` later writes the decoded key there.
            return withUnsafeMutablePointer(to: &key) { key in
                let decoder = OSSL_DECODER_CTX_new_for_pkey(key, "PEM", nil, nil, publicParts, nil, nil)
                defer { OSSL_DECODER_CTX_free(decoder) }
                return OSSL_DECODER_from_bio(decoder, source) == 1 ? key.pointee : nil
            }
        }
    }

    /// The algorithm of a key. Returns nil if the key's type or curve is unsupported, or if an RSA key is too short.
    private static func algorithm(of key: OpaquePointer) -> TokenAlgorithm? {
        if EVP_PKEY_is_a(key, "ED25519") == 1 { return .edDSA }
        if EVP_PKEY_is_a(key, "RSA") == 1 { return EVP_PKEY_get_bits(key) >= minimumBits ? .rs256 : nil }
        guard EVP_PKEY_is_a(key, "EC") == 1 else { return nil }
        var name = [CChar](repeating: 0, count: 64)
        var length = 0
        guard EVP_PKEY_get_group_name(key, &name, name.count, &length) == 1 else { return nil }
        let group = String(decoding: name.prefix(length).map { UInt8(bitPattern: $0) }, as: UTF8.self)
        return TokenAlgorithm.allCases.first { $0.curve?.group.description == group }
    }

    private static func rsa(_ modulus: [UInt8], _ exponent: [UInt8]) -> OpaquePointer? {
        let (n, e) = (number(modulus), number(exponent))
        defer {
            BN_free(n)
            BN_free(e)
        }
        return build("RSA") {
            OSSL_PARAM_BLD_push_BN($0, text("n"), n) == 1 && OSSL_PARAM_BLD_push_BN($0, text("e"), e) == 1
        }
    }

    /// - Parameter point: the uncompressed point.
    private static func ellipticCurveKey(_ point: [UInt8], on curve: StaticString) -> OpaquePointer? {
        point.withUnsafeBytes { point in
            build("EC") {
                OSSL_PARAM_BLD_push_utf8_string($0, text("group"), text(curve), 0) == 1
                    && OSSL_PARAM_BLD_push_octet_string($0, text("pub"), point.baseAddress, point.count) == 1
            }
        }
    }

    /// Returns a C string that is never freed. OpenSSL's parameter builder does not copy the strings it is given, so
    /// they must stay valid until the key is created.
    private static func text(_ text: StaticString) -> UnsafePointer<CChar> {
        UnsafeRawPointer(text.utf8Start).assumingMemoryBound(to: CChar.self)
    }

    /// Creates an OpenSSL key of the type `kind`. `addNumbers` supplies the key's parameters. Returns nil if they are
    /// invalid.
    private static func build(_ kind: String, _ addNumbers: (OpaquePointer) -> Bool) -> OpaquePointer? {
        guard let builder = OSSL_PARAM_BLD_new() else { return nil }
        defer { OSSL_PARAM_BLD_free(builder) }
        guard addNumbers(builder), let parameters = OSSL_PARAM_BLD_to_param(builder) else { return nil }
        defer { OSSL_PARAM_free(parameters) }
        guard let context = EVP_PKEY_CTX_new_from_name(nil, kind, nil) else { return nil }
        defer { EVP_PKEY_CTX_free(context) }
        var key: OpaquePointer?
        guard EVP_PKEY_fromdata_init(context) == 1, EVP_PKEY_fromdata(context, &key, publicParts, parameters) == 1
        else { return nil }
        return key
    }

    /// Converts an ECDSA signature from the token format to DER, which OpenSSL expects. The token format is two numbers
    /// of `size` bytes each (RFC 7518 §3.4).
    private static func der(_ signature: [UInt8], size: Int) -> [UInt8]? {
        guard signature.count == 2 * size, let pair = ECDSA_SIG_new() else { return nil }
        defer { ECDSA_SIG_free(pair) }
        let (r, s) = (number(signature.prefix(size)), number(signature.suffix(size)))
        guard ECDSA_SIG_set0(pair, r, s) == 1 else { return nil }
        var bytes = [UInt8](repeating: 0, count: Int(i2d_ECDSA_SIG(pair, nil)))
        bytes.withUnsafeMutableBufferPointer { buffer in
            var end = buffer.baseAddress
            _ = i2d_ECDSA_SIG(pair, &end)
        }
        return bytes
    }

    private static func number(_ bytes: some Collection<UInt8>) -> OpaquePointer? {
        Array(bytes).withUnsafeBufferPointer { BN_bin2bn($0.baseAddress, Int32(clamping: $0.count), nil) }
    }
}
