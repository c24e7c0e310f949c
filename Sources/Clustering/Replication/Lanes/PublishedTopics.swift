import Model

/// The memory topics that this process has published to, in the order in which it first published to them. This node
/// uses the list to tell peers the latest offsets of these topics. On a node that started alone, the list also has all
/// other memory topics that existed when the first peer connected.
///
/// The list can be read in several steps, even if topics are added or deleted in between. Its size is bounded by the
/// maximum number of topics.
package struct PublishedTopics {
    /// The topics in ascending order of their numbers. A deleted topic leaves an entry without a name. Such entries
    /// never make up more than half of the array.
    private var entries: [(number: UInt64, name: TopicName?)] = []
    /// Finds a topic in `entries` by its name.
    private var positions = HashIndex()
    private(set) var lastNumber: UInt64 = 0

    package init() {}

    /// Lists all memory topics of a registry, for a process that has not tracked which of them it has published to.
    init(allIn registry: Registry) {
        for entry in registry.entries where entry.live?.durability == .memory { insert(entry.name) }
    }

    /// If `record` is this process's first message in a memory topic, adds that topic to the list.
    package mutating func published(_ record: Record) {
        guard record.position == 0, let message = record.message, message.offset == 1 else { return }
        insert(message.topic)
    }

    /// Updates the list of published memory topics after a topic has changed. If the topic is no longer a memory topic,
    /// it is removed. If it has changed from disk to memory, it is added, because it may already have messages.
    package mutating func apply(_ transition: TopicTransition) {
        if transition.after?.durability != .memory {
            remove(transition.name)
        } else if transition.before?.durability == .disk {
            insert(transition.name)
        }
    }

    /// Returns the first topic whose number is higher than `number`; nil if there is none. Pass 0 to start at the
    /// beginning.
    package func next(after number: UInt64) -> (number: UInt64, name: TopicName)? {
        var (low, high) = (0, entries.count)
        while low < high {
            let middle = (low + high) / 2
            if entries[middle].number <= number { low = middle + 1 } else { high = middle }
        }
        for case (let number, let name?) in entries[low...] { return (number, name) }
        return nil
    }

    /// Returns a topic's number, and its name as it is spelled in this list; nil if the topic is not in the list.
    func entry(of name: TopicName) -> (number: UInt64, name: TopicName)? {
        guard let index = position(of: name), let spelling = entries[index].name else { return nil }
        return (entries[index].number, spelling)
    }

    private func position(of name: TopicName) -> Int? {
        positions.position(hash: name.shortHash) { entries[$0].name == name }
    }

    private mutating func insert(_ name: TopicName) {
        guard position(of: name) == nil else { return }
        lastNumber += 1
        positions.insert(entries.count, hash: name.shortHash)
        entries.append((number: lastNumber, name: name))
    }

    private mutating func remove(_ name: TopicName) {
        guard let removed = position(of: name) else { return }
        positions.remove(removed, hash: name.shortHash)
        entries[removed].name = nil
        guard entries.count > 2 * positions.count else { return }
        entries.removeAll { $0.name == nil }
        positions = HashIndex()
        for index in entries.indices { positions.insert(index, hash: entries[index].name!.shortHash) }
    }
}
