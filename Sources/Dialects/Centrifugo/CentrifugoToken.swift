import Broker
import Model

/// A verified connection token or subscription token.
struct CentrifugoToken {
    /// The claims as JSON.
    let claims: [UInt8]
    /// The user's name; empty for an anonymous user.
    let user: String
    /// The channel that a subscription token is for; empty in a connection token.
    let channel: String
    let grant: CentrifugoGrant
    /// The channels to which the server subscribes the client when it connects. Only a connection token has them.
    let subscriptions: [(channel: String, grant: CentrifugoGrant)]

    /// Verifies a token. Returns nil if the token is empty, or if the node ignores it.
    static func verify(
        _ text: String, isForSubscription: Bool, by authority: any CentrifugoAuthority, at now: WallTime
    ) throws(Refusal) -> CentrifugoToken? {
        guard !text.isEmpty, let claims = try authority.claims(of: text, isForSubscription: isForSubscription) else {
            return nil
        }
        let reader = try CentrifugoReader(json: claims)
        let grant = try CentrifugoGrant(reader)
        for case let expiry? in [try reader.time("exp"), grant.expiry] where expiry <= now {
            throw .authenticationExpired
        }
        if let start = try reader.time("nbf"), start > now { throw .authenticationFailed("the token is not valid yet") }
        var subscriptions: [(channel: String, grant: CentrifugoGrant)] = []
        let grants = try reader.map("subs") { (name, options) throws(Refusal) in (name, try CentrifugoGrant(options)) }
        for (name, grant) in grants { subscriptions.append((name, grant)) }
        for name in try reader.texts("channels") { subscriptions.append((name, CentrifugoGrant())) }
        return CentrifugoToken(
            claims: claims, user: try reader.text("sub"), channel: try reader.text("channel"), grant: grant,
            subscriptions: subscriptions)
    }
}

/// The settings for one subscription or connection. The application's backend supplies them in a token or a server API
/// call.
struct CentrifugoGrant {
    /// Information about this client that other clients can see.
    var info: CentrifugoData?
    /// Data that the client receives when its subscription starts.
    var data: CentrifugoData?
    var expiry: WallTime?
    /// Options that differ from those of the namespace.
    var overrides: [CentrifugoNamespace.Option: Bool] = [:]
}

extension CentrifugoGrant {
    init(_ reader: CentrifugoReader) throws(Refusal) {
        (info, data) = (try reader.data("info"), try reader.data("data"))
        expiry = try reader.time("exp")
        if let end = try reader.time("expire_at") { expiry = end.milliseconds == 0 ? nil : end }
        guard let given = try reader.message("override") else { return }
        let options: [CentrifugoNamespace.Option] = [
            .presence, .joinLeave, .forcePushJoinLeave, .forcePositioning, .forceRecovery,
        ]
        for option in options { overrides[option] = try given.message(option.rawValue)?.flag("value") }
    }
}

extension [CentrifugoField] {
    /// Returns the fields `expires` and `ttl`. In Protobuf, they have the field numbers `first` and `first + 1`.
    static func expiry(_ expiry: WallTime?, at now: WallTime, first: UInt64) -> [CentrifugoField] {
        guard let expiry else { return [] }
        let seconds = UInt32(clamping: ((expiry - now) + .milliseconds(999)).components.seconds)
        return [.field("expires", first, .flag(true)), .field("ttl", first + 1, .number(UInt64(seconds)))]
    }
}
