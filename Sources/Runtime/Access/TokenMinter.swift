import JSON
import Model

/// The conditions under which a login token can be exchanged for a newer one.
package struct TokenRenewal: Sendable {
    let deadline: WallTime
    /// Identifies the password that the user logged in with. If the password has changed since then, the token cannot
    /// be renewed.
    let passwordID: String
}

/// Creates tokens that are signed with the node's secret.
package struct TokenMinter: Sendable {
    private let key: TokenKey
    private let parties: TokenParties

    /// - Parameters:
    ///   - key: a key with a shared secret.
    ///   - parties: the audience and the issuer to write into each token.
    package init(key: TokenKey, parties: TokenParties = TokenParties()) {
        precondition(key.algorithm == .hs256, "signing requires a shared secret")
        self.key = key
        self.parties = parties
    }

    /// Creates a token for a principal. `exp` is the principal's expiry, rounded down to a second.
    ///
    /// If the principal has no roles, the result depends on the kind of token. A login token gets an empty `roles`
    /// claim. Other tokens get no `roles` claim, so their holders have the configured default role.
    ///
    /// - Parameter renewal: the conditions for renewing a login token; nil for other tokens.
    package func token(for principal: Principal, at wall: WallTime, renewal: TokenRenewal? = nil) -> String {
        var writer = JSONWriter()
        writer.beginObject()
        writer.key("sub")
        writer.string(principal.user)
        if let audience = parties.audience {
            writer.key("aud")
            writer.string(audience)
        }
        if let issuer = parties.issuer {
            writer.key("iss")
            writer.string(issuer)
        }
        writer.key("iat")
        writer.integer(wall.milliseconds / 1_000)
        if let expiry = principal.expiry {
            writer.key("exp")
            writer.integer(expiry.milliseconds / 1_000)
        }
        if let renewal {
            writer.key(TokenClaims.renewalKey)
            writer.integer(renewal.deadline.milliseconds / 1_000)
            writer.key(TokenClaims.passwordKey)
            writer.string(renewal.passwordID)
        }
        if !principal.roles.isEmpty || renewal != nil {
            writer.key("roles")
            write(principal.roles, into: &writer)
        }
        if !principal.groups.isEmpty {
            writer.key("groups")
            write(principal.groups, into: &writer)
        }
        if let narrowing = principal.narrowing {
            writer.key("topics")
            writer.beginObject()
            writer.key("read")
            write(narrowing.read.map(\.text), into: &writer)
            writer.key("write")
            write(narrowing.write.map(\.text), into: &writer)
            writer.key("manage")
            write(narrowing.manage.map(\.text), into: &writer)
            if !narrowing.consume.isEmpty {
                writer.key("consume")
                write(narrowing.consume.map(\.text), into: &writer)
            }
            writer.endObject()
        }
        writer.endObject()
        let head = base64URLEncode(Array(#"{"alg":"HS256","typ":"JWT"}"#.utf8))
        let signed = head + "." + base64URLEncode(writer.bytes)
        guard let signature = key.signature(of: Array(signed.utf8)) else {
            preconditionFailure("signing with the shared secret failed")
        }
        return signed + "." + base64URLEncode(signature)
    }

    private func write(_ texts: [String], into writer: inout JSONWriter) {
        writer.beginArray()
        for text in texts { writer.string(text) }
        writer.endArray()
    }
}
