import Model

/// When and why a client's connection ended.
package struct SessionEnd: Equatable, Sendable {
    package let time: WallTime
    /// The reason as text for operators. It is shown after the words "it ended:".
    package let reason: String

    package init(at time: WallTime, because reason: String) {
        self.time = time
        self.reason = reason
    }
}

/// The most recently ended sessions. They are kept so that operators can see why a user is not connected.
struct EndedSessions {
    /// The maximum number of sessions that a loop remembers.
    static let limit = 1_000

    struct Entry {
        let user: String
        let dialect: String
        /// Some of the session's subscriptions.
        let filters: [TopicFilter]
        let end: SessionEnd
    }

    private var entries: [Entry] = []
    /// The index of the oldest entry. Once `entries` is full, the next entry overwrites the one at this index.
    private var oldest = 0

    mutating func append(_ entry: Entry) {
        guard entries.count == Self.limit else { return entries.append(entry) }
        entries[oldest] = entry
        oldest = (oldest + 1) % Self.limit
    }

    /// Returns the user's most recently ended session.
    func last(of user: String) -> Entry? { newestFirst.first { $0.user == user } }

    /// The most recently ended sessions that were subscribed to the topic, newest first.
    func newest(_ count: Int, of topic: TopicName) -> [Entry] {
        Array(newestFirst.filter { entry in entry.filters.contains { $0.matches(topic) } }.prefix(count))
    }

    private var newestFirst: some Sequence<Entry> {
        (0..<entries.count).lazy.map { entries[(oldest + entries.count - 1 - $0) % entries.count] }
    }
}
