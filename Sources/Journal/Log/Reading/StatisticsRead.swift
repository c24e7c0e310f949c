import Model

/// A request for the number and size of the messages that some topics retain. It takes several steps if many messages
/// exceed a retention, because they must be dropped first.
package struct StatisticsRead: Sendable {
    fileprivate var remaining: ArraySlice<TopicDefinition>
    fileprivate var results: [TopicStatistics] = []
    /// The log's last local sequence number at the previous step; nil before the first step.
    fileprivate var lastStep: UInt64?

    package init(_ topics: [TopicDefinition]) { remaining = topics[...] }
}

extension Log {
    /// Performs the next step of a read. Returns the statistics in the order of the topics, or nil if more steps are
    /// needed.
    package mutating func advance(_ read: inout StatisticsRead, at now: WallTime) -> [TopicStatistics]? {
        var budget = SkipBudget(limit: read.lastStep.map { dropLimit(since: $0) } ?? immediateLimit)
        read.lastStep = appendedThrough
        while let topic = read.remaining.first {
            let key = TopicGeneration(name: topic.name, generation: topic.generation)
            guard enforceRetention(on: key, at: now, budget: &budget) else { return nil }
            read.results.append(statistics(of: key))
            read.remaining.removeFirst()
        }
        return read.results
    }

    /// The number and size of a topic's retained messages. Applies the retention without a break.
    package mutating func statistics(of name: TopicName, generation: UInt32, at now: WallTime) -> TopicStatistics {
        let key = TopicGeneration(name: name, generation: generation)
        var budget = SkipBudget(limit: .max)
        _ = enforceRetention(on: key, at: now, budget: &budget)
        return statistics(of: key)
    }

    private func statistics(of key: TopicGeneration) -> TopicStatistics {
        guard let topic = topics[key] else { return TopicStatistics(messages: 0, bytes: 0) }
        return TopicStatistics(messages: UInt64(topic.count), bytes: topic.bytes, isRestricted: topic.rows.isRestricted)
    }
}
