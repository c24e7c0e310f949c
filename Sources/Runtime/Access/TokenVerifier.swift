import Broker
import JSON
import Model

/// Verifies JSON Web Tokens (RFC 7519).
///
/// The node's key, not the token, determines the signature method, such as HMAC or RSA. A token's header can choose
/// only the size of the hash. If the header names a different method, the token is refused (RFC 8725 §3.1).
package struct TokenVerifier: Sendable {
    /// The maximum length of a token: 16 KiB.
    package static let maximumBytes = 16_384

    private let keys: [TokenKey]
    /// The role that a token gets if it has no `roles` claim.
    let defaultRole: String
    private let parties: TokenParties

    package init(
        keys: [TokenKey], defaultRole: String = TokenVerifier.defaultRole, parties: TokenParties = TokenParties()
    ) {
        self.keys = keys
        self.parties = parties
        self.defaultRole = defaultRole
    }

    /// Tokens without the claim `roles` get the role `user`, unless another role is configured.
    package static let defaultRole = "user"

    /// Whether there are keys to verify tokens with.
    package var canVerify: Bool { !keys.isEmpty }

    /// Returns a copy of this verifier that requires the audience and the issuer in `other`. A nil audience or issuer
    /// leaves that requirement unchanged.
    func expecting(_ other: TokenParties) -> TokenVerifier {
        TokenVerifier(keys: keys, defaultRole: defaultRole, parties: other.completed(with: parties))
    }

    /// Verifies a token at the time `wall`. If the token is refused, the error never quotes any part of it.
    package func verify(_ token: String, at wall: WallTime) -> Result<Principal, Refusal> {
        do throws(Refusal) {
            return .success(try principal(token, at: wall))
        } catch {
            return .failure(error)
        }
    }

    /// Verifies that a token can be renewed at the time `wall`. Returns the token's user and the conditions for
    /// renewal.
    package func renewal(of token: String, at wall: WallTime) throws(Refusal) -> (user: String, renewal: TokenRenewal) {
        let claims = try claims(of: token)
        let principal = try claims.principal(at: wall, defaultRole: defaultRole)
        // A login token has no `topics` claim. A backend may have added one, and the new token would lose it.
        guard let limit = try claims.renewalLimit, let passwordID = claims.passwordID, try claims.narrowing() == nil
        else {
            throw .invalidMessage("only tokens from a login can be renewed here; ask the issuer for a new token")
        }
        guard limit > wall else { throw .authenticationFailed("the login was too long ago: log in again") }
        return (principal.user, TokenRenewal(deadline: limit, passwordID: passwordID))
    }

    private func principal(_ token: String, at wall: WallTime) throws(Refusal) -> Principal {
        try claims(of: token).principal(at: wall, defaultRole: defaultRole)
    }

    private func claims(of token: String) throws(Refusal) -> TokenClaims { try TokenClaims(payload(of: token)) }

    /// Verifies only a token's signature, audience and issuer. Returns its claims as JSON.
    func payload(of token: String) throws(Refusal) -> [UInt8] {
        guard canVerify else { throw .authenticationFailed("this node has no key to verify tokens with") }
        guard token.utf8.count <= Self.maximumBytes else { throw .authenticationFailed("the token is too long") }
        let bytes = Array(token.utf8)
        let parts = bytes.split(separator: UInt8(ascii: "."), omittingEmptySubsequences: false)
        guard parts.count == 3, let head = base64URLDecode(parts[0]), let claims = base64URLDecode(parts[1]),
            let signature = base64URLDecode(parts[2])
        else { throw .authenticationFailed("the token does not consist of three base64url parts") }
        let (key, algorithm) = try self.key(for: head)
        let signed = bytes[..<parts[1].endIndex]
        guard key.verifies(signature, of: Array(signed), using: algorithm) else {
            throw .authenticationFailed("the token's signature is not valid")
        }
        try parties.check(claims)
        return claims
    }

    /// Finds the key that matches both the `kid` and the `alg` in a token's header, so that a key is never used with
    /// the wrong algorithm.
    private func key(for head: [UInt8]) throws(Refusal) -> (TokenKey, TokenAlgorithm) {
        let fields: JSONFields
        do {
            fields = try JSONView(parsing: head).fields(["alg", "kid", "crit"])
        } catch {
            throw .authenticationFailed("the token's header is not a JSON object")
        }
        guard fields[2] == nil else { throw .authenticationFailed("the token requires unknown extensions") }
        guard let name = fields[0]?.string, let algorithm = TokenAlgorithm(rawValue: name) else {
            let known = TokenAlgorithm.allCases.map(\.rawValue).joined(separator: ", ")
            throw .authenticationFailed("the token's algorithm is not one of \(known)")
        }
        if let kid = fields[1] {
            guard let identifier = kid.string else { throw .authenticationFailed("the token's kid is not a string") }
            if let key = keys.first(where: { $0.identifier == identifier }) {
                guard key.allows(algorithm) else {
                    throw .authenticationFailed("the token's algorithm does not match its key")
                }
                return (key, algorithm)
            }
            // No key matches the token's key id (`kid`). If any key for this algorithm has an id, refuse the token.
            // Otherwise key ids are not in use here, so ignore the `kid`.
            guard !keys.contains(where: { $0.identifier != nil && $0.allows(algorithm) }) else {
                throw .authenticationFailed("the token's kid is unknown")
            }
        }
        guard let key = keys.first(where: { $0.identifier == nil && $0.allows(algorithm) }) else {
            throw .authenticationFailed("this node has no key for the token's algorithm")
        }
        return (key, algorithm)
    }
}
