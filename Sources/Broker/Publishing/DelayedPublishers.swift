import Model

/// Keeps delayed messages for a deleted private topic out of the next topic with that name.
///
/// While a publish waits, the connection's later messages wait in its socket, where the node cannot see them. If their
/// topic is deleted meanwhile, they would create it again with the default permission, or go to another user's topic.
package struct DelayedPublishers {
    /// A source of messages that wait behind each other.
    package enum Sender: Hashable {
        case connection(ConnectionID)
        /// Each HTTP request has its own session, so the broker cannot tell which ones share a socket.
        case httpRequests(user: String)
    }

    /// A sender counts as delayed for this long after one of its publishes has waited.
    private static let delayLength: Duration = .seconds(5)
    /// A sender counts as delayed for this long after it has started to save its state, which waits for other nodes.
    private static let saveLength: Duration = .seconds(30)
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

    private var delays: [Sender: (start: MonotonicTime, end: MonotonicTime)] = [:]
    /// The private topics that were deleted while a sender was delayed.
    private var deletions: [TopicName: Deletion] = [:]
    /// The time of the last deletion that did not fit into `deletions`.
    private var lastOverflow: MonotonicTime?
    private var nextCleanup = MonotonicTime.zero

    package init() {}

    /// If false, ``mustRefuse(_:from:current:wasDeleted:at:)`` returns false for all messages.
    package var hasDeletions: Bool { !deletions.isEmpty || lastOverflow != nil }

    package mutating func publishWaited(on sender: Sender, at now: MonotonicTime) {
        delay(sender, by: Self.delayLength, at: now)
    }

    /// Call this when a sender saves its protocol's state. MQTT holds back messages until the save has ended.
    package mutating func saveStarted(by sender: Sender, at now: MonotonicTime) {
        delay(sender, by: Self.saveLength, at: now)
    }

    private mutating func delay(_ sender: Sender, by length: Duration, at now: MonotonicTime) {
        removeExpired(at: now)
        let end: MonotonicTime = max(delays[sender]?.end ?? now, now + length)
        delays[sender] = (startOfDelay(of: sender, at: now) ?? now, end)
    }

    /// Extends a sender's delay, if it has one, because its old input is not used up yet.
    package mutating func extendDelay(of sender: Sender, at now: MonotonicTime) {
        if startOfDelay(of: sender, at: now) != nil { publishWaited(on: sender, at: now) }
    }

    /// Forgets a connection's delay. The delay of a user's HTTP requests outlives their sessions.
    mutating func closed(_ connection: ConnectionID) { delays[.connection(connection)] = nil }

    package mutating func topicDeleted(_ topic: TopicDefinition, hasPrivateRows: Bool = false, at now: MonotonicTime) {
        removeExpired(at: now)
        guard !delays.isEmpty, hasPrivateRows || topic.settings.permission.isPrivate else { return }
        let (readers, earlier) = (Readers(of: topic), deletions[topic.name])
        guard earlier != nil || deletions.count < Self.deletionLimit else { return lastOverflow = now }
        let isWithinEarlier = earlier == nil || earlier?.readers?.include(readers) == true
        deletions[topic.name] = Deletion(time: now, readers: isWithinEarlier && !hasPrivateRows ? readers : nil)
    }

    /// Whether a message may have been sent to a private topic that was deleted during the sender's delay. Such a
    /// message may go only to a new topic that has the same owner, and grants no further rights.
    ///
    /// - Parameters:
    ///   - current: the topic that has the name now; nil if there is none.
    ///   - wasDeleted: whether a topic with this name may have been deleted within ``deletionLifetime``.
    package mutating func mustRefuse(
        _ name: TopicName, from sender: Sender, current: TopicDefinition?, wasDeleted: Bool,
        at now: MonotonicTime
    ) -> Bool {
        removeExpired(at: now)
        guard let start = startOfDelay(of: sender, at: now) else { return false }
        if wasDeleted, let lastOverflow, lastOverflow >= start { return true }
        guard let deletion = deletions[name], deletion.time >= start else { return false }
        guard let current else { return true }
        return deletion.readers?.include(Readers(of: current)) != true
    }

    private func startOfDelay(of sender: Sender, at now: MonotonicTime) -> MonotonicTime? {
        guard let delay = delays[sender], now < delay.end else { return nil }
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

extension Session {
    /// Whose delay applies to this session's messages.
    var sender: DelayedPublishers.Sender {
        dialect == Self.requestDialect ? .httpRequests(user: principal.user) : .connection(connection)
    }
}
