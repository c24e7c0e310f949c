import Model

/// The changes to a peer's subscription filters that this node has received but not applied yet.
///
/// When the peer subscribes to a topic, this node must send the topic's latest offset to the peer. If the filter has a
/// wildcard, this node must scan all memory topics to find those that match. The scan runs in small steps, so that it
/// does not block other work. Changes that arrive meanwhile are merged, and wait for the next scan.
///
/// A change takes effect only after the scan. To the peer, this wait looks like an ordinary network delay.
package struct InterestUpdates {
    private var scan: Scan?
    /// All filter changes that arrived since the last scan started, merged into one change. If the peer adds a filter
    /// and then removes it, the two changes cancel out and use no memory.
    private var waiting: Change?
    /// How many more topics the scan may check before it must pause for other work.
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
        /// The filters that the change adds. The scan compares each topic with them. Nil if none of them has a
        /// wildcard, because the topics are then known without a scan.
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

    package init() {}

    /// When ``advance(_:topics:settings:at:)`` must be called next.
    package var nextDeadline: MonotonicTime { scan == nil && waiting == nil ? .distantFuture : nextSlice }

    /// Queues a change that takes the peer's subscription filters from version `base` to `version`.
    ///
    /// If `base` is 0, `added` replaces all filters. Otherwise the change is ignored unless `base` is the latest
    /// version received.
    ///
    /// - Parameter applied: the version that is currently in effect.
    package mutating func append(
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

    /// Runs the next step of the search for topics that match the peer's new filters. After the last step, this method
    /// updates `interest` with the changed filters.
    ///
    /// - Returns: the topics that this node now starts to forward; nil if no change was applied.
    package mutating func advance(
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
            // The peer will be told the latest offset of each topic in `found`. Leave out topics that the peer already
            // subscribes to. Messages of those topics may still be on their way. If the offset arrived first, the peer
            // would think that the messages were lost.
            if filters.hasMatch(for: topic.name), !interest.wants(topic.name) { current.found.append(topic.name) }
        }
        let change = current.change
        interest.apply(
            base: change.base, version: change.version, added: Array(change.added), removed: Array(change.removed))
        return current.found
    }
}
