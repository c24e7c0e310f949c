/// The entries of a registry, by topic name and in no particular order.
///
/// This is not a dictionary, because an entry already contains its name. Storing the name again as a key would take
/// three times as much memory as the entry itself.
package struct TopicEntries: Sequence, Equatable, Sendable {
    private var entries = PagedArray<TopicEntry>()
    private var index = HashIndex()

    package var count: Int { entries.count }
    package var isEmpty: Bool { entries.isEmpty }

    package subscript(name: TopicName) -> TopicEntry? { position(of: name).map { entries[$0] } }

    package func makeIterator() -> PagedArray<TopicEntry>.Iterator { entries.makeIterator() }

    /// Adds an entry, or replaces the entry with the same name.
    mutating func update(with entry: TopicEntry) {
        if let position = position(of: entry.name) { return entries[position] = entry }
        index.insert(entries.count, hash: entry.name.shortHash)
        entries.append(entry)
    }

    mutating func remove(_ name: TopicName) {
        guard let position = position(of: name) else { return }
        index.remove(position, hash: name.shortHash)
        entries.swapRemove(at: position)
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
