import DequeModule
import Model

/// Keeps the names of deleted private topics for their owners, for a while.
///
/// Clients address a topic by name. After its deletion, messages may still be on their way, and clients that were
/// offline may resume. They must not reach a topic that other users can read.
package struct HeldNames: Sendable {
    /// Who has chosen the permission mask of a new topic.
    package enum Chooser: Sendable {
        /// The topic gets a default mask.
        case nobody
        case owner
        case admin
    }

    private struct Hold {
        let owner: NameHash
        let permission: PermissionMask
        /// A hash of the topic's user groups.
        let groups: Int
        let kind: TopicDefinition.Kind
        let end: WallTime
    }

    /// The soft limit on holds. Beyond it, only owners with few holds get more. No hold ends early to make room.
    package static let limit = 16_384

    private let duration: Duration
    private var holds: [NameHash: Hold] = [:]
    /// All holds in order of arrival, including those that a new topic has ended.
    private var order = Deque<(name: NameHash, hold: Hold)>()
    /// The number of each owner's entries in `order`.
    private var counts: [NameHash: Int] = [:]

    /// - Parameter duration: how long a name is held after the deletion; zero for not at all.
    package init(duration: Duration) { self.duration = duration }

    /// Starts a hold if a private topic was deleted, or ends one if a topic was created.
    ///
    /// - Parameter time: when the change was made, possibly on another node.
    package mutating func apply(_ transition: TopicTransition, madeAt time: WallTime, now: WallTime) {
        removeExpired(at: now)
        guard let topic = transition.before, transition.after == nil else {
            if !holds.isEmpty, transition.after != nil { holds[NameHash(of: transition.name.text)] = nil }
            return
        }
        let end: WallTime = min(time, now) + duration
        // All anonymous clients count as one owner, and no ordinary user can create a system topic.
        guard now < end, topic.settings.permission.isPrivate, !topic.owner.isEmpty, !topic.name.isSystem else { return }
        let (name, owner) = (NameHash(of: topic.name.text), NameHash(of: topic.owner))
        guard order.count < Self.limit + reserve(beyond: Self.limit, forUserWith: counts[owner] ?? 0) else { return }
        let hold = Hold(
            owner: owner, permission: topic.settings.permission, groups: topic.groups.hashValue, kind: topic.kind,
            end: end)
        holds[name] = hold
        order.append((name, hold))
        counts[owner, default: 0] += 1
    }

    /// Whether a new topic may have its name.
    package func allows(_ topic: TopicDefinition, chosenBy chooser: Chooser, at now: WallTime) -> Bool {
        guard !holds.isEmpty, let hold = holds[NameHash(of: topic.name.text)], now < hold.end else { return true }
        let isSameOwner: Bool = hold.owner == NameHash(of: topic.owner)
        switch chooser {
        case .nobody:
            let permission = topic.settings.permission
            // A stream in place of a table would show private rows to the whole group.
            let isSameForGroups: Bool = hold.groups == topic.groups.hashValue && hold.kind == topic.kind
            return isSameOwner && hold.permission.covers(permission) && (permission.group.isEmpty || isSameForGroups)
        case .owner: return isSameOwner
        case .admin: return true
        }
    }

    private mutating func removeExpired(at now: WallTime) {
        while let (name, hold) = order.first, hold.end <= now {
            order.removeFirst()
            if holds[name]?.end == hold.end { holds[name] = nil }
            let count: Int = counts[hold.owner, default: 1] - 1
            counts[hold.owner] = count > 0 ? count : nil
        }
    }
}
