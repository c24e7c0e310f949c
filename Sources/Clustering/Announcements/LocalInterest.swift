import Model

/// The topic filters with which this node's clients subscribe to in-memory topics. The node announces this set to its
/// peers. Each change gives the set a new version number.
struct LocalInterest {
    /// How many references each filter has.
    private(set) var counts = CompactDictionary<TopicFilter, Int>()
    /// For each filter, the ``version`` in which it was added.
    private var since = FilterTree<UInt64>()
    /// Every node starts with no filters. This is the version of that empty set.
    static let emptyVersion: UInt64 = 1
    /// The version of the set of filters. It increases each time the set changes.
    private(set) var version = emptyVersion

    /// Increments the reference count of each filter in `added`, and decrements it for each in `removed`. Returns the
    /// filters that have come into use, and those that are no longer used.
    mutating func change(added: [TopicFilter], removed: [TopicFilter]) -> (added: [TopicFilter], removed: [TopicFilter])
    {
        var gained: [TopicFilter] = []
        var lost: [TopicFilter] = []
        for filter in added {
            counts[filter, default: 0] += 1
            if counts[filter] == 1 { gained.append(filter) }
        }
        for filter in removed {
            guard let count = counts[filter] else { continue }
            counts[filter] = count == 1 ? nil : count - 1
            if count == 1 { lost.append(filter) }
        }
        lost.removeAll { counts[$0] != nil }
        if !gained.isEmpty || !lost.isEmpty { version += 1 }
        for filter in lost { since[filter] = nil }
        for filter in gained where counts[filter] != nil && since[filter] == nil {
            since[filter] = version
        }
        return (gained, lost)
    }

    /// Returns the version of the filter set since which a current filter has matched `topic`; nil if no filter
    /// matches. For example, if matching filters were added in versions 3 and 7, the result is 3.
    func version(since topic: TopicName) -> UInt64? {
        var oldest: UInt64?
        since.forEachMatch(for: topic) { _, added in oldest = min(oldest ?? added, added) }
        return oldest
    }

    /// Starts a new version with the same filters.
    mutating func incrementVersion() { version += 1 }
}
