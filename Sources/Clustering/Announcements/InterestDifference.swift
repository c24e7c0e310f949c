import Model

/// The filters that this node has added and removed between two versions of its interest.
///
/// A difference can hold hundreds of thousands of filters, and sorting or encoding them all would pause replication for
/// seconds. So it is never sorted, and it is cut into parts one at a time. The order of the filters depends only on the
/// order of the changes, which keeps simulations repeatable.
package struct InterestDifference {
    /// The version that the difference applies to; 0 if it replaces all filters.
    package let base: UInt64
    /// The version that the difference leads to.
    package private(set) var version: UInt64
    /// A positive number for each added filter, and a negative number for each removed one.
    private var changes = CompactDictionary<TopicFilter, Int>()

    /// Creates an empty difference.
    init(base: UInt64) { (self.base, version) = (base, base) }

    /// - Parameter counts: a positive number for each filter.
    init(replacingAllWith counts: CompactDictionary<TopicFilter, Int>, version: UInt64) {
        (base, self.version, changes) = (0, version, counts)
    }

    /// Adds a change that leads to `version`. Adding a filter and removing it cancel out. A filter that is in both
    /// lists was added first, and removed afterwards.
    mutating func record(added: [TopicFilter], removed: [TopicFilter], version: UInt64) {
        for filter in added { record(1, for: filter) }
        for filter in removed { record(-1, for: filter) }
        self.version = version
    }

    /// Adds the difference that follows this one. Neither may replace all filters.
    mutating func merge(_ next: InterestDifference) {
        for (filter, change) in next.changes { record(change, for: filter) }
        version = next.version
    }

    private mutating func record(_ change: Int, for filter: TopicFilter) {
        if changes.removeValue(forKey: filter) == nil { changes[filter] = change }
    }

    /// The items that tell a peer of this difference.
    package var parts: Parts { Parts(difference: self) }

    /// Creates the parts of a difference on demand. There is always at least one.
    ///
    /// Only the last part carries the new version, so that the peer cannot confirm it before it has all parts. Each
    /// part is a valid item by itself.
    package struct Parts: Sequence, IteratorProtocol {
        private var changes: ListParts<CompactDictionary<TopicFilter, Int>>?
        private var base: UInt64 = 0
        private var version: UInt64 = 0

        /// Creates an empty sequence.
        init() {}

        fileprivate init(difference: InterestDifference) {
            changes = ListParts(difference.changes, limit: LaneItem.partBytes) { $0.key.text.utf8.count + 2 }
            (base, version) = (difference.base, difference.version)
        }

        var isEmpty: Bool { changes == nil }

        package mutating func next() -> LaneItem? {
            guard let part = changes?.next() else { return nil }
            if part.isLast { changes = nil }
            var (added, removed): ([TopicFilter], [TopicFilter]) = ([], [])
            for (filter, change) in part.elements {
                if change > 0 { added.append(filter) } else { removed.append(filter) }
            }
            let partialVersion: UInt64 = base == 0 ? LocalInterest.emptyVersion : base
            return .interest(
                base: part.isFirst ? base : partialVersion, version: part.isLast ? version : partialVersion,
                added: added, removed: removed)
        }
    }
}
