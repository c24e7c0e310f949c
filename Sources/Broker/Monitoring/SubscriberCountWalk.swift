import Model

/// Collects the number of subscribers of every topic on one event loop, in short steps.
///
/// Subscriptions can change between the steps, so a count may be slightly off until the next walk.
package struct SubscriberCountWalk: Sendable {
    /// Where the visit of the topics continues; nil once it is complete.
    private var nextTopic: Int? = 0
    /// Where the visit of the consumers' filters continues; nil once it is complete.
    private var nextFilter: Int? = 0
    /// How many topic names the walk has checked against the consumers' wildcards.
    private var checkedNames = 0

    package init() {}

    package var isComplete: Bool { nextFilter == nil }

    /// Returns the next part of the counts. A topic can be in several parts, whose counts add up.
    ///
    /// - Parameter limit: how many topics, and how many filters, one step visits. The whole walk checks only this many
    ///   names against wildcards, so the counts can miss some wildcards of consumers.
    package mutating func nextPart(of topics: Topics, _ consumers: Consumers, limit: Int) -> [TopicName: UInt64] {
        var counts: [TopicName: UInt64] = [:]
        if nextTopic == 0, topics.followedCount <= limit {
            (counts, nextTopic) = (topics.followerCounts, nil)
        } else if let start = nextTopic {
            (counts, nextTopic) = topics.followerCounts(from: start, limit: limit, stepLimit: limit)
        }
        guard nextTopic == nil, let start = nextFilter else { return counts }
        let filters = consumers.countsOfFilters
        for position in (start..<start + limit).clamped(to: 0..<filters.count) {
            let filter = filters.key(at: position)
            guard checkedNames < limit || filter.exact != nil else { continue }
            let portion = topics.portion(matching: filter, after: nil, limit: limit - checkedNames)
            for name in portion.names { counts[name, default: 0] += filters[valueAt: position] }
            if filter.exact == nil { checkedNames += 1 + portion.count }
        }
        nextFilter = start + limit < filters.count ? start + limit : nil
        return counts
    }
}
