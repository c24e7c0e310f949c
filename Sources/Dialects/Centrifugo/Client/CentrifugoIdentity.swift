import Broker
import Model

/// Holds a connection's identity, and checks the tokens that the client sends.
struct CentrifugoIdentity {
    private let authority: any CentrifugoAuthority
    /// Whether the request's `Origin` and `Host` headers are allowed. If not, the client needs a token to connect.
    private var isOriginAllowed: Bool
    /// The identity of the client. Before `connect`, it comes from the upgrade request, and is nil if that request was
    /// not authenticated.
    private var principal: Principal?
    @Indirect private(set) var info: CentrifugoData?
    private(set) var expiry: WallTime?

    init(_ authority: any CentrifugoAuthority, isOriginAllowed: Bool) {
        self.authority = authority
        self.isOriginAllowed = isOriginAllowed
    }

    var settings: CentrifugoSettings { authority.settings }

    var user: String { principal?.user ?? "" }

    /// Records the credentials of the upgrade request. They apply if `connect` has no token.
    mutating func upgraded(_ verdict: Result<Principal, Refusal>) {
        switch verdict {
        case .success(let found): if settings.usesRoles { principal = found }
        case .failure(.originForbidden): isOriginAllowed = false
        case .failure: break
        }
    }

    /// Checks the token in the client's `connect` command. Returns the channels to which the server must subscribe the
    /// client.
    mutating func connect(
        token text: String, at now: WallTime
    ) throws(CentrifugoError) -> [(channel: String, grant: CentrifugoGrant)] {
        let token = try connectionToken(text, at: now)
        if let token {
            try adopt(token, at: now)
        } else if principal == nil {
            guard settings.allowsAnonymous else {
                throw CentrifugoError(.protocolViolation, "\"connect\" needs a token")
            }
            guard isOriginAllowed else {
                throw CentrifugoError(
                    .protocolViolation, "\"connect\" needs a token, or a site in the setting \"origins\" or \"hosts\""
                )
            }
            try adopt(nil, at: now)
        } else {
            expiry = principal?.expiry
        }
        var subscriptions = token?.subscriptions ?? []
        if let personalChannel { subscriptions.append((personalChannel, CentrifugoGrant())) }
        return subscriptions
    }

    /// The user's personal channel; nil if there is none, or if the token's `topics` claim excludes it.
    private var personalChannel: String? {
        guard let prefix = settings.personalPrefix, let principal, !user.isEmpty else { return nil }
        let name = prefix + user
        // If the name is invalid, the subscription reports the error.
        guard let channel = try? CentrifugoChannel(name, settings) else { return name }
        return principal.isWithinClaim(.read, channel.topic) ? name : nil
    }

    mutating func refresh(token text: String, at now: WallTime) throws(CentrifugoError) {
        guard let token = try connectionToken(text, at: now), token.user == user else {
            throw CentrifugoError(.invalidToken, "a refresh needs a token for the same user")
        }
        let hadPersonalChannel = personalChannel != nil
        try adopt(token, at: now)
        // The subscription would keep its rights, so make the client reconnect.
        if hadPersonalChannel, personalChannel == nil { throw CentrifugoError(.connectionExpired) }
    }

    /// Sets when the connection expires, as requested through the server API.
    mutating func expire(at time: WallTime?) { expiry = time }

    /// The command that tells the broker who this client is.
    var command: Command {
        guard var principal else { return .refuse(.authenticationRequired) }
        principal.expiry = expiry.map { $0 + settings.connectionGrace }
        return .assume(principal)
    }

    /// Checks a subscription token, and returns what it grants. Returns nil if `text` is empty or the node ignores the
    /// token.
    func grant(
        token text: String, for channel: CentrifugoChannel, at now: WallTime
    ) throws(CentrifugoError) -> CentrifugoGrant? {
        let token: CentrifugoToken?
        do { token = try CentrifugoToken.verify(text, isForSubscription: true, by: authority, at: now) } catch {
            throw Self.error(error, otherwise: .permissionDenied)
        }
        guard let token else { return nil }
        // Compare bytes. `==` would accept another Unicode spelling, which may be another user or channel.
        guard token.channel.utf8.elementsEqual(channel.name.utf8), token.user.utf8.elementsEqual(user.utf8) else {
            throw CentrifugoError(.invalidToken, "the subscription token is for another channel or user")
        }
        return token.grant
    }

    private func connectionToken(_ text: String, at now: WallTime) throws(CentrifugoError) -> CentrifugoToken? {
        do { return try CentrifugoToken.verify(text, isForSubscription: false, by: authority, at: now) } catch {
            throw Self.error(error, otherwise: .invalidToken)
        }
    }

    private mutating func adopt(_ token: CentrifugoToken?, at now: WallTime) throws(CentrifugoError) {
        guard token?.channel.isEmpty ?? true else {
            throw CentrifugoError(.invalidToken, "a connection token must not have the claim \"channel\"")
        }
        if settings.requiresUser, token?.user == "" { throw CentrifugoError(.invalidToken, "\"sub\" is empty") }
        do { principal = try authority.principal(user: token?.user ?? "", claims: token?.claims, at: now) } catch {
            throw Self.error(error, otherwise: .invalidToken)
        }
        (info, expiry) = (token?.grant.info, token?.grant.expiry)
    }

    private static func error(_ refusal: Refusal, otherwise code: CentrifugoError.Code) -> CentrifugoError {
        refusal == .authenticationExpired ? CentrifugoError(.tokenExpired) : CentrifugoError(code, refusal.sentence)
    }
}
