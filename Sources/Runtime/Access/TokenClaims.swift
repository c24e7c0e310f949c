import Broker
import JSON
import Model

/// The claims of a verified token: `sub`, `exp`, `nbf`, `roles`, `groups`, `topics`, and its renewal deadline.
struct TokenClaims {
    /// The claim that holds the renewal deadline of a login token.
    static let renewalKey: StaticString = "renewable_until"
    /// The claim that identifies which password the user logged in with.
    static let passwordKey: StaticString = "password_id"

    private let fields: JSONFields

    init(_ bytes: [UInt8]) throws(Refusal) {
        do {
            fields = try JSONView(parsing: bytes).fields([
                "sub", "exp", "nbf", "roles", "groups", "topics", Self.renewalKey, Self.passwordKey, "channel",
            ])
        } catch {
            throw .authenticationFailed("the token's claims are not a JSON object without repeated keys")
        }
        // A token with a `channel` claim is a Centrifugo subscription token, meant for a single channel. Without a
        // `roles` claim it would get all the rights of the default role, so refuse it.
        if fields[3] == nil, fields[8] != nil {
            throw .authenticationFailed("a token with \"channel\" and without \"roles\" is only valid for subscribing")
        }
    }

    var passwordID: String? { fields[7]?.string }

    /// Checks the `exp` and `nbf` claims against the current time, `wall`, and returns the principal. A token without
    /// `exp` does not expire.
    ///
    /// - Parameter defaultRole: the role for a token without a `roles` claim. A token with an empty `roles` list does
    ///   not get this role.
    func principal(at wall: WallTime, defaultRole: String) throws(Refusal) -> Principal {
        guard let user = fields[0]?.string, !user.isEmpty else {
            throw .authenticationFailed("the token has no \"sub\"")
        }
        if let flaw = UserName.flaw(in: user) { throw .authenticationFailed("the token's \"sub\" \(flaw)") }
        let groups = try strings(fields[4], "groups")
        if let flaw = UserName.flaw(inGroups: groups) {
            throw .authenticationFailed("a name in the token's \"groups\" \(flaw)")
        }
        let expiry = try time(fields[1], "exp")
        if let expiry, expiry <= wall { throw .authenticationExpired }
        if let start = try time(fields[2], "nbf"), start > wall {
            throw .authenticationFailed("the token is not valid yet")
        }
        return Principal(
            user: user, groups: groups,
            roles: fields[3] == nil ? [defaultRole] : try strings(fields[3], "roles"),
            narrowing: try narrowing(), expiry: expiry)
    }

    /// The token's renewal deadline; nil if it is not a login token.
    var renewalLimit: WallTime? { get throws(Refusal) { try time(fields[6], "\(Self.renewalKey)") } }

    /// Parses a NumericDate (RFC 7519 §2): seconds, possibly with a fraction. Values out of range are clamped.
    private func time(_ view: JSONView?, _ name: String) throws(Refusal) -> WallTime? {
        guard let view else { return nil }
        guard let seconds = view.double else { throw .authenticationFailed("the token's \"\(name)\" is not a number") }
        let milliseconds = (seconds * 1_000).rounded(.towardZero)
        return WallTime(milliseconds: Int64(exactly: milliseconds) ?? (seconds < 0 ? .min : .max))
    }

    private func strings(_ view: JSONView?, _ name: String) throws(Refusal) -> [String] {
        guard let view else { return [] }
        if let one = view.string { return [one] }
        let texts = view.elements().map(\.string)
        guard view.kind == .array, !texts.contains(nil) else {
            throw .authenticationFailed("the token's \"\(name)\" is not an array of strings")
        }
        return texts.compactMap { $0 }
    }

    /// The claim `topics`; nil if the token has none.
    func narrowing() throws(Refusal) -> TopicNarrowing? {
        guard let topics = fields[5] else { return nil }
        do {
            let lists = try topics.fields(["read", "write", "manage", "consume"])
            return TopicNarrowing(
                read: try filters(lists[0]), write: try filters(lists[1]), manage: try filters(lists[2]),
                consume: try filters(lists[3]))
        } catch {
            throw .authenticationFailed("the token's \"topics\" is not an object of topic filters")
        }
    }

    /// Parses the token's list of topic filters for one action, such as `read`. A missing list allows no topics.
    private func filters(_ view: JSONView?) throws -> [TopicFilter] {
        guard let view else { return [] }
        return try strings(view, "topics").map { try TopicFilter($0) }
    }
}
