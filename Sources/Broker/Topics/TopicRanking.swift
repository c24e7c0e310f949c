import Model

/// Finds the largest or busiest topics. It receives the topics in pages, and keeps only the highest-ranking ones.
package struct TopicRanking: Sendable {
    /// What the topics are compared by.
    package enum Order: String, CaseIterable, Sendable {
        case size, rate, subscribers
    }

    /// A topic and the value by which it is ranked: its size, its message rate or its number of subscribers.
    package struct Entry: Sendable {
        package let topic: TopicDescription
        package let value: Double
    }

    private let order: Order
    private let limit: Int
    /// For each topic, its message count when it was first measured, and the time of that measurement. The message rate
    /// is calculated from how much the count has grown since then.
    private var baselines: [TopicName: (published: Double, time: MonotonicTime)] = [:]
    /// The highest-ranking topics so far, highest value first. Topics with equal values stay in the order in which they
    /// were added.
    package private(set) var entries: [Entry] = []
    /// How many topics were compared.
    package private(set) var total = 0

    package init(by order: Order, limit: Int) {
        self.order = order
        self.limit = limit
    }

    /// Records how many messages have been published to each topic so far. The ranking later compares against this
    /// baseline to compute the topic's rate. A topic without a baseline has a rate of 0.
    package mutating func addBaselines(_ topics: [TopicDescription], at now: MonotonicTime) {
        for topic in topics { baselines[topic.definition.name] = (Self.published(to: topic), now) }
    }

    /// Adds these topics to the ranking, and keeps the top `limit` entries.
    package mutating func add(_ topics: [TopicDescription], at now: MonotonicTime) {
        total += topics.count
        let lowest = entries.count < limit ? -1 : entries.last?.value ?? -1
        let better = topics.map { Entry(topic: $0, value: value(of: $0, at: now)) }.filter { $0.value > lowest }
        guard !better.isEmpty else { return }
        entries = Array((entries + better).sorted { $0.value > $1.value }.prefix(limit))
    }

    private func value(of topic: TopicDescription, at now: MonotonicTime) -> Double {
        switch order {
        case .size: return Double(topic.statistics.bytes)
        case .subscribers: return Double(topic.subscribers)
        case .rate:
            guard let baseline = baselines[topic.definition.name], baseline.time < now else { return 0 }
            let elapsed: Duration = now - baseline.time
            return max(0, Self.published(to: topic) - baseline.published) / (elapsed / Duration.seconds(1))
        }
    }

    private static func published(to topic: TopicDescription) -> Double {
        topic.heads.offsets.values.reduce(0) { $0 + Double($1) }
    }
}
