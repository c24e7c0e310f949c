import Model

/// The topics of a session's feeds, in ascending order. A wildcard can give a session a million feeds, which are too
/// many to sort whenever a ``FeedWalk`` begins.
///
/// Most sessions have only a few feeds. They store nothing here, and their topics are sorted on demand.
struct FeedOrder {
    /// The order is stored once a session has more feeds than this. It is dropped again at half this number.
    private static let fewFeeds = 64

    private var sorted = SortedList<TopicIndex>()

    /// Call this after adding `topic` to `feeds`.
    mutating func added(_ topic: TopicIndex, to feeds: SmallDictionary<TopicIndex, TopicFeed>) {
        if !sorted.isEmpty {
            insert(topic)
        } else if feeds.count > Self.fewFeeds {
            for topic in feeds.keys { insert(topic) }
        }
    }

    /// Call this after removing a feed.
    mutating func removed(_ topic: TopicIndex, remaining: Int) {
        guard !sorted.isEmpty else { return }
        guard remaining > Self.fewFeeds / 2 else { return sorted = SortedList() }
        let position = sorted.position { $0 < topic }
        if sorted[position] == topic { sorted.remove(at: position) }
    }

    /// Calls `body` with each topic of `feeds` in order, starting at `first`. Stops when `body` returns false.
    fileprivate func forEach(
        in feeds: SmallDictionary<TopicIndex, TopicFeed>, from first: TopicIndex?,
        _ body: (TopicIndex) -> Bool
    ) {
        let isBefore: (TopicIndex) -> Bool = { topic in first.map { topic < $0 } ?? false }
        guard sorted.isEmpty else { return sorted.forEach(from: sorted.position(after: isBefore), body) }
        for topic in feeds.keys.sorted() where !isBefore(topic) {
            guard body(topic) else { return }
        }
    }

    private mutating func insert(_ topic: TopicIndex) {
        let position = sorted.position { $0 < topic }
        if sorted[position] != topic { sorted.insert(topic, at: position) }
    }
}

/// One pass through the feeds of a session, in portions. The work for a portion depends only on its size.
///
/// The session may gain and lose feeds between two portions. A feed that exists during the whole walk is visited
/// exactly once. Other feeds may be missed.
struct FeedWalk {
    /// The topic at which the walk continues; nil if it starts at the first topic, or has finished.
    private(set) var next: TopicIndex?
    private(set) var isFinished = false
    private let start: TopicIndex?
    private var hasWrapped = false

    /// A walk that visits nothing.
    static var finished: FeedWalk {
        var walk = FeedWalk()
        walk.isFinished = true
        return walk
    }

    /// - Parameter start: the topic at which the walk begins. The walk wraps around, so earlier topics come last.
    init(startingAt start: TopicIndex? = nil) {
        self.start = start
        next = start
    }

    /// Returns the next topics, at most `limit` of them.
    mutating func nextPortion(of session: Session, limit: Int) -> [TopicIndex] {
        var left = limit
        return nextPortion(of: session) { _ in
            left -= 1
            return left >= 0
        }
    }

    /// Returns the next topics, as long as `accepts` returns true. The next portion begins with the refused topic.
    mutating func nextPortion(of session: Session, while accepts: (TopicIndex) -> Bool) -> [TopicIndex] {
        var portion: [TopicIndex] = []
        while !isFinished {
            let end = hasWrapped ? start : nil
            var refused: TopicIndex?
            session.feedOrder.forEach(in: session.feeds, from: next) { topic in
                if let end, topic >= end { return false }
                if accepts(topic) { portion.append(topic) } else { refused = topic }
                return refused == nil
            }
            next = refused
            if refused != nil { break }
            if start == nil || hasWrapped { isFinished = true } else { hasWrapped = true }
        }
        return portion
    }
}
