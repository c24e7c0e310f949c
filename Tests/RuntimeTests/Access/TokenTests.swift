import Broker
import Foundation
import Model
import Runtime
import Testing

@Suite("A token verifier")
struct TokenTests {
    static let secret = Array("0123456789abcdef0123456789abcdef".utf8)
    let now = WallTime(milliseconds: 1_800_000_000_000)

    /// A token with any header and claims, always signed with the secret.
    func token(_ header: String, _ claims: String, secret: [UInt8] = secret) -> String {
        let signed = base64URLEncode(Array(header.utf8)) + "." + base64URLEncode(Array(claims.utf8))
        return signed + "." + base64URLEncode(hmacSHA256(Array(signed.utf8), key: secret))
    }

    func verifier() -> TokenVerifier { TokenVerifier(keys: [.secret(Self.secret)]) }

    let head = #"{"alg":"HS256","typ":"JWT"}"#

    func refusal(_ result: Result<Principal, Refusal>) -> Refusal? {
        if case .failure(let refusal) = result { refusal } else { nil }
    }

    @Test("reads user, roles, groups, topics and expiry of a valid token")
    func good() async throws {
        let topics = #"{"read":["a/#"],"consume":["a/b"]}"#
        let claims = #"{"sub":"ann","exp":1800000060,"roles":["user"],"groups":["g"],"topics":\#(topics)}"#
        let principal = try verifier().verify(token(head, claims), at: now).get()
        #expect(principal.user == "ann" && principal.roles == ["user"] && principal.groups == ["g"])
        #expect(principal.expiry == WallTime(milliseconds: 1_800_000_060_000))
        #expect(principal.narrowing?.read == [try TopicFilter("a/#")])
        #expect(principal.narrowing?.consume == [try TopicFilter("a/b")])
        #expect(principal.narrowing?.write == [], "topics that the claim omits are not allowed")
    }

    @Test(
        "refuses reserved names and confusable spellings",
        arguments: ["$schedule", "\u{212A}im", "Jose\u{301}", "\u{AC00}\u{11A8}"])
    func names(_ name: String) async {
        let verifier = verifier()
        #expect(refusal(verifier.verify(token(head, #"{"sub":"\#(name)"}"#), at: now)) != nil)
        if !name.hasPrefix("$") {
            #expect(refusal(verifier.verify(token(head, #"{"sub":"ann","groups":["\#(name)"]}"#), at: now)) != nil)
        }
        #expect(refusal(verifier.verify(token(head, #"{"sub":"Kim$ Jos\#u{E9}"}"#), at: now)) == nil)
    }

    @Test("accepts tokens from the minter, and rejects them if any byte is changed")
    func minted() async throws {
        let key = TokenKey.secret(Self.secret)
        let principal = Principal(
            user: "bob", groups: ["x"], roles: ["admin"], expiry: WallTime(milliseconds: now.milliseconds + 5_000))
        let token = TokenMinter(key: key).token(for: principal, at: now)
        #expect(try TokenVerifier(keys: [key]).verify(token, at: now).get() == principal)
        for index in token.indices where token[index] != "." {
            var changed = token
            changed.replaceSubrange(index...index, with: token[index] == "A" ? "B" : "A")
            #expect(refusal(TokenVerifier(keys: [key]).verify(changed, at: now)) != nil, "changed at \(index)")
        }
    }

    @Test("compares the expiry with the given time")
    func expiry() async {
        let claims = #"{"sub":"ann","exp":1800000000}"#
        let verifier = verifier()
        #expect(refusal(verifier.verify(token(head, claims), at: now)) == .authenticationExpired)
        let before = WallTime(milliseconds: now.milliseconds - 1)
        #expect(refusal(verifier.verify(token(head, claims), at: before)) == nil)
    }

    @Test(
        "accepts an expiry in the year 9999 or later", arguments: ["253402300799", "1e300", "9223372036854775807"])
    func distantExpiry(end: String) async throws {
        let verifier = verifier()
        let principal = try verifier.verify(token(head, #"{"sub":"ann","exp":\#(end)}"#), at: now).get()
        #expect(principal.expiry.map { $0.milliseconds >= 253_402_300_799_000 } == true)
        let over = token(head, #"{"sub":"ann","exp":-\#(end)}"#)
        #expect(refusal(verifier.verify(over, at: now)) == .authenticationExpired)
        let early = token(head, #"{"sub":"ann","nbf":\#(end)}"#)
        #expect(refusal(verifier.verify(early, at: now)) == .authenticationFailed("the token is not valid yet"))
    }

    @Test(
        "refuses headers with a missing, empty or wrong algorithm, or with an extension",
        arguments: [
            #"{}"#, #"{"alg":"none"}"#, #"{"alg":"None"}"#, #"{"alg":"HS512"}"#, #"{"alg":"RS256"}"#,
            #"{"alg":"HS256","alg":"none"}"#, #"{"alg":"HS256","crit":["b64"]}"#, #"{"alg":["HS256"]}"#, "no JSON",
        ])
    func headers(header: String) async {
        let bad = token(header, #"{"sub":"ann"}"#)
        #expect(refusal(verifier().verify(bad, at: now)) != nil)
        let unsigned = bad.split(separator: ".").prefix(2).joined(separator: ".") + "."
        #expect(refusal(verifier().verify(unsigned, at: now)) != nil)
    }

    @Test(
        "refuses claims without a user, with wrong types, or with duplicate keys",
        arguments: [
            #"{}"#, #"{"sub":""}"#, #"{"sub":1}"#, #"{"sub":"a","exp":"soon"}"#, #"{"sub":"a","roles":[1]}"#,
            #"{"sub":"a","sub":"admin"}"#, #"{"sub":"a","topics":{"read":["a/#/b"]}}"#,
            #"{"sub":"a","nbf":1900000000}"#,
        ])
    func claims(claims: String) async {
        #expect(refusal(verifier().verify(token(head, claims), at: now)) != nil)
    }

    /// Writes a key file and reads its keys.
    private func keys(of content: String) throws -> [TokenKey] {
        let file = FileManager.default.temporaryDirectory.appendingPathComponent("roost-\(UUID().uuidString)")
        defer { try? FileManager.default.removeItem(at: file) }
        try Data(content.utf8).write(to: file)
        return try TokenKey.publicKeys(file: file.path)
    }

    @Test("accepts the examples of RFC 7515 A.1 and RFC 8037 A.4")
    func examples() throws {
        let signed =
            "eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFt"
            + "cGxlLmNvbS9pc19yb290Ijp0cnVlfQ"
        let secret = "AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow"
        let code = hmacSHA256(Array(signed.utf8), key: base64URLDecode(secret.utf8)!)
        #expect(base64URLEncode(code) == "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk")

        let set =
            #"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo","alg":"EdDSA","kid":"a"}]}"#
        let signature = "hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg"
        let message = Array("eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc".utf8)
        let key = try #require(try keys(of: set).first)
        #expect(key.verifies(base64URLDecode(signature.utf8)!, of: message))
        #expect(!key.verifies(base64URLDecode(signature.utf8)!, of: message + [0]))
    }

    @Test("verifies with public keys in PEM and in a key set", arguments: [TokenAlgorithm.rs256, .es256, .edDSA])
    func publicKeys(_ algorithm: TokenAlgorithm) throws {
        let (own, other) = (SigningKey(algorithm), SigningKey(algorithm))
        let (head, claims) = (#"{"alg":"\#(algorithm.rawValue)","kid":"one"}"#, #"{"sub":"ann"}"#)
        let set = #"{"keys":[{\#(own.jwk),"alg":"\#(algorithm.rawValue)","kid":"one"}]}"#
        for content in [own.pem, set] {
            let keys = try keys(of: content)
            #expect(keys.map(\.algorithm) == [algorithm])
            let verifier = TokenVerifier(keys: keys)
            #expect(refusal(verifier.verify(own.token(head, claims), at: now)) == nil)
            #expect(refusal(verifier.verify(other.token(head, claims), at: now)) != nil)
            #expect(keys[0].signature(of: []) == nil, "a public key cannot sign")
            for signature in [[], [0], [UInt8](repeating: 0, count: 64), [UInt8](repeating: 255, count: 256)] {
                #expect(!keys[0].verifies(signature, of: Array("a.b".utf8)))
            }
        }
    }

    @Test("refuses short RSA keys, points that are not on the curve, and keys for other algorithms")
    func weakKeys() throws {
        #expect(throws: AccessFileError.self) { try keys(of: SigningKey(.rs256, bits: 1_024).pem) }
        let zero = String(repeating: "A", count: 43)
        let (rsa, ec) = (SigningKey(.rs256).jwk, SigningKey(.es256).jwk)
        for entry in [
            #""alg":"ES256","kty":"EC","crv":"P-256","x":"\#(zero)","y":"\#(zero)""#, #""alg":"RS256",\#(ec)"#,
            #""alg":"ES256",\#(rsa)"#, #""alg":"RS256","kty":"RSA","n":"","e":"""#, #""alg":"EdDSA","kty":"OKP""#,
        ] {
            #expect(throws: AccessFileError.self, "\(entry)") { try keys(of: #"{"keys":[{"kid":"a",\#(entry)}]}"#) }
        }
    }

    @Test("never uses a public key as an HMAC secret, and rejects unknown key ids")
    func confusion() throws {
        let key = SigningKey(.es256)
        let set = """
            {"keys":[{\(key.jwk),"alg":"ES256","kid":"one"},{"kty":"EC","crv":"P-256","alg":"ES256"},
            {"kty":"oct","alg":"HS256","kid":"two","k":"AAAA"}]}
            """
        let keys = try keys(of: set)
        #expect(keys.map(\.identifier) == ["one"], "only keys with a kid and a public algorithm are used")
        let verifier = TokenVerifier(keys: keys)
        func signed(_ header: String) -> String { key.token(header, #"{"sub":"ann"}"#) }
        #expect(refusal(verifier.verify(signed(#"{"alg":"ES256","kid":"one"}"#), at: now)) == nil)
        #expect(refusal(verifier.verify(signed(#"{"alg":"ES256","kid":"other"}"#), at: now)) != nil)
        #expect(refusal(verifier.verify(signed(#"{"alg":"ES256"}"#), at: now)) != nil)
        #expect(refusal(verifier.verify(signed(#"{"alg":"RS256","kid":"one"}"#), at: now)) != nil)
        for secret in [key.jwk, key.pem] {
            let forged = token(#"{"alg":"HS256","kid":"one"}"#, #"{"sub":"ann"}"#, secret: Array(secret.utf8))
            #expect(refusal(verifier.verify(forged, at: now)) != nil)
        }
    }
}
