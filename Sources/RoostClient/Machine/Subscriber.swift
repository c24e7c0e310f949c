import Foundation
import JSON
import NIOCore

/// The options of a subscription.
package struct SubscriptionOptions: Sendable {
    package var since: JSONValue?
    package var filters: [String: JSONValue] = [:]
    /// Whether the connection becomes a member of the topic, and receives presence updates about the other members.
    package var presence = false
    /// Whether the connection answers requests on the topic.
    package var respond = false
    package var group: String?
    package var acknowledges = false
    package var acknowledgementTimeout: Duration?
    /// How long to wait until the subscription is active. `nil` means the client's timeout.
    package var timeout: Duration?

    package init(respond: Bool = false) { self.respond = respond }
}

/// The state behind one `subscribe` call of the application. Tracks the cursor, and decides which incoming messages are
/// new.
struct Subscriber {
    /// How long the cursor of a deleted topic is kept. Other nodes may need this long to learn of the deletion.
    static let deletedTopicTTL = Duration.seconds(60)

    let topic: String
    let options: SubscriptionOptions
    /// Whether the current node delivers messages to this subscription.
    var isLive = false
    /// Whether delivery is paused, because the reader is too slow.
    var isPaused = false
    /// Whether the subscriber has a cursor to resume from.
    var hasCursor = false
    private(set) var cursors: [String: Offsets] = [:]
    /// The cursor that the caller passed as `since`, by topic.
    private let sinceCursors: [String: Offsets]
    /// The publish time of each message that this subscription has recently received.
    private var recent = RecentMessages<Date>()
    private var tables: Set<String> = []
    private var deletedTopics: [(topic: String, time: Duration, partitions: [String])] = []

    init(topic: String, options: SubscriptionOptions) {
        self.topic = topic
        self.options = options
        let since = options.since?.view
        if isWildcard(topic) {
            let cursors = since?.members().map { ($0.key, $0.value.offsets) } ?? []
            sinceCursors = Dictionary(cursors) { first, _ in first }
        } else {
            sinceCursors = [topic: since?.offsets ?? [:]]
        }
    }

    func offset(_ topic: String, _ partition: String) -> UInt64 { cursors[topic]?.offset(of: partition) ?? 0 }

    /// Advances to a node's cursor for one topic. Never moves back.
    mutating func advance(_ topic: String, to cursor: Offsets) {
        cursors[topic, default: [:]].advance(to: cursor)
    }

    /// Applies the cursor that a node returns when the subscription resumes. Does nothing and returns false unless the
    /// topic is a table.
    ///
    /// For a table, the node's cursor replaces the subscriber's cursor, which may therefore move back. The reason is
    /// that this node may still lack row versions that the previous node has already delivered. This node sends those
    /// versions once it has them.
    mutating func resetTableCursor(_ topic: String, at cursor: Offsets) -> Bool {
        guard tables.contains(topic) else { return false }
        cursors[topic] = [:]
        cursors[topic]!.advance(to: cursor)
        return true
    }

    /// Records that a topic was deleted. The topic's cursor is kept until all nodes know of the deletion. Without the
    /// cursor, a node that still has the topic would resend all of its messages.
    ///
    /// Also discards the cursors of topics that were deleted at least `deletedTopicTTL` ago, and returns those changes.
    mutating func markTopicDeleted(_ topic: String, at now: Duration) -> [CursorUpdate] {
        guard let cursor = cursors[topic] else { return [] }
        deletedTopics.removeAll { $0.topic == topic }
        deletedTopics.append((topic, now, Array(cursor.keys)))
        let expired = deletedTopics.prefix { now - $0.time >= Self.deletedTopicTTL }
        deletedTopics.removeFirst(expired.count)
        for (topic, _, partitions) in expired { removeOffsets(partitions, of: topic) }
        return expired.map { .removed(topic: $0.topic, partitions: $0.partitions) }
    }

    mutating func removeOffsets(_ partitions: [String], of topic: String) {
        for partition in partitions { cursors[topic]?[partition] = nil }
        if cursors[topic]?.isEmpty == true, topic != self.topic { cursors[topic] = nil }
    }

    /// The result of checking a message that has arrived.
    enum EventStatus {
        /// The subscription has already received the message.
        case alreadyReceived
        /// The message is new. `gap` describes any messages that are missing before it. `shouldDeliver` is true if the
        /// message matches the filters and is not a duplicate.
        case new(gap: Gap?, shouldDeliver: Bool)
    }

    /// Advances the cursor past an event, and returns whether the event is new. `copies` holds the recent messages of
    /// all subscribers of the client, including subscribers that have ended.
    mutating func recordEvent(_ event: Event, _ copies: inout RecentMessages<Copies>) -> EventStatus {
        if event.revision != nil {
            // For a table row, the node decides which version is current. The client therefore does not compare
            // offsets.
            tables.insert(event.topic)
            cursors[event.topic, default: [:]][event.partition] = event.offset
            return .new(gap: nil, shouldDeliver: matchesFilters(event))
        }
        let lastOffset = offset(event.topic, event.partition)
        guard event.offset > lastOffset else { return .alreadyReceived }
        cursors[event.topic, default: [:]][event.partition] = event.offset
        var gap: Gap?
        if event.offset > lastOffset + 1 {
            gap = Gap(
                topic: event.topic, partition: event.partition, reason: "unannounced", first: lastOffset + 1,
                last: event.offset - 1)
        }
        return .new(gap: gap, shouldDeliver: matchesFilters(event) && !isDuplicate(event, &copies))
    }

    /// Whether a copy of this message has already arrived from another partition. If not, records the message.
    ///
    /// A node can fail after it has delivered a message, but before it has replicated the message. The publisher then
    /// resends the message to a second node. The second node has never seen the message, so only the client can detect
    /// the duplicate.
    private mutating func isDuplicate(_ event: Event, _ copies: inout RecentMessages<Copies>) -> Bool {
        guard let digest = event.duplicateKey else { return false }
        let time = event.timestamp
        if let earlier = recent[digest], time.isInDuplicateWindow(of: earlier) { return true }
        var known = copies[digest] ?? Copies(time: time)
        if !time.isInDuplicateWindow(of: known.time) { known = Copies(time: time) }
        // The application may have taken the `since` cursor from an earlier subscriber. If that cursor is already past
        // another copy of this message, the application has received the message before.
        let sinceCursor = sinceCursors[event.topic] ?? [:]
        if known.cursors.contains(where: { $0.value <= sinceCursor.offset(of: $0.key) }) { return true }
        known.cursors[event.partition] = event.offset
        copies[digest] = known
        recent[digest] = time
        return false
    }

    /// Whether an event matches this subscriber's filters. The client must check the filters itself, because the
    /// connection also receives the events that other subscribers want.
    private func matchesFilters(_ event: Event) -> Bool {
        options.filters.allSatisfy { key, value in
            if key == "EventType" { return value.string == event.name }
            return event.data[key] == value
        }
    }
}

/// The partitions and offsets at which the client has received copies of one message. If a publisher sends a message
/// again to another node, each of the two nodes stores a copy in its own partition.
struct Copies {
    /// When the message was published.
    let time: Date
    var cursors: Offsets = [:]
}

/// A bounded cache with one value per recent message, keyed by ``Event/duplicateKey``. A message is cached only if its
/// publisher has set a message id.
struct RecentMessages<Value> {
    /// The maximum number of entries. The oldest entry is evicted first.
    private static var limit: Int { 10_000 }

    private var values: [Int: Value] = [:]
    private var order = CircularBuffer<Int>()

    subscript(digest: Int) -> Value? {
        get { values[digest] }
        set {
            guard let newValue, values.updateValue(newValue, forKey: digest) == nil else { return }
            order.append(digest)
            if order.count > Self.limit { values[order.removeFirst()] = nil }
        }
    }
}

extension Event {
    /// A hash shared by all copies of a message; `nil` if the publisher set no message id.
    fileprivate var duplicateKey: Int? {
        guard let messageID else { return nil }
        var hasher = Hasher()
        hasher.combine(topic)
        hasher.combine(user)
        hasher.combine(messageID)
        // Message ids that a node generates are unique. Ids that a client chooses may be simple counters, so for those
        // the hash also covers the content.
        if !source.isEmpty, !user.hasPrefix("$") {
            hasher.combine(name)
            hasher.combine(key)
            hasher.combine(json.view["data"]?.bytes)
        }
        return hasher.finalize()
    }
}

extension Date {
    /// Whether two publish times are within the nodes' deduplication window (5 minutes) of each other.
    fileprivate func isInDuplicateWindow(of other: Date) -> Bool { abs(timeIntervalSince(other)) <= 300 }
}
