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
    /// The timeout of the first subscribe. `nil` means the client's timeout.
    package var timeout: Duration?

    package init(respond: Bool = false) { self.respond = respond }
}

/// One of the caller's subscriptions. Tracks its position, and decides which incoming messages are new.
struct Follower {
    /// How long other nodes may take to learn that a topic was deleted.
    static let spread = Duration.seconds(60)

    let topic: String
    let options: SubscriptionOptions
    /// Whether the current node delivers messages to this subscription.
    var isLive = false
    /// Whether delivery is paused, because the reader is too slow.
    var isPaused = false
    /// Whether there is a position to resume from.
    var isStarted = false
    private(set) var cursors: [String: Offsets] = [:]
    /// The cursor that the caller passed as `since`, by topic.
    private let start: [String: Offsets]
    /// The publish times of the messages that this subscription has recently received.
    private var recent = RecentMessages<Date>()
    private var tables: Set<String> = []
    private var endedTopics: [(topic: String, time: Duration, partitions: [String])] = []

    init(topic: String, options: SubscriptionOptions) {
        self.topic = topic
        self.options = options
        let since = options.since?.view
        if isWildcard(topic) {
            let cursors = since?.members().map { ($0.key, $0.value.offsets) } ?? []
            start = Dictionary(cursors) { first, _ in first }
        } else {
            start = [topic: since?.offsets ?? [:]]
        }
    }

    func offset(_ topic: String, _ partition: String) -> UInt64 { cursors[topic]?.offset(of: partition) ?? 0 }

    /// Advances to a node's cursor for one topic. Never moves back.
    mutating func advance(_ topic: String, to cursor: Offsets) {
        cursors[topic, default: [:]].advance(to: cursor)
    }

    /// Resets a table's position to the cursor from which the node resumes. Does nothing and returns false for a
    /// stream.
    ///
    /// The position may move back, because the new node may be missing row versions that the previous node already
    /// delivered. The new node resends those versions once it has them.
    mutating func resume(_ topic: String, at cursor: Offsets) -> Bool {
        guard tables.contains(topic) else { return false }
        cursors[topic] = [:]
        cursors[topic]!.advance(to: cursor)
        return true
    }

    /// Records that a topic was deleted. Its position is kept until all nodes know of the deletion. Otherwise a node
    /// that still has the topic would send it again from the start.
    ///
    /// Also discards the positions of topics that were deleted at least `spread` ago, and returns those changes.
    mutating func topicEnded(_ topic: String, at now: Duration) -> [Movement] {
        guard let cursor = cursors[topic] else { return [] }
        endedTopics.removeAll { $0.topic == topic }
        endedTopics.append((topic, now, Array(cursor.keys)))
        let forgotten = endedTopics.prefix { now - $0.time >= Self.spread }
        endedTopics.removeFirst(forgotten.count)
        for (topic, _, partitions) in forgotten { forget(partitions, of: topic) }
        return forgotten.map { .forgotten(topic: $0.topic, partitions: $0.partitions) }
    }

    mutating func forget(_ partitions: [String], of topic: String) {
        for partition in partitions { cursors[topic]?[partition] = nil }
        if cursors[topic]?.isEmpty == true, topic != self.topic { cursors[topic] = nil }
    }

    /// The result of checking a message that has arrived.
    enum Verdict {
        /// The subscription has already received the message.
        case seen
        /// The message is new. `gap` describes any messages missing before it, and `isWanted` says whether it matches
        /// the filters.
        case new(gap: Gap?, isWanted: Bool)
    }

    /// Checks an event, and advances the position past it. `copies` records the recent messages of all of the client's
    /// subscriptions, including subscriptions that have ended.
    mutating func accept(_ event: Event, _ copies: inout RecentMessages<Copies>) -> Verdict {
        if event.revision != nil {
            // For rows, the node decides which version is current, so offsets are not compared.
            tables.insert(event.topic)
            cursors[event.topic, default: [:]][event.partition] = event.offset
            return .new(gap: nil, isWanted: wants(event))
        }
        let seen = offset(event.topic, event.partition)
        guard event.offset > seen else { return .seen }
        cursors[event.topic, default: [:]][event.partition] = event.offset
        var gap: Gap?
        if event.offset > seen + 1 {
            gap = Gap(
                topic: event.topic, partition: event.partition, reason: "unannounced", first: seen + 1,
                last: event.offset - 1)
        }
        return .new(gap: gap, isWanted: wants(event) && !isRepeated(event, &copies))
    }

    /// Whether a copy of this message has already arrived from another partition. If not, records the message.
    ///
    /// If a node fails before it has replicated a message, the publisher sends the message again to another node. A
    /// subscriber that also fails over to that node can receive both copies, and no node can detect this.
    private mutating func isRepeated(_ event: Event, _ copies: inout RecentMessages<Copies>) -> Bool {
        guard let digest = event.repeatDigest else { return false }
        let time = event.timestamp
        if let earlier = recent[digest], time.isNear(earlier) { return true }
        var known = copies[digest] ?? Copies(time: time)
        if !time.isNear(known.time) { known = Copies(time: time) }
        // If another copy is at or before the caller's `since` cursor, the caller already received the message in an
        // earlier subscription.
        let start = start[event.topic] ?? [:]
        if known.cursors.contains(where: { $0.value <= start.offset(of: $0.key) }) { return true }
        known.cursors[event.partition] = event.offset
        copies[digest] = known
        recent[digest] = time
        return false
    }

    /// Whether an event matches this subscription's filters. The connection also receives events for other
    /// subscriptions to the topic.
    private func wants(_ event: Event) -> Bool {
        options.filters.allSatisfy { key, value in
            if key == "EventType" { return value.string == event.name }
            return event.data[key] == value
        }
    }
}

/// The copies of one message that subscriptions have received.
struct Copies {
    /// When the message was published.
    let time: Date
    var cursors: Offsets = [:]
}

/// A bounded cache with one value per recent message, keyed by ``Event/repeatDigest``. Covers only messages with an id.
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
    fileprivate var repeatDigest: Int? {
        guard let messageID else { return nil }
        var hasher = Hasher()
        hasher.combine(topic)
        hasher.combine(user)
        hasher.combine(messageID)
        // Ids generated by a node are unique. A client's ids may be simple counters, so hash the content too.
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
    fileprivate func isNear(_ other: Date) -> Bool { abs(timeIntervalSince(other)) <= 300 }
}
