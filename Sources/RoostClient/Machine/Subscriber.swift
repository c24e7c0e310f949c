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
    /// Whether delivery is paused because the application reads too slowly.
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

    /// Advances the subscriber's cursor for one topic to the offsets that a node has reported. Never moves the cursor
    /// back.
    mutating func advance(_ topic: String, to cursor: Offsets) {
        cursors[topic, default: [:]].advance(to: cursor)
    }

    /// Replaces the subscriber's cursor for a table after a reconnect. If the topic is not a table, does nothing and
    /// returns false.
    ///
    /// The cursor moves back if the client has reconnected to a node that lags behind. When that node catches up, it
    /// sends the client the row versions after the new cursor.
    mutating func resetTableCursor(_ topic: String, at cursor: Offsets) -> Bool {
        guard tables.contains(topic) else { return false }
        cursors[topic] = [:]
        cursors[topic]?.advance(to: cursor)
        return true
    }

    /// Records that a topic was deleted, but keeps its cursor for `deletedTopicTTL`. Some nodes may not know of the
    /// deletion yet, and without the cursor they would resend all of the topic's messages.
    ///
    /// Also discards the expired cursors of topics that were deleted earlier, and returns one update for each.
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

    /// Whether an incoming message is new to this subscriber.
    enum EventStatus {
        /// The subscription has already received the message.
        case alreadyReceived
        /// The subscription has not seen this offset before. `gap` describes any messages that are missing before it.
        /// `shouldDeliver` is false if the filters reject the message, or if a copy already arrived from another
        /// partition.
        case new(gap: Gap?, shouldDeliver: Bool)
    }

    /// Advances the cursor past an event, and returns whether the event is new.
    ///
    /// - Parameter copies: the messages that this client has received recently, through any current or past subscriber.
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

    /// Whether the same message has already arrived from another partition. If not, records the message.
    ///
    /// Node A may deliver a message and crash before replicating it. The publisher then resends the message to node B.
    /// B has never seen it, so only this client can detect the duplicate.
    private mutating func isDuplicate(_ event: Event, _ copies: inout RecentMessages<Copies>) -> Bool {
        guard let digest = event.duplicateKey else { return false }
        let time = event.timestamp
        if let earlier = recent[digest], time.isInDuplicateWindow(of: earlier) { return true }
        var known = copies[digest] ?? Copies(time: time)
        if !time.isInDuplicateWindow(of: known.time) { known = Copies(time: time) }
        // A message can be stored more than once. `known` holds the position of each copy seen so far. If a copy is at
        // or before the `since` cursor, the application has already received the message through an earlier
        // subscription.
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

/// The partitions and offsets at which the client has received the same message. A message can be in several
/// partitions: if a publisher resends it to a second node, each node stores it in its own partition.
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
    /// A hash that is the same for a message and its duplicates; `nil` if the publisher set no message id.
    fileprivate var duplicateKey: Int? {
        guard let messageID else { return nil }
        var hasher = Hasher()
        hasher.combine(topic)
        hasher.combine(user)
        hasher.combine(messageID)
        // Hash the content too, because a client may use the same id for different messages, for example if its ids
        // come from a simple counter. This is unnecessary for the broker's own messages, which have unique ids.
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
