import Model

/// The new queue groups whose records this event loop has written to `$groups`, but has not received back yet. They
/// count towards the limits in the meantime.
struct PendingGroups {
    private var entries: [GroupKey: (user: String, sequence: UInt64)] = [:]
    /// The groups in the order in which their records were written.
    private var order = ArrivalList<GroupKey>()
    private var countsOfTopics: [TopicName: Int] = [:]
    private(set) var creators = CreatorCounts()

    var count: Int { entries.count }

    func count(in topic: TopicName) -> Int { countsOfTopics[topic] ?? 0 }

    func contains(_ key: GroupKey) -> Bool { entries[key] != nil }

    /// Adds a group, unless it is pending already.
    ///
    /// - Parameter sequence: the local sequence number of the group's record.
    mutating func insert(_ key: GroupKey, of user: String, sequence: UInt64) {
        guard order.append(key) else { return }
        entries[key] = (user, sequence)
        add(1, of: user, in: key.topic)
    }

    mutating func remove(_ key: GroupKey) {
        guard let user = entries.removeValue(forKey: key)?.user else { return }
        entries.shrinkIfSparse()
        order.remove(key)
        add(-1, of: user, in: key.topic)
    }

    /// Removes the groups whose records the loop has received, up to a local sequence number.
    mutating func removeDelivered(through sequence: UInt64) {
        while let key = order.first, entries[existing: key].sequence <= sequence { remove(key) }
    }

    private mutating func add(_ change: Int, of user: String, in topic: TopicName) {
        creators.add(change, of: user, in: topic)
        let total: Int = count(in: topic) + change
        countsOfTopics[topic] = total > 0 ? total : nil
    }
}

/// How many queue groups each user has created.
struct CreatorCounts {
    private var totals: [String: Int] = [:]
    private var inTopics: [TopicName: [String: Int]] = [:]

    /// The number of groups that a user has created, in all topics.
    func count(of user: String) -> Int { totals[user] ?? 0 }

    /// The number of groups that a user has created in one topic.
    func count(of user: String, in topic: TopicName) -> Int { inTopics[topic]?[user] ?? 0 }

    mutating func add(_ change: Int, of user: String, in topic: TopicName) {
        let total: Int = count(of: user) + change
        totals[user] = total > 0 ? total : nil
        let inTopic: Int = count(of: user, in: topic) + change
        inTopics[topic, default: [:]][user] = inTopic > 0 ? inTopic : nil
        if inTopics[topic]?.isEmpty == true { inTopics[topic] = nil }
    }
}
