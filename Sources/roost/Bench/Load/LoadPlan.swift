/// The topics, publishers and subscribers of a load test. The plan is the same for every broker.
struct LoadPlan: Equatable, Sendable {
    /// The number of topics.
    let topics: Int
    /// The number of subscribing connections. Each subscribes to one topic, assigned round-robin.
    let subscribers: Int
    /// The number of publishing connections.
    let publishers: Int
    /// Each publisher has one stream for each topic that it publishes to. The messages of a stream are numbered from 0,
    /// so that subscribers can check their order.
    let streams: [Stream]
    /// The number of streams per topic. A stream is the sequence of messages that one publisher sends to one topic. A
    /// topic's streams are adjacent in `streams`.
    let streamsPerTopic: Int

    /// One publisher's messages to one topic.
    struct Stream: Equatable, Sendable {
        let publisher: Int
        let topic: Int
    }

    /// One topic: every subscriber receives the messages of all publishers.
    static func fanOut(subscribers: Int, publishers: Int) -> LoadPlan {
        LoadPlan(
            topics: 1, subscribers: subscribers, publishers: publishers,
            streams: (0..<publishers).map { Stream(publisher: $0, topic: 0) }, streamsPerTopic: publishers)
    }

    /// Many topics with a few subscribers each. The topics are divided among the publishers.
    static func rooms(_ topics: Int, subscribersPerTopic: Int, publishers: Int) -> LoadPlan {
        LoadPlan(
            topics: topics, subscribers: topics * subscribersPerTopic, publishers: publishers,
            streams: (0..<topics).map { Stream(publisher: $0 % publishers, topic: $0) }, streamsPerTopic: 1)
    }

    func topic(of subscriber: Int) -> Int { subscriber % topics }

    /// The number of subscribers of a topic.
    func subscribers(of topic: Int) -> Int { subscribers / topics + (topic < subscribers % topics ? 1 : 0) }

    /// The topics to which a publisher publishes.
    func topics(of publisher: Int) -> [Int] { streams.filter { $0.publisher == publisher }.map(\.topic) }
}
