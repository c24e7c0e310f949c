/// The last offset of each partition of a topic.
///
/// This is a cheaper alternative to ``Cursor`` for code that runs on every message. It uses no hashing, and allocates
/// no memory for the first partition.
package struct Heads: Sendable {
    private typealias Head = (offset: UInt64, partition: Partition)

    /// The last offsets of all partitions except `first`, sorted by partition.
    private var others: [Head] = []
    /// The partition that was added first, and its last offset. An offset of 0 means that no partition has been added
    /// yet.
    private var first: Head = (
        0, Partition(origin: Origin(node: NodeID(rawValue: 0), epoch: Epoch(rawValue: 0)), generation: 0)
    )

    package init() {}

    package init(_ cursor: Cursor) {
        for (partition, offset) in cursor.offsets { advance(partition, to: offset) }
    }

    package var isEmpty: Bool { first.offset == 0 }

    /// The cursor of a reader that has seen every message.
    package var cursor: Cursor {
        var cursor = Cursor()
        merge(into: &cursor)
        return cursor
    }

    /// Advances a cursor past every message.
    package func merge(into cursor: inout Cursor) {
        cursor.advance(first.partition, to: first.offset)
        for head in others { cursor.advance(head.partition, to: head.offset) }
    }

    /// The sum of all offsets.
    package var messageCount: UInt64 { others.reduce(first.offset) { $0.addingWithSaturation($1.offset) } }

    /// Whether a reader at `cursor` has seen every message.
    package func isCovered(by cursor: Cursor) -> Bool {
        first.offset <= cursor[first.partition] && others.allSatisfy { $0.offset <= cursor[$0.partition] }
    }

    /// The last offset of a partition; 0 if it has no messages.
    package subscript(partition: Partition) -> UInt64 {
        if partition == first.partition { return first.offset }
        let (index, isFound) = search(partition)
        return isFound ? others[index].offset : 0
    }

    /// Advances a partition to an offset. Does nothing if it is already past that offset.
    package mutating func advance(_ partition: Partition, to offset: UInt64) {
        guard offset > 0 else { return }
        if isEmpty || partition == first.partition { return first = (max(first.offset, offset), partition) }
        let (index, isFound) = search(partition)
        guard isFound else { return others.insert((offset, partition), at: index) }
        others[index].offset = max(others[index].offset, offset)
    }

    /// Finds a partition's index in `others` by binary search. If the partition is missing, returns the index at which
    /// to insert it.
    private func search(_ partition: Partition) -> (index: Int, isFound: Bool) {
        var (low, high) = (0, others.count)
        while low < high {
            let middle = (low + high) / 2
            if others[middle].partition == partition { return (middle, true) }
            if others[middle].partition < partition { low = middle + 1 } else { high = middle }
        }
        return (low, false)
    }
}
