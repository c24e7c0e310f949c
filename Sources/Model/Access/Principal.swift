/// The identity and rights that a session has, from its token or password.
///
/// A principal is a single reference, because it is copied for every permission check. All anonymous sessions share the
/// same storage.
package struct Principal: Equatable, Sendable {
    private struct Fields: Equatable {
        let user: String
        let groups: [String]
        let roles: [String]
        let narrowing: TopicNarrowing?
        var grants: [TopicName: TopicRights] = [:]
        var expiry: WallTime?
        var delegatedRights: TopicRights = []
    }

    private var fields: Boxed<Fields>

    package init(
        user: String, groups: [String] = [], roles: [String], narrowing: TopicNarrowing? = nil, expiry: WallTime? = nil
    ) {
        fields = Boxed(Fields(user: user, groups: groups, roles: roles, narrowing: narrowing, expiry: expiry))
    }

    /// The user's name; empty for an anonymous user.
    package var user: String { fields.value.user }

    package var groups: [String] { fields.value.groups }

    /// The names of roles from the configuration.
    package var roles: [String] { fields.value.roles }

    /// The token's `topics` claim; nil if the token has none. The claim can only restrict what the roles allow.
    package var narrowing: TopicNarrowing? { fields.value.narrowing }

    /// When the token expires; nil for never.
    package var expiry: WallTime? {
        get { fields.value.expiry }
        set { fields.value.expiry = newValue }
    }

    /// Extra rights on individual topics, for example from a signed subscription. These rights apply even if the user's
    /// roles or the token's `topics` claim would not allow the action. The topic's own permissions must still allow it.
    package var grants: [TopicName: TopicRights] {
        get { fields.value.grants }
        _modify { yield &fields.value.grants }
    }

    /// Extra rights for the clients of a protocol that has its own access rules, such as Centrifugo. A client can use
    /// such a right on a stream only if the stream's permissions give that right to guests. These rights never apply to
    /// system topics, to tables, or to requests that are sent to responders.
    package var delegatedRights: TopicRights {
        get { fields.value.delegatedRights }
        set { fields.value.delegatedRights = newValue }
    }

    package static func == (left: Principal, right: Principal) -> Bool { left.fields.value == right.fields.value }

    package var isAnonymous: Bool { user.isEmpty }

    /// Whether the user's account is managed outside Roost, for example by a Centrifugo backend. If Roost has its own
    /// user with the same name, the foreign user does not get that user's rights.
    package var isForeign: Bool { !delegatedRights.isEmpty }

    /// Whether both principals are equal, ignoring their ``grants`` and expiry.
    ///
    /// Swift's `==` ignores Unicode normalization: "é" equals "e" plus a combining accent. That is safe for the user
    /// and groups, because a token must have them in Normalization Form C. It is safe for roles and topics, because
    /// access checks ignore normalization too.
    package func hasRights(of other: Principal) -> Bool {
        (user, groups, roles, narrowing) == (other.user, other.groups, other.roles, other.narrowing)
            && delegatedRights == other.delegatedRights
    }
}

/// What a principal may do with one topic.
package struct TopicRights: OptionSet, Sendable {
    package let rawValue: UInt8

    package init(rawValue: UInt8) { self.rawValue = rawValue }

    package static let read = TopicRights(rawValue: 1)
    package static let write = TopicRights(rawValue: 2)
    package static let create = TopicRights(rawValue: 4)
    /// Marks a grant that an application's backend has signed. Only with such a grant does the application's group
    /// count on a topic that the application does not own.
    package static let signed = TopicRights(rawValue: 8)
}

/// Topic filters from a token. An action is allowed only on topics that match one of the filters for that action.
///
/// This is a class so that ``Principal`` stays small. Few tokens have filters.
package final class TopicNarrowing: Equatable, Sendable {
    package let read: [TopicFilter]
    package let write: [TopicFilter]
    package let manage: [TopicFilter]
    /// Topics that the user may consume from, for example in a queue group, without having `write` access. A topic must
    /// also match a filter in `read`.
    package let consume: [TopicFilter]

    package init(
        read: [TopicFilter], write: [TopicFilter], manage: [TopicFilter], consume: [TopicFilter] = []
    ) {
        self.read = read
        self.write = write
        self.manage = manage
        self.consume = consume
    }

    package static func == (left: TopicNarrowing, right: TopicNarrowing) -> Bool {
        (left.read, left.write, left.manage, left.consume) == (right.read, right.write, right.manage, right.consume)
    }
}
