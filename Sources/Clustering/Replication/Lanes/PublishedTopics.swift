import Model

/// The memory topics that this process has published to, in the order in which it first published to them. This node
/// uses the list to tell peers the latest offsets of these topics.
///
/// The list can be read in several steps, even if topics are added or deleted in between. Its size is bounded by the
/// maximum number of topics.
package struct PublishedTopics {
    /// The topics in ascending order of their numbers. Deleted topics may stay in this array for a while, but never
    /// make up more than half of it.
    private var entries: [(number: UInt64, name: TopicName)] = []
    /// The number of each topic in `entries`. Deleted topics are left out.
    private var numbers: [TopicName: UInt64] = [:]
    private var lastNumber: UInt64 = 0

    package init() {}

    /// Lists a memory topic when this process first publishes to it. Does nothing for any other record.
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
        return entries[low...].first { numbers[$0.name] == $0.number }
    }

    private mutating func insert(_ name: TopicName) {
        guard numbers[name] == nil else { return }
        lastNumber += 1
        numbers[name] = lastNumber
        entries.append((number: lastNumber, name: name))
    }

    private mutating func remove(_ name: TopicName) {
        guard numbers.removeValue(forKey: name) != nil, entries.count > 2 * numbers.count else { return }
        let existing = numbers
        entries.removeAll { existing[$0.name] != $0.number }
    }
}
