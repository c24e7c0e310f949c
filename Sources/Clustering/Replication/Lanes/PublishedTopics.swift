import Model

/// The memory topics to which this process has published, in the order of their first messages. Only these topics have
/// a high watermark (last offset) that a peer may need.
///
/// A reader can go through the list in several steps, even if topics are added or deleted in between. The limit on the
/// number of topics also limits this list.
struct PublishedTopics {
    /// The topics in ascending order of their numbers. Up to half of the entries belong to deleted topics.
    private var entries: [(number: UInt64, name: TopicName)] = []
    /// The number of each existing topic's entry.
    private var numbers: [TopicName: UInt64] = [:]
    private var lastNumber: UInt64 = 0

    /// Adds a topic when this process publishes its first message.
    mutating func published(_ record: Record) {
        guard record.position == 0, let message = record.message, message.offset == 1 else { return }
        insert(message.topic)
    }

    /// Removes a topic that is no longer a memory topic. Adds a disk topic that has become a memory topic, because it
    /// may already have messages.
    mutating func apply(_ transition: TopicTransition) {
        if transition.after?.durability != .memory {
            remove(transition.name)
        } else if transition.before?.durability == .disk {
            insert(transition.name)
        }
    }

    /// Returns the topic that follows the topic with the given number; nil at the end. Pass 0 to get the first topic.
    func next(after number: UInt64) -> (number: UInt64, name: TopicName)? {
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
