import Broker
import JSON

/// The audience and the issuer that a token must name in its claims `aud` and `iss` (RFC 8725 §3.8 and §3.9).
///
/// An identity provider often signs the tokens of many applications with one key. If the node did not check these
/// claims, it would also accept tokens that are meant for other applications.
package struct TokenParties: Equatable, Sendable {
    /// The required audience; nil accepts any. The claim `aud` must equal this value, or be a list that contains it.
    let audience: String?
    /// The value that `iss` must have; nil if the claim is not checked.
    let issuer: String?

    /// Sets the required audience and issuer. An empty string turns that check off, as in Centrifugo.
    package init(audience: String? = nil, issuer: String? = nil) {
        self.audience = audience == "" ? nil : audience
        self.issuer = issuer == "" ? nil : issuer
    }

    /// Returns a copy that takes its missing values from `defaults`.
    func completed(with defaults: TokenParties) -> TokenParties {
        TokenParties(audience: audience ?? defaults.audience, issuer: issuer ?? defaults.issuer)
    }

    /// Throws unless the token's claims, given as JSON, have the required audience and issuer.
    func check(_ claims: [UInt8]) throws(Refusal) {
        guard audience != nil || issuer != nil else { return }
        guard let fields = try? JSONView(parsing: claims).fields(["aud", "iss"]) else {
            throw .authenticationFailed("the token's claims are not a JSON object without repeated keys")
        }
        // RFC 7519 §4.1.3: only `aud` can be a list.
        let audiences: [JSONView] = fields[0].map { $0.kind == .array ? $0.elements() : [$0] } ?? []
        if let audience, !audiences.contains(where: { Self.isText($0, audience) }) {
            throw .authenticationFailed("the token's \"aud\" is not the configured one")
        }
        if let issuer, !Self.isText(fields[1], issuer) {
            throw .authenticationFailed("the token's \"iss\" is not the configured one")
        }
    }

    /// Compares byte by byte, without Unicode normalization, as RFC 7519 §7.3 requires.
    private static func isText(_ claim: JSONView?, _ expected: String) -> Bool {
        claim?.string?.utf8.elementsEqual(expected.utf8) == true
    }
}
