import DequeModule
import Model

/// The changes that ``PusherWebhooks`` has not processed yet, oldest first.
///
/// Clients can cause changes faster than a node processes them. The queue is then compacted, so that its length depends
/// on the number of channels and users, and not on how often they come and go.
struct PusherWebhookInbox {
    enum Item {
        case update(Update)
        /// The living peers have changed. This keeps its place among the updates, because it decides who reports them.
        case peers([Origin])
    }

    /// The part of a presence event that matters to webhooks.
    struct Update {
        let subject: Subject
        /// The number of subscriptions. For a user, 1 means present and 0 means absent.
        let count: Int
        /// The node of the client that caused the update.
        let node: NodeID
        let since: WallTime
    }

    /// A user in a topic, or the topic's subscriptions if `user` is nil.
    struct Subject: Hashable {
        let topic: TopicName
        let user: String?
    }

    typealias Entry = (item: Item, time: MonotonicTime)

    /// The approximate memory of an entry with a long name, in bytes.
    private static let entryBytes = 512

    /// A queue with fewer entries than this is never compacted.
    private let compactionThreshold: Int
    private var entries: Deque<Entry> = []
    /// The lowest number of entries since the last compaction.
    private var lowestCount = 0

    init(compactingAtBytes bytes: Int) { compactionThreshold = bytes / Self.entryBytes }

    /// When the oldest entry was queued.
    var oldestTime: MonotonicTime? { entries.first?.time }

    mutating func append(peers: [Origin], at now: MonotonicTime) { entries.append((.peers(peers), now)) }

    mutating func append(_ event: PresenceEvent, at now: MonotonicTime) {
        if event.key.scope.kind == .subscribers { return append(event, user: nil, count: event.count, at: now) }
        if let user = event.departedUser, !user.isEmpty { append(event, user: user, count: 0, at: now) }
        if event.isNewUser, !event.entry.user.isEmpty { append(event, user: event.entry.user, count: 1, at: now) }
    }

    private mutating func append(_ event: PresenceEvent, user: String?, count: Int, at now: MonotonicTime) {
        let subject = Subject(topic: event.key.scope.topic, user: user)
        let update = Update(subject: subject, count: count, node: event.nodeID, since: event.entry.since)
        entries.append((.update(update), now))
    }

    mutating func popFirst() -> Entry? {
        guard let entry = entries.popFirst() else { return nil }
        lowestCount = min(lowestCount, entries.count)
        // Free the storage that a burst has left behind.
        if entries.isEmpty { entries = [] }
        return entry
    }

    /// Keeps only the newest update of each subject, or none if the subject ends as it began. Does nothing until the
    /// queue is long and has doubled since the last compaction. This keeps the average work per update constant.
    ///
    /// - Parameter subscriptions: the nonzero subscription counts that have already been processed.
    mutating func compactIfLong(subscriptions: [TopicName: Int]) {
        guard entries.count >= max(compactionThreshold, 2 * lowestCount) else { return }
        var newest: [Subject: Int] = [:]
        for position in entries.indices {
            if case .update(let update) = entries[position].item { newest[update.subject] = position }
        }
        var kept: Deque<Entry> = []
        for entry in entries {
            guard case .update(let first) = entry.item else {
                kept.append(entry)
                continue
            }
            guard let position = newest.removeValue(forKey: first.subject),
                case .update(let last) = entries[position].item
            else { continue }
            let before = first.subject.user == nil ? (subscriptions[first.subject.topic] ?? 0) : 1 - first.count
            // The newest update takes the place of the oldest. Otherwise a busy channel might never get its turn.
            if last.count != before { kept.append((.update(last), entry.time)) }
        }
        entries = kept
        lowestCount = kept.count
    }
}
