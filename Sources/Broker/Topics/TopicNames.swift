import Model

/// The names of all topics, in order.
struct TopicNames {
    /// The topics, sorted by name. The list stores each topic's ``TopicDefinition`` instead of its name. This saves
    /// memory: a definition is just a reference, a third of the size of a name.
    private var sorted = SortedList<TopicDefinition>()
    /// The number of names.
    private(set) var count = 0

    mutating func insert(_ topic: TopicDefinition) {
        count += 1
        sorted.insert(topic, at: sorted.position { $0.name < topic.name })
    }

    mutating func remove(_ name: TopicName) {
        guard let position = position(of: name) else { return }
        count -= 1
        sorted.remove(at: position)
    }

    /// Replaces the stored definition of a topic, so that this list does not keep the old definition in memory.
    mutating func replace(_ topic: TopicDefinition) {
        if let position = position(of: topic.name) { sorted.replace(at: position, with: topic) }
    }

    private func position(of name: TopicName) -> SortedList<TopicDefinition>.Position? {
        let position = sorted.position { $0.name < name }
        return sorted[position]?.name == name ? position : nil
    }

    /// Calls `body` with each name in order, starting at `first`. Stops when `body` returns false.
    func forEach(from first: TopicName.Position, _ body: (TopicName) -> Bool) {
        let position = sorted.position { $0.name.precedes(first) }
        sorted.forEach(from: position) { body($0.name) }
    }

    /// One page of the topic names that match a filter, in sorted order.
    struct Portion {
        var names: [TopicName] = []
        /// How many names were checked.
        var count = 0
        /// The last name that was checked; nil if there are no more names to check.
        var last: TopicName?
    }

    /// Returns the next page of topic names that match a filter, in sorted order. For a filter such as `a/b/+`, only
    /// the names under `a/b` are checked.
    ///
    /// - Parameters:
    ///   - last: the name at which the previous page ended; nil for the first page.
    ///   - limit: the maximum number of names to check. Names that do not match count too.
    func matching(_ filter: TopicFilter, after last: TopicName? = nil, limit: Int) -> Portion {
        portion(under: filter.literalParent, after: last, limit: limit) { filter.matches($0) }
    }

    /// Like ``matching(_:after:limit:)``, but checks `parent` and the names below it. Pass nil to check all names.
    func portion(under parent: TopicName?, after last: TopicName?, limit: Int, where isIncluded: (TopicName) -> Bool)
        -> Portion
    {
        var portion = Portion()
        let parentPosition = TopicName.Position(parent)
        if let parent, last == nil {
            // The filter "a/#" also matches the name "a". Look up "a" separately, because unrelated names such as "a-b"
            // sort between "a" and "a/b".
            forEach(from: parentPosition) { name in
                if name == parent, isIncluded(name) { portion.names.append(name) }
                return false
            }
        }
        let range = parent == nil ? nil : parentPosition.descendants
        var first = TopicName.Position(last)
        if let range, first.precedes(range.start) { first = range.start }
        var lookedAt = last
        forEach(from: first) { name in
            if let range, !name.precedes(range.end) { return false }
            guard name != last else { return true }
            guard portion.count < limit else {
                portion.last = lookedAt
                return false
            }
            portion.count += 1
            lookedAt = name
            if isIncluded(name) { portion.names.append(name) }
            return true
        }
        return portion
    }
}
