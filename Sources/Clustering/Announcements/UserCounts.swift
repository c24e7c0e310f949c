import Model

/// For each topic and each user present in it, counts the user's connections across all nodes.
struct UserCounts {
    private var topics: [TopicName: [String: Int]] = [:]

    /// The number of different users in a topic. All anonymous members count as one user.
    func count(in topic: TopicName) -> Int { topics[topic]?.count ?? 0 }

    /// Adds one connection of a user. Returns whether it is the user's first connection in the topic.
    mutating func add(_ user: String, to topic: TopicName) -> Bool {
        topics[topic, default: [:]][user, default: 0] += 1
        return topics[topic]?[user] == 1
    }

    /// Subtracts one connection of a user. Returns whether it was the user's last connection in the topic.
    mutating func remove(_ user: String, from topic: TopicName) -> Bool {
        guard let count = topics[topic]?[user] else { return false }
        topics[topic]?[user] = count > 1 ? count - 1 : nil
        topics[topic]?.shrinkIfSparse()
        if topics[topic]?.isEmpty == true { topics[topic] = nil }
        return count == 1
    }
}
