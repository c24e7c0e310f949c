/// A topic's properties. They are the same on all nodes.
///
/// Immutable, so that the sequencer, the log and all event loops can share one instance.
package final class TopicDefinition: Equatable, Sendable {
    /// A topic is either a stream of messages or a table of rows.
    package enum Kind: UInt8, Sendable {
        case stream = 0
        case table = 1
    }

    /// Where messages are stored.
    package enum Durability: UInt8, Sendable {
        case disk = 0
        case memory = 1
    }

    /// Stores the groups and the retention in the space of one pointer. Only a limited retention needs an extra
    /// allocation.
    private enum GroupsAndRetention {
        case unlimited(groups: [String])
        indirect case limited(groups: [String], Retention)
    }

    // The fields are ordered so that an instance fits into 96 bytes. If it were any larger, the allocator would round
    // it up to 112 bytes.
    package let name: TopicName
    package let kind: Kind
    package let durability: Durability
    /// Whether ``owner`` and ``groups`` are in Unicode Normalization Form C, like the names in a token.
    private let hasComposedNames: Bool
    /// Distinguishes this topic from deleted topics of the same name. The first topic with a name has generation 1. If
    /// it is deleted and created again, the new topic has generation 2.
    package let generation: UInt32
    private let permission: PermissionMask
    private let groupsAndRetention: GroupsAndRetention
    /// The topic's owner, by default the user who created it; empty for an anonymous user.
    package let owner: String
    package let created: HybridTime
    package let creator: Origin
    /// The maximum number of ``groups``. Records and checkpoints with more are rejected as invalid.
    package static let maximumGroups = 1_024

    package init(
        name: TopicName, generation: UInt32, kind: Kind, durability: Durability, owner: String, groups: [String],
        created: HybridTime, creator: Origin, settings: TopicSettings
    ) {
        self.name = name
        self.generation = generation
        self.kind = kind
        self.durability = durability
        self.owner = owner
        hasComposedNames = owner.isComposed && groups.allSatisfy(\.isComposed)
        self.created = created
        self.creator = creator
        permission = settings.permission
        groupsAndRetention =
            settings.retention == .unlimited ? .unlimited(groups: groups) : .limited(groups: groups, settings.retention)
    }

    /// Copies a definition and replaces its permission mask. This is fast, because it does not normalize any names.
    package init(_ other: TopicDefinition, permission: PermissionMask) {
        name = other.name
        generation = other.generation
        kind = other.kind
        durability = other.durability
        owner = other.owner
        hasComposedNames = other.hasComposedNames
        created = other.created
        creator = other.creator
        self.permission = permission
        groupsAndRetention = other.groupsAndRetention
    }

    /// The creator's groups. Users in these groups get the group rights of the permission mask. At most
    /// ``maximumGroups``.
    package var groups: [String] {
        switch groupsAndRetention {
        case .unlimited(let groups), .limited(let groups, _): groups
        }
    }

    private var retention: Retention {
        if case .limited(_, let retention) = groupsAndRetention { retention } else { .unlimited }
    }

    /// Whether `user`, a name from a token, is the topic's owner.
    package func hasOwner(_ user: String) -> Bool { isSameName(owner, user) }

    /// Whether a group from a token is one of the topic's ``groups``.
    package func hasGroup(_ group: String) -> Bool { groups.contains { isSameName($0, group) } }

    /// Compares two names byte by byte if they are known to be normalized. This runs for each message and each
    /// subscriber, and `==` would repeat the Unicode normalization every time.
    private func isSameName(_ own: String, _ other: String) -> Bool {
        hasComposedNames ? own.hasSameBytes(as: other) : own == other
    }

    package var settings: TopicSettings {
        TopicSettings(retention: retention, permission: permission)
    }

    package static func == (left: TopicDefinition, right: TopicDefinition) -> Bool {
        left === right
            || left.name == right.name && left.generation == right.generation && left.kind == right.kind
                && left.durability == right.durability && left.owner == right.owner && left.groups == right.groups
                && left.created == right.created && left.creator == right.creator && left.settings == right.settings
    }

    /// Whether both definitions belong to the same generation and give every user the same rights.
    package func hasSamePermissions(as other: TopicDefinition) -> Bool {
        generation == other.generation && owner == other.owner && groups == other.groups
            && permission == other.permission
    }

    /// Whether the topic has the generation that a writer expects. Always true if `expected` is nil.
    package func isOf(generation expected: UInt32?) -> Bool { expected ?? generation == generation }

    /// Whether this topic could expose a message that `user` prepared at `time` for an earlier topic of the same name.
    ///
    /// Nodes do not remember who could read a deleted topic. So its successor is safe only if nobody but `user` can
    /// read it or change its permissions.
    package func isUnsafeSuccessor(after time: HybridTime, for user: String) -> Bool {
        guard generation > 1, created > time else { return false }
        return owner != user || !permission.guest.union(permission.group).isDisjoint(with: [.read, .delete])
    }

    /// Whether this topic is the dead-letter topic of `source`.
    ///
    /// The name alone is not enough. If the source was deleted and created again, the dead-letter topic may be left
    /// over from the old source. The generation number reveals this (see ``DeadLetterGeneration``).
    package func keepsDeadLetters(of source: TopicDefinition) -> Bool {
        name == source.name.deadLetters && source.isSource(ofDeadLetterGeneration: generation)
    }

    /// Whether that generation of the dead-letter topic belongs to this topic, and not to an earlier one of this name.
    package func isSource(ofDeadLetterGeneration letters: UInt32) -> Bool {
        DeadLetterGeneration.source(of: letters) >= generation
    }
}

/// The properties of a topic that can change after it is created.
package struct TopicSettings: Equatable, Sendable {
    package var retention: Retention
    package var permission: PermissionMask

    package init(retention: Retention = .unlimited, permission: PermissionMask = .standard) {
        self.retention = retention
        self.permission = permission
    }
}

/// How much of a topic is kept; nil means no limit. If any of the limits is exceeded, the oldest messages are dropped.
package struct Retention: Equatable, Sendable {
    package var messages: UInt64?
    package var bytes: UInt64?
    package var seconds: UInt64?

    package init(messages: UInt64? = nil, bytes: UInt64? = nil, seconds: UInt64? = nil) {
        self.messages = messages
        self.bytes = bytes
        self.seconds = seconds
    }

    package static let unlimited = Retention()
}

/// A topic's permissions, in the format of Daptin (a backend server whose WebSocket protocol Roost supports). Bits 0–6
/// apply to guests, 7–13 to the owner and 14–20 to the group. From lowest to highest, the seven bits mean Peek, Read,
/// Create, Update, Delete, Execute, Refer.
package struct PermissionMask: Equatable, Sendable {
    package let rawValue: UInt32

    /// All valid bits.
    package static let allBits: UInt32 = (1 << 21) - 1

    /// Returns nil if `rawValue` has a bit that is not in ``allBits``.
    package init?(rawValue: UInt32) {
        guard rawValue & ~Self.allBits == 0 else { return nil }
        self.rawValue = rawValue
    }

    /// The rights of one class of users.
    package struct Rights: OptionSet, Sendable {
        package let rawValue: UInt32
        package init(rawValue: UInt32) { self.rawValue = rawValue }
        package static let peek = Rights(rawValue: 1)
        package static let read = Rights(rawValue: 2)
        package static let create = Rights(rawValue: 4)
        package static let update = Rights(rawValue: 8)
        package static let delete = Rights(rawValue: 16)
        package static let execute = Rights(rawValue: 32)
        package static let refer = Rights(rawValue: 64)
        package static let all = Rights(rawValue: 127)
    }

    package init(guest: Rights, owner: Rights, group: Rights) {
        rawValue = guest.rawValue | owner.rawValue << 7 | group.rawValue << 14
    }

    package var guest: Rights { Rights(rawValue: rawValue & 127) }
    package var owner: Rights { Rights(rawValue: rawValue >> 7 & 127) }
    package var group: Rights { Rights(rawValue: rawValue >> 14 & 127) }

    /// Whether this mask grants every right that `other` grants.
    package func covers(_ other: PermissionMask) -> Bool { other.rawValue & ~rawValue == 0 }

    /// Whether these permissions restrict reading to certain users.
    package var isPrivate: Bool { !guest.contains(.read) }

    /// Everybody can read and publish; the owner can do everything.
    package static let standard = PermissionMask(
        guest: [.peek, .read, .create, .update, .execute], owner: .all,
        group: [.peek, .read, .create, .update, .execute])

    /// Only the owner has rights.
    package static let ownerOnly = PermissionMask(guest: [], owner: .all, group: [])

    /// Nobody has rights. Admins need none.
    package static let adminsOnly = PermissionMask(guest: [], owner: [], group: [])
}
