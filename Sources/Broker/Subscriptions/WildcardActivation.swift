import Model

/// A wildcard subscription that is being activated. This takes three steps:
///
/// 1. The shard finds the matching topics and gives the session a cursor in each. If the session did not follow a topic
///    before, that topic's messages wait until step 3.
/// 2. The client receives the subscribe reply with these cursors.
/// 3. The shard starts to deliver the messages, one topic after another.
struct WildcardActivation {
    let task: SubscribeTask
    /// If the client was already subscribed to this wildcard, the presence options of that earlier subscription.
    let presenceBefore: Command.PresenceOptions
    /// The last topic name that was compared with the wildcard. The search continues after this name.
    var last: TopicName?
    /// The topics found so far for the wildcard, ordered by name. Topics that were created during the search can be out
    /// of order. Some topics may have been deleted since they were found.
    private(set) var topics: [TopicIndex] = []
    /// The topics found so far, as a set. A topic is removed if the session stops following it. The set is emptied when
    /// the subscribe reply is sent.
    private var gathered: Set<TopicIndex> = []
    /// How many of the topics in `topics` have started to deliver messages to the session. Nil until the subscribe
    /// reply is sent.
    private(set) var released: Int?

    init(_ task: SubscribeTask, presenceBefore: Command.PresenceOptions) {
        self.task = task
        self.presenceBefore = presenceBefore
    }

    var isGathering: Bool { released == nil }

    /// Adds a topic that matches the wildcard.
    ///
    /// - Returns: false if the topic was added before.
    mutating func gather(_ topic: TopicIndex) -> Bool {
        guard gathered.insert(topic).inserted else { return false }
        topics.append(topic)
        return true
    }

    /// Removes a topic that the session no longer follows. This is necessary because another topic may later get the
    /// same `TopicIndex`.
    mutating func forget(_ topic: TopicIndex) { gathered.remove(topic) }

    /// Ends the search for topics that match the wildcard. Returns the topics to list in the subscribe reply.
    mutating func endGathering() -> [TopicIndex] {
        var left = gathered
        gathered = []
        released = 0
        return topics.filter { left.remove($0) != nil }
    }

    /// Returns the next topic whose delivery can start; nil if there are none left.
    mutating func release() -> TopicIndex? {
        guard let released, released < topics.count else { return nil }
        self.released = released + 1
        return topics[released]
    }
}
