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
    /// The indexes in `entries` of the topics up to `sortedThrough`, in the order of their names.
    private var byName = SortedList<UInt32>()
    private(set) var lastNumber: UInt64 = 0
    /// ``first(from:after:)`` finds the topics up to this number. It is below `lastNumber` only on a node that started
    /// alone, because sorting all its topics at once could take seconds.
    private(set) var sortedThrough: UInt64 = 0
    /// The registry entries that ``listNext(_:ledger:)`` has not visited yet; nil if there are none.
    private var unlisted: PagedArray<TopicEntry>.Iterator?

    var count: Int { positions.count }

    /// Whether the list has all its topics. If not, the missing ones will get numbers above `lastNumber`.
    var isComplete: Bool { unlisted == nil }

    package init() {}

    /// Prepares to list all memory topics of a registry, for a process that has not tracked which of them it has
    /// published to. Call ``listNext(_:ledger:)`` until the list is complete.
    package init(allIn registry: Registry) { unlisted = registry.entries.makeIterator() }

    /// Visits up to `limit` more entries of the registry, and lists those that are still memory topics.
    package mutating func listNext(_ limit: Int, ledger: any ReplicaLedger) {
        for _ in 0..<limit {
            guard let entry = unlisted?.next() else { return unlisted = nil }
            guard entry.live?.durability == .memory, position(of: entry.name) == nil else { continue }
            if ledger.topicEntry(entry.name)?.live?.durability == .memory { append(entry.name) }
        }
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
        index(after: number).map(topic(at:))
    }

    /// Returns the first topic by name that is not before `start`, and that follows `last` if that is given.
    func first(from start: TopicName.Position, after last: TopicName?) -> (number: UInt64, name: TopicName)? {
        let position = byName.position { index in
            let name = topic(at: Int(index)).name
            return name.precedes(start) || last.map { name <= $0 } ?? false
        }
        return byName[position].map { topic(at: Int($0)) }
    }

    /// Sorts up to `limit` more topics, so that they can be searched by name.
    package mutating func sortNext(_ limit: Int) {
        for _ in 0..<limit {
            guard sortedThrough < lastNumber, let index = index(after: sortedThrough) else {
                return sortedThrough = lastNumber
            }
            let (number, name) = topic(at: index)
            let position = sortedPosition(of: name)
            byName.insert(UInt32(index), at: position)
            sortedThrough = number
        }
    }

    /// Returns a topic's number, and its name as it is spelled in this list; nil if the topic is not in the list.
    func entry(of name: TopicName) -> (number: UInt64, name: TopicName)? {
        guard let index = position(of: name), let spelling = entries[index].name else { return nil }
        return (entries[index].number, spelling)
    }

    private func position(of name: TopicName) -> Int? {
        positions.position(hash: name.shortHash) { entries[$0].name == name }
    }

    /// The index of the first topic whose number is higher than `number`.
    private func index(after number: UInt64) -> Int? {
        var (low, high) = (0, entries.count)
        while low < high {
            let middle = (low + high) / 2
            if entries[middle].number <= number { low = middle + 1 } else { high = middle }
        }
        return entries[low...].firstIndex { $0.name != nil }
    }

    /// The topic at an index of `entries`. It must not have been deleted.
    private func topic(at index: Int) -> (number: UInt64, name: TopicName) {
        (entries[index].number, entries[index].name!)
    }

    private func sortedPosition(of name: TopicName) -> SortedList<UInt32>.Position {
        byName.position { topic(at: Int($0)).name < name }
    }

    private mutating func insert(_ name: TopicName) {
        guard position(of: name) == nil else { return }
        append(name)
        sortNext(1)
    }

    private mutating func append(_ name: TopicName) {
        lastNumber += 1
        positions.insert(entries.count, hash: name.shortHash)
        entries.append((number: lastNumber, name: name))
    }

    private mutating func remove(_ name: TopicName) {
        guard let removed = position(of: name) else { return }
        positions.remove(removed, hash: name.shortHash)
        if entries[removed].number <= sortedThrough {
            let position = sortedPosition(of: name)
            byName.remove(at: position)
        }
        entries[removed].name = nil
        if entries.count > 2 * positions.count { compact() }
    }

    /// Removes the entries of deleted topics.
    private mutating func compact() {
        var keptCount: UInt32 = 0
        let newIndexes: [UInt32] = entries.map { entry in
            defer { if entry.name != nil { keptCount += 1 } }
            return keptCount
        }
        byName.replaceAll { newIndexes[Int($0)] }
        entries.removeAll { $0.name == nil }
        positions = HashIndex()
        for index in entries.indices { positions.insert(index, hash: entries[index].name!.shortHash) }
    }
}
