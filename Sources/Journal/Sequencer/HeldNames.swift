import DequeModule
import Model

/// Keeps the names of deleted private topics for their owners, for a while.
///
/// Clients address a topic by name. After its deletion, messages may still be on their way, and clients that were
/// offline may resume. They must not reach a topic that other users can read.
///
/// As with the registry, the sequencer and the log each have a copy. The log saves its copy in checkpoints.
package struct HeldNames: Sendable {
    /// Who has chosen the permission mask of a new topic.
    package enum Chooser: Sendable {
        /// The topic gets a default mask.
        case nobody
        case owner
        case admin
    }

    /// The soft limit on holds. Beyond it, only owners with few holds get more. No hold ends early to make room.
    package static let limit = 32_768
    /// The limit on the holds of one owner. It leaves as many for the others.
    package static let ownerLimit = limit / 2

    private let duration: Duration
    private var holds: [NameHold.Digest: NameHold] = [:]
    /// All holds in order of arrival, including those that a new topic has ended.
    private var order = Deque<NameHold>()
    /// The number of each owner's entries in `order`.
    private var counts: [NameHold.Digest: Int] = [:]

    /// - Parameter duration: how long a name is held after the deletion; zero for not at all.
    package init(duration: Duration) { self.duration = duration }

    /// Whether deleting this topic should start a hold.
    func protects(_ topic: TopicDefinition) -> Bool {
        // All anonymous clients count as one owner, and no ordinary user can create a system topic.
        duration > .zero && topic.settings.permission.isPrivate && !topic.owner.isEmpty && !topic.name.isSystem
    }

    /// Starts a hold if a private topic was deleted, or ends one if a topic was created.
    ///
    /// - Parameter time: when the change was made, possibly on another node. A deletion in a snapshot has the time
    ///   zero, so its hold starts now.
    package mutating func apply(_ transition: TopicTransition, madeAt time: WallTime, now: WallTime) {
        removeExpired(at: now)
        guard let topic = transition.before, transition.after == nil else {
            if !holds.isEmpty, transition.before == nil { holds[NameHold.Digest(of: [transition.name.text])] = nil }
            return
        }
        guard protects(topic) else { return }
        let hold = NameHold(topic, deletedAt: time.milliseconds == 0 ? now : min(time, now))
        let count: Int = counts[hold.owner] ?? 0
        let room: Int = Self.limit + reserve(beyond: Self.limit, forUserWith: count)
        if count < Self.ownerLimit, order.count < room, !hasExpired(hold, at: now) { append(hold) }
    }

    /// Whether a new topic may have its name.
    package func allows(_ topic: TopicDefinition, chosenBy chooser: Chooser, at now: WallTime) -> Bool {
        guard !holds.isEmpty, let hold = holds[NameHold.Digest(of: [topic.name.text])], !hasExpired(hold, at: now)
        else { return true }
        switch chooser {
        case .nobody: return hold.covers(topic)
        case .owner: return hold.hasSameOwner(as: topic)
        case .admin: return true
        }
    }

    /// The holds to save in a checkpoint, oldest first.
    func snapshot(at now: WallTime) -> [NameHold] {
        Array(order).filter { isCurrent($0) && !hasExpired($0, at: now) }
    }

    /// Adds the holds from a checkpoint. They get the current duration, so a duration of zero discards them.
    mutating func restore(_ saved: [NameHold]) {
        guard duration > .zero else { return }
        for hold in saved { append(hold) }
    }

    private mutating func append(_ hold: NameHold) {
        holds[hold.name] = hold
        order.append(hold)
        counts[hold.owner, default: 0] += 1
    }

    private func hasExpired(_ hold: NameHold, at now: WallTime) -> Bool { hold.deletionTime + duration <= now }

    /// False if a new topic has ended this hold.
    private func isCurrent(_ hold: NameHold) -> Bool { holds[hold.name]?.deletionTime == hold.deletionTime }

    private mutating func removeExpired(at now: WallTime) {
        while let hold = order.first, hasExpired(hold, at: now) {
            order.removeFirst()
            if isCurrent(hold) { holds[hold.name] = nil }
            let count: Int = counts[hold.owner, default: 1] - 1
            counts[hold.owner] = count > 0 ? count : nil
        }
    }
}
