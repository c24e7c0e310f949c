import Model

/// The topics that have subscriptions with the option `counted` on any node, and the numbers of these subscriptions.
package struct OccupiedTopics {
    package private(set) var counts: [TopicName: Int] = [:]
    /// The keys of `counts`, sorted by name.
    private var names = SortedList<TopicName>()

    /// Sets a topic's count. A count of 0 removes the topic.
    ///
    /// - Returns: whether the topic has got its first subscriber or lost its last one.
    mutating func setCount(_ count: Int, of name: TopicName) -> Bool {
        if count > 0 {
            guard counts.updateValue(count, forKey: name) == nil else { return false }
            names.insert(name, at: names.position { $0 < name })
        } else {
            guard counts.removeValue(forKey: name) != nil else { return false }
            names.remove(at: names.position { $0 < name })
        }
        return true
    }

    /// Returns up to `limit` topics whose names start with `prefix`, in order, without visiting any other topics.
    ///
    /// - Parameters:
    ///   - prefix: nil for all topics.
    ///   - last: the last name of the previous page; nil for the first page.
    package func page(startingWith prefix: TopicName?, after last: TopicName?, limit: Int)
        -> [(name: TopicName, count: Int)]
    {
        let start = names.position { name in last.map { name <= $0 } ?? prefix.map { name < $0 } ?? false }
        let bytes: String.UTF8View = (prefix?.composed.text ?? "").utf8
        var page: [(name: TopicName, count: Int)] = []
        names.forEach(from: start) { name in
            guard page.count < limit, name.composed.text.utf8.starts(with: bytes) else { return false }
            page.append((name, counts[existing: name]))
            return true
        }
        return page
    }
}
