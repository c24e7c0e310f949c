import Model

/// Keeps delayed messages for a deleted private topic out of the next topic with that name.
///
/// While a publish waits, the connection's later messages wait in its socket, where the node cannot see them. If their
/// topic is deleted meanwhile, they would create it again with the default permission, or go to another user's topic.
package struct DelayedPublishers {
    /// A connection counts as delayed for this long after one of its publishes has waited.
    private static let delayLength: Duration = .seconds(5)
    /// How long a deletion is remembered. This is enough to empty a socket's buffers at a user's share of 1 MiB/s.
    static let deletionLifetime: Duration = .seconds(60)
    /// The maximum number of remembered deletions.
    package static let deletionLimit = 16_384

    private struct Deletion {
        let time: MonotonicTime
        /// Nil if no new topic is safe: the table had private rows, or the name was reused with other readers.
        let readers: Readers?
    }

    /// Who could read a deleted topic.
    private struct Readers {
        private let owner: NameHash
        private let groups: Int
        private let permission: PermissionMask

        init(of topic: TopicDefinition) {
            (owner, groups, permission) = (NameHash(of: topic.owner), topic.groups.hashValue, topic.settings.permission)
        }

        func include(_ other: Readers) -> Bool {
            owner == other.owner && permission.covers(other.permission)
                && (groups == other.groups || !other.permission.group.contains(.read))
        }
    }

    private var delays: [ConnectionID: (start: MonotonicTime, end: MonotonicTime)] = [:]
    /// The private topics that were deleted while a connection was delayed.
    private var deletions: [TopicName: Deletion] = [:]
    /// The time of the last deletion that did not fit into `deletions`.
    private var lastOverflow: MonotonicTime?
    private var nextCleanup = MonotonicTime.zero

    package init() {}

    /// If false, ``mustRefuse(_:from:current:wasDeleted:at:)`` returns false for all messages.
    package var hasDeletions: Bool { !deletions.isEmpty || lastOverflow != nil }

    package mutating func publishWaited(on connection: ConnectionID, at now: MonotonicTime) {
        removeExpired(at: now)
        delays[connection] = (startOfDelay(of: connection, at: now) ?? now, now + Self.delayLength)
    }

    /// Extends a connection's delay, if it has one, because its old input is not used up yet.
    package mutating func extendDelay(of connection: ConnectionID, at now: MonotonicTime) {
        if startOfDelay(of: connection, at: now) != nil { publishWaited(on: connection, at: now) }
    }

    package mutating func topicDeleted(_ topic: TopicDefinition, hasPrivateRows: Bool = false, at now: MonotonicTime) {
        removeExpired(at: now)
        guard !delays.isEmpty, hasPrivateRows || topic.settings.permission.isPrivate else { return }
        let (readers, earlier) = (Readers(of: topic), deletions[topic.name])
        guard earlier != nil || deletions.count < Self.deletionLimit else { return lastOverflow = now }
        let isWithinEarlier = earlier == nil || earlier?.readers?.include(readers) == true
        deletions[topic.name] = Deletion(time: now, readers: isWithinEarlier && !hasPrivateRows ? readers : nil)
    }

    /// Whether a message may have been sent to a private topic that was deleted during the connection's delay. Such a
    /// message may go only to a new topic that has the same owner, and grants no further rights.
    ///
    /// - Parameters:
    ///   - current: the topic that has the name now; nil if there is none.
    ///   - wasDeleted: whether a topic with this name may have been deleted within ``deletionLifetime``.
    package mutating func mustRefuse(
        _ name: TopicName, from connection: ConnectionID, current: TopicDefinition?, wasDeleted: Bool,
        at now: MonotonicTime
    ) -> Bool {
        removeExpired(at: now)
        guard let start = startOfDelay(of: connection, at: now) else { return false }
        if wasDeleted, let lastOverflow, lastOverflow >= start { return true }
        guard let deletion = deletions[name], deletion.time >= start else { return false }
        guard let current else { return true }
        return deletion.readers?.include(Readers(of: current)) != true
    }

    private func startOfDelay(of connection: ConnectionID, at now: MonotonicTime) -> MonotonicTime? {
        guard let delay = delays[connection], now < delay.end else { return nil }
        return delay.start
    }

    private mutating func removeExpired(at now: MonotonicTime) {
        guard now >= nextCleanup else { return }
        nextCleanup = now + Self.delayLength
        delays = delays.filter { now < $0.value.end }
        deletions = deletions.filter { now - $0.value.time < Self.deletionLifetime }
        if let time = lastOverflow, now - time >= Self.deletionLifetime { lastOverflow = nil }
    }
}
