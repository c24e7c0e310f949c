import Broker
import Dialects
import JSON
import Model

/// Verifies the tokens of Centrifugo's clients.
final class CentrifugoAuthentication: CentrifugoAuthority {
    private let configuration: CentrifugoConfiguration
    private let node: InUse<Authentication>

    init(_ configuration: CentrifugoConfiguration, node: InUse<Authentication>) {
        self.configuration = configuration
        self.node = node
    }

    var settings: CentrifugoSettings { configuration.settings }

    func claims(of token: String, isForSubscription: Bool) throws(Refusal) -> [UInt8]? {
        let node = node.value
        if settings.usesRoles, node.ignoresTokens {
            // This node has no authentication, so it cannot verify the token. If anonymous clients are admins anyway, a
            // forged token gives no extra rights. In that case, use the token's claims unverified, so that an existing
            // Centrifugo application runs unchanged.
            let parts = token.utf8.split(separator: UInt8(ascii: "."), maxSplits: 3)
            return node.anonymousRole == AccessPolicy.admin && parts.count == 3 ? base64URLDecode(parts[1]) : nil
        }
        let rules = isForSubscription ? configuration.subscriptionTokens : configuration.connectionTokens
        let claims = try (rules.keys.isEmpty ? node.verifier : TokenVerifier(keys: rules.keys)).payload(of: token)
        for case (let name, let expected?) in [("aud", rules.audience), ("iss", rules.issuer)] {
            guard let claim = try? JSONView(parsing: claims)[name],
                (claim.kind == .array ? claim.elements() : [claim]).contains(where: { $0.string == expected })
            else { throw .authenticationFailed("the token's \"\(name)\" is not the configured one") }
        }
        return claims
    }

    func principal(user: String, claims: [UInt8]?, at now: WallTime) throws(Refusal) -> Principal {
        if let flaw = UserName.flaw(in: user) { throw .authenticationFailed("the token's \"sub\" \(flaw)") }
        let node = node.value
        let commonRoles = node.anonymousRole.map { [$0] } ?? []
        guard settings.usesRoles else {
            // A token that was verified with the node's own keys is a Roost token. Its claim `topics` must then limit
            // the topics that the client may use.
            var narrowing: TopicNarrowing?
            if let claims, configuration.connectionTokens.keys.isEmpty {
                narrowing = try TokenClaims(claims).narrowing()
            }
            var principal = Principal(user: user, roles: [AccessPolicy.centrifugo] + commonRoles, narrowing: narrowing)
            principal.delegatedRights = [.read, .write, .create]
            return principal
        }
        guard let claims, !user.isEmpty, !node.ignoresTokens else { return Principal(user: user, roles: commonRoles) }
        return try TokenClaims(claims).principal(at: now, defaultRole: node.verifier.defaultRole)
    }
}
