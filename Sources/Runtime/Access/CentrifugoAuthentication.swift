import Broker
import Dialects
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
            // The node has no authentication configured, so it cannot verify the token. If the node gives the admin
            // role to every client anyway, a forged token gains nothing. Only in that case, accept the unverified
            // claims, so that an existing Centrifugo application runs unchanged.
            let parts = token.utf8.split(separator: UInt8(ascii: "."), maxSplits: 3)
            return node.anonymousRole == AccessPolicy.admin && parts.count == 3 ? base64URLDecode(parts[1]) : nil
        }
        let rules = isForSubscription ? configuration.subscriptionTokens : configuration.connectionTokens
        let verifier = rules.keys.isEmpty ? node.verifier : TokenVerifier(keys: rules.keys)
        return try verifier.expecting(rules.parties).payload(of: token)
    }

    func principal(user: String, claims: [UInt8]?, at now: WallTime) throws(Refusal) -> Principal {
        if let flaw = UserName.flaw(in: user) { throw .authenticationFailed("the token's \"sub\" \(flaw)") }
        let node = node.value
        let commonRoles = node.anonymousRole.map { [$0] } ?? []
        guard settings.usesRoles else {
            // If no separate keys are configured for Centrifugo connection tokens, the token was verified with the
            // node's keys. It is then a regular Roost token, so apply its `topics` claim.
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
