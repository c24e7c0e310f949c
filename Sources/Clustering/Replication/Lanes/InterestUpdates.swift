import Model

/// The changes of a peer's interest (its subscribed filters) that this node has received but not applied yet.
///
/// When this node applies a change, it must report its last offset in each topic that it starts to forward. To find
/// these topics for a new wildcard, it scans its memory topics. The scan runs in slices, so that it does not block the
/// control plane. All changes that arrive during a scan are merged, and share the next scan.
///
/// A change takes effect only at the end of its scan. To the peer, this looks like an ordinary network delay.
struct InterestUpdates {
    private var scan: Scan?
    /// The changes that wait for the next scan, merged into one. Its size is bounded, because a filter that is added
    /// and then removed again leaves no entry.
    private var waiting: Change?
    /// How many more topics the current slice may check.
    private var allowance = 0
    private var nextSlice = MonotonicTime.zero

    private struct Change {
        /// The version that the change applies to; 0 if the change replaces all filters.
        let base: UInt64
        var version: UInt64
        var added: Set<TopicFilter> = []
        var removed: Set<TopicFilter> = []
    }

    private struct Scan {
        let change: Change
        /// The filters to search for; nil if the change adds no wildcard, so that no search is needed.
        let filters: FilterTree<Void>?
        /// The number of the last topic that was checked.
        var position: UInt64 = 0
        /// The topics that this node will start to forward.
        var found: [TopicName] = []

        init(_ change: Change, to interest: inout PeerInterest) {
            self.change = change
            let added = change.added.filter { !interest.contains($0) }
            let names: [TopicName] = added.compactMap(\.exact)
            if names.count == added.count {
                filters = nil
                found = names.sorted().filter { !interest.wants($0) }
            } else {
                filters = FilterTree<Void>(added)
            }
        }
    }

    /// When ``advance(_:topics:settings:at:)`` must be called next.
    var nextDeadline: MonotonicTime { scan == nil && waiting == nil ? .distantFuture : nextSlice }

    /// Queues a change from version `base` to `version`. If `base` is 0, `added` replaces all filters. Any other `base`
    /// must equal the last version that was received, or the change is ignored.
    ///
    /// - Parameter applied: the version that is in effect.
    mutating func append(
        base: UInt64, version: UInt64, added: [TopicFilter], removed: [TopicFilter], applied: UInt64
    ) {
        let latest: UInt64 = waiting?.version ?? scan?.change.version ?? applied
        guard base == 0 || base == latest else { return }
        if base == 0 { waiting = nil }
        var change = waiting ?? Change(base: base, version: version)
        waiting = nil  // Avoids a copy of the sets.
        change.version = version
        for filter in removed where change.added.remove(filter) == nil { change.removed.insert(filter) }
        change.added.formUnion(added)
        waiting = change
    }

    /// Continues the scan. If it ends, applies its change to `interest`.
    ///
    /// - Returns: the topics that this node now starts to forward; nil if no change was applied.
    mutating func advance(
        _ interest: inout PeerInterest, topics: PublishedTopics, settings: ReplicationSettings, at now: MonotonicTime
    ) -> [TopicName]? {
        if scan == nil, let change = waiting {
            waiting = nil
            scan = Scan(change, to: &interest)
        }
        guard var current = scan else { return nil }
        scan = nil  // Avoids a copy of the found topics.
        if now >= nextSlice {
            allowance = settings.interestScanTopics
            nextSlice = now + settings.interestScanInterval
        }
        while let filters = current.filters, let topic = topics.next(after: current.position) {
            guard allowance > 0 else {
                scan = current
                return nil
            }
            allowance -= 1
            current.position = topic.number
            // Leave out the topics that the peer already subscribes to. Their messages may still be on their way, and a
            // high watermark would make the peer think that these messages are missing.
            if filters.hasMatch(for: topic.name), !interest.wants(topic.name) { current.found.append(topic.name) }
        }
        let change = current.change
        interest.apply(
            base: change.base, version: change.version, added: Array(change.added), removed: Array(change.removed))
        return current.found
    }
}
