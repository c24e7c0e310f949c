import Broker
import Model

/// The subscriptions of one client connection. Each subscription has its own session with the broker, identified by a
/// ``BranchID``.
struct RustyDBSubscriptions {
    private var subscriptions = SmallDictionary<BranchID, Subscription>()
    private var lastBranch = BranchID(rawValue: 0)

    struct Subscription {
        /// The client-assigned id as raw JSON, exactly as sent (a string keeps its quotes); `nil` for none.
        let id: [UInt8]?
        let topics: [TopicFilter]
        /// `topics` in sorted order. If the subscription has no id, the client unsubscribes by listing the topics, and
        /// this array identifies the subscription.
        let sortedTopics: [TopicFilter]
        /// The approximate memory of the filters. They stay here even after their topics are deleted.
        let topicBytes: Int
        /// The number of topics for which the subscription is still pending.
        var waiting: Int
        /// The start cursor for each topic. A topic appears once, even if several filters match it.
        var cursors: [(topic: TopicName, cursor: Cursor)] = []
        /// The index of each topic in `cursors`.
        var indexes: [TopicName: Int] = [:]
        /// The approximate size of `cursors` in memory or in the confirmation, whichever is larger.
        var cursorBytes = 0

        /// Adds start cursors. If a topic already has one, the new cursor replaces it.
        mutating func add(_ newCursors: [(topic: TopicName, cursor: Cursor)]) {
            for entry in newCursors {
                if let index = indexes[entry.topic] {
                    cursorBytes -= Self.size(of: cursors[index])
                    cursors[index] = entry
                } else {
                    indexes[entry.topic] = cursors.count
                    cursors.append(entry)
                }
                cursorBytes += Self.size(of: entry)
            }
        }

        private static func size(of entry: (topic: TopicName, cursor: Cursor)) -> Int {
            max(256, listedSize(of: entry.topic, entry.cursor))
        }
    }

    /// The approximate memory of the subscriptions, in bytes.
    var heldBytes: Int { subscriptions.values.reduce(0) { $0 + $1.topicBytes + $1.cursorBytes } }

    subscript(branch: BranchID) -> Subscription? { subscriptions[branch] }

    /// Registers a subscription.
    mutating func register(_ id: [UInt8]?, _ topics: [TopicFilter]) throws(Refusal) -> BranchID {
        guard subscriptions.count < BranchID.limit else { throw .subscriptionLimit(BranchID.limit) }
        if let id, subscriptions.values.contains(where: { $0.id == id }) {
            throw .invalidMessage(
                "the id \(String(decoding: id, as: UTF8.self)) is already used by another subscription")
        }
        let branch = lastBranch.next { subscriptions[$0] != nil }
        lastBranch = branch
        // With one topic, both lists share their memory.
        let sortedTopics = id != nil ? [] : topics.count == 1 ? topics : topics.sorted()
        subscriptions[branch] = Subscription(
            id: id, topics: topics, sortedTopics: sortedTopics,
            topicBytes: topics.reduce(0) { $0 + 128 + $1.memorySize }, waiting: topics.count)
        return branch
    }

    /// Whether a subscription has this client-assigned id.
    func contains(_ id: [UInt8]) -> Bool { subscriptions.values.contains { $0.id == id } }

    /// Records that one topic of a subscription has become active. Returns the subscription once all its topics are
    /// active.
    mutating func addCursors(
        _ branch: BranchID, _ cursors: [(topic: TopicName, cursor: Cursor)]
    ) -> Subscription? {
        subscriptions[branch]?.waiting -= 1
        subscriptions[branch]?.add(cursors)
        guard subscriptions[branch]?.waiting == 0 else { return nil }
        subscriptions[branch]?.indexes = [:]
        subscriptions[branch]?.cursorBytes = 0
        defer { subscriptions[branch]?.cursors = [] }
        return subscriptions[branch]
    }

    /// Removes a subscription. Returns whether it existed.
    @discardableResult
    mutating func remove(_ branch: BranchID) -> Bool { subscriptions.removeValue(forKey: branch) != nil }

    /// Removes the subscription that has the given `id`. If `id` is `nil`, removes the first subscription that has no
    /// id and whose topics are exactly `topics`.
    mutating func remove(_ id: [UInt8]?, _ topics: [TopicFilter]) -> BranchID? {
        let sortedTopics = topics.sorted()
        let branch = subscriptions.keys.sorted().first { branch in
            guard let subscription = subscriptions[branch], subscription.id == id else { return false }
            return id != nil || (!topics.isEmpty && subscription.sortedTopics == sortedTopics)
        }
        if let branch { remove(branch) }
        return branch
    }
}
