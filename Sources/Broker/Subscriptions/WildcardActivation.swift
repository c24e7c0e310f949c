import Model

/// A wildcard subscription that is becoming live, topic by topic.
///
/// 1. The shard gathers the matching topics. The session gets a cursor in each topic that it does not follow yet, but
///    the messages are held back.
/// 2. The client receives the reply with these cursors.
/// 3. The shard releases the messages of each topic.
struct WildcardActivation {
    let task: SubscribeTask
    /// The presence options of the subscription that this one replaces.
    let presenceBefore: Command.PresenceOptions
    /// The last topic that was checked.
    var last: TopicName?
    /// The gathered topics. They are ordered by name, except for topics that were created in the meantime. Some may
    /// have been deleted.
    private(set) var topics: [TopicIndex] = []
    /// The gathered topics, excluding those that the session has since stopped following. Empty after the reply was
    /// sent.
    private var gathered: Set<TopicIndex> = []
    /// The number of topics whose held-back messages have been released; nil until the reply is sent.
    private(set) var released: Int?

    init(_ task: SubscribeTask, presenceBefore: Command.PresenceOptions) {
        self.task = task
        self.presenceBefore = presenceBefore
    }

    var isGathering: Bool { released == nil }

    /// Adds a topic.
    ///
    /// - Returns: false if the topic was added before.
    mutating func gather(_ topic: TopicIndex) -> Bool {
        guard gathered.insert(topic).inserted else { return false }
        topics.append(topic)
        return true
    }

    /// Removes a topic that the session no longer follows. Another topic may get its index.
    mutating func forget(_ topic: TopicIndex) { gathered.remove(topic) }

    /// Removes and returns the topics for the reply.
    mutating func endGathering() -> [TopicIndex] {
        var left = gathered
        gathered = []
        released = 0
        return topics.filter { left.remove($0) != nil }
    }

    /// Returns the next topic whose messages can be released; nil if there are none left.
    mutating func release() -> TopicIndex? {
        guard let released, released < topics.count else { return nil }
        self.released = released + 1
        return topics[released]
    }
}
