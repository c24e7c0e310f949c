import Model

/// The changes to a peer's subscription filters that this node has received but not applied yet.
///
/// When the peer adds a filter, this node must tell the peer the latest offset of each matching memory topic. If the
/// filter has a wildcard, this node finds the matching topics by scanning all memory topics. The scan runs in small
/// steps, so that it does not block other work. Changes that arrive during a scan are merged, and wait for the next
/// scan.
///
/// A change takes effect only when its scan is complete. To the peer, the wait looks like an ordinary network delay.
package struct InterestUpdates {
    private var scan: Scan?
    /// All filter changes that arrived since the last scan started, merged into one change. If the peer adds a filter
    /// and then removes it, the two changes cancel out and use no memory.
    private var waiting: Change?
    /// How many more topics may be compared with the peer's new filters before this work must pause.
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
        /// The filters that the peer is adding. The scan compares each topic with them. Nil if they are all exact topic
        /// names, because no scan is needed to find those topics.
        let filters: FilterTree<Void>?
        /// How far the scan has got: the number of the topic that it most recently compared with the filters.
        var position: UInt64 = 0
        /// The topics that this node will start to forward.
        var found: [TopicName] = []

        init(_ change: Change, to interest: inout PeerInterest, topics: PublishedTopics) {
            self.change = change
            let added = change.added.filter { !interest.contains($0) }
            let names: [TopicName] = added.compactMap(\.exact)
            if names.count == added.count {
                filters = nil
                // Replace another spelling with that of the topic, which is cheaper to compare. If there is none, this
                // node has not published to the topic, and has no offset to report.
                let composed: [TopicName] = names.compactMap { $0.isComposed ? $0 : topics.spelling(of: $0) }
                found = composed.sorted().filter { !interest.wants($0) }
            } else {
                filters = FilterTree<Void>(added)
            }
        }
    }

    package init() {}

    /// When ``advance(_:topics:settings:at:)`` must be called next.
    package var nextDeadline: MonotonicTime { scan == nil && waiting == nil ? .distantFuture : nextSlice }

    /// Queues a change to the peer's subscription filters. The filters have version `base` before the change, and
    /// `version` after it.
    ///
    /// If `base` is 0, `added` replaces all filters. Any other `base` must be the newest version that the peer has
    /// sent, or the change is ignored.
    ///
    /// - Parameter applied: the version in effect now, without the queued changes.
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

    /// Does one step of the work for a queued change to the peer's filters. Each step compares some topics with the new
    /// filters. When all topics are done, the change is applied to `interest`.
    ///
    /// - Returns: the topics that this node now starts to forward; nil if no change was applied.
    package mutating func advance(
        _ interest: inout PeerInterest, topics: PublishedTopics, settings: ReplicationSettings, at now: MonotonicTime
    ) -> [TopicName]? {
        if scan == nil, let change = waiting {
            waiting = nil
            scan = Scan(change, to: &interest, topics: topics)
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
            // `found` collects the topics whose latest offsets will be sent to the peer. Skip topics that the peer
            // already subscribes to, because their messages may still be in transit. If an offset overtook those
            // messages, the peer would think that they were lost.
            if filters.hasMatch(for: topic.name), !interest.wants(topic.name) { current.found.append(topic.name) }
        }
        let change = current.change
        interest.apply(
            base: change.base, version: change.version, added: Array(change.added), removed: Array(change.removed))
        return current.found
    }
}
