import DequeModule

/// Items that wait for a frame, in the order in which they must be sent.
///
/// The queue can also hold a whole list, such as all topics of the cluster. Creating hundreds of thousands of items at
/// once would pause replication, so it creates the items of a list only shortly before they are sent.
package struct ItemQueue {
    private enum Entry {
        case item(LaneItem)
        indirect case list(any IteratorProtocol<LaneItem?>)
        case pause
    }

    /// How many items of a list are created at a time.
    package static let batchSize = 16

    /// How many elements of sparse lists are skipped before the queue pauses.
    private static let skipsPerStep = 4_096

    /// The first entry is never a list.
    private var entries = Deque<Entry>()
    /// How many elements were skipped since the queue last paused or was empty.
    private var skipped = 0

    package init() {}

    package var isEmpty: Bool { entries.isEmpty }

    /// The number of items. The rest of a list counts as one.
    package var count: Int { entries.count }

    /// Whether the remaining items must wait for ``resume()``.
    var isPaused: Bool {
        if case .pause? = entries.first { true } else { false }
    }

    /// The next item; nil if the queue is empty or paused.
    package var first: LaneItem? {
        if case .item(let item)? = entries.first { item } else { nil }
    }

    package mutating func append(_ item: LaneItem) { entries.append(.item(item)) }

    package mutating func append(_ items: [LaneItem]) {
        for item in items { append(item) }
    }

    /// Appends the items of a lazy sequence, which may be empty.
    package mutating func append(list: some Sequence<LaneItem>) {
        append(sparseList: list.lazy.map { (item: LaneItem) -> LaneItem? in item })
    }

    /// Appends the items of a lazy sequence, and skips its nil elements. Skipping fills no frame, so the send window
    /// does not limit this work. The queue pauses instead, and the caller must watch ``isPaused``.
    mutating func append(sparseList list: some Sequence<LaneItem?>) {
        entries.append(.list(list.makeIterator()))
        expandFirstList()
    }

    /// Ends the pause, if there is one. The queue may pause again at once.
    mutating func resume() {
        if isPaused { removeFirst() }
    }

    /// The queue must not be empty.
    package mutating func removeFirst() {
        entries.removeFirst()
        expandFirstList()
        if entries.isEmpty { self = ItemQueue() }  // Releases the memory.
    }

    /// Whether an item satisfies `predicate`. Does not look into lists.
    package func contains(where predicate: (LaneItem) -> Bool) -> Bool {
        entries.contains { if case .item(let item) = $0 { predicate(item) } else { false } }
    }

    /// Removes the items that satisfy `predicate`, which must be false for the items of all lists.
    package mutating func removeAll(where predicate: (LaneItem) -> Bool) {
        entries.removeAll { if case .item(let item) = $0 { predicate(item) } else { false } }
        expandFirstList()
    }

    private mutating func expandFirstList() {
        while case .list(var list)? = entries.first {
            entries.removeFirst()
            var batch: [Entry] = []
            while batch.count < Self.batchSize, skipped < Self.skipsPerStep, let element = list.next() {
                if let item = element { batch.append(.item(item)) } else { skipped += 1 }
            }
            if skipped == Self.skipsPerStep {
                skipped = 0
                batch += [.pause, .list(list)]
            } else if batch.count == Self.batchSize {
                batch.append(.list(list))
            }
            entries.prepend(contentsOf: batch)
        }
    }
}
