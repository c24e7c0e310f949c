/// The entries of a registry, by topic name and in no particular order.
///
/// This is not a dictionary, because an entry already contains its name. Storing the name again as a key would take
/// three times as much memory as the entry itself.
package struct TopicEntries: Sequence, Equatable, Sendable {
    private var entries = PagedArray<TopicEntry>()
    private var index = HashIndex()
    /// For each element of `entries`, whether it is an existing topic with a retention limit.
    private var isLimited: [Bool] = []

    package var count: Int { entries.count }
    package var isEmpty: Bool { entries.isEmpty }

    package subscript(name: TopicName) -> TopicEntry? { position(of: name).map { entries[$0] } }

    package func makeIterator() -> PagedArray<TopicEntry>.Iterator { entries.makeIterator() }

    /// The existing topics that have a retention limit. Reads only one byte for each of the other topics.
    ///
    /// - Parameter positions: the part of `0..<count` to search. A removal moves the last entry into the gap, so a
    ///   search in several steps must start at the end.
    package func withLimitedRetention(in positions: Range<Int>) -> [TopicDefinition] {
        var topics: [TopicDefinition] = []
        for position in positions where isLimited[position] {
            if let topic = entries[position].live { topics.append(topic) }
        }
        return topics
    }

    /// Adds an entry, or replaces the entry with the same name.
    mutating func update(with entry: TopicEntry) {
        let hasLimit = (entry.live?.settings.retention ?? Retention.unlimited) != Retention.unlimited
        if let position = position(of: entry.name) {
            isLimited[position] = hasLimit
            return entries[position] = entry
        }
        index.insert(entries.count, hash: entry.name.shortHash)
        entries.append(entry)
        isLimited.append(hasLimit)
    }

    mutating func remove(_ name: TopicName) {
        guard let position = position(of: name) else { return }
        index.remove(position, hash: name.shortHash)
        entries.swapRemove(at: position)
        isLimited.swapAt(position, entries.count)
        isLimited.removeLast()
        guard position < entries.count else { return }
        index.move(from: entries.count, to: position, hash: entries[position].name.shortHash)
    }

    private func position(of name: TopicName) -> Int? {
        index.position(hash: name.shortHash) { entries[$0].name == name }
    }

    package static func == (left: TopicEntries, right: TopicEntries) -> Bool {
        left.count == right.count && left.allSatisfy { right[$0.name] == $0 }
    }
}
