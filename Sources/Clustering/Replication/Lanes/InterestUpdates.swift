import Model

/// The changes to a peer's subscription filters that this node has received but not applied yet.
///
/// When the peer adds a filter, this node must tell the peer the latest offset of each matching memory topic. If the
/// filter has a wildcard, this node scans the memory topics that could match: those under `a/b` for `a/b/+`, and all of
/// them for `+/b`. The scan runs in small steps, so that it does not block other work. Changes that arrive during a
/// scan are merged, and wait for the next scan. A merged change can hold all of the peer's filters, so a large one is
/// also applied in small steps.
///
/// A change takes effect only when its scan is complete. To the peer, the wait looks like an ordinary network delay.
package struct InterestUpdates {
    private var scan: Scan?
    /// All filter changes that arrived since the last scan started, merged into one change. If the peer adds a filter
    /// and then removes it, the two changes cancel out and use no memory.
    private var waiting: Change?
    /// Whether the filters that the last change removed are still being deleted.
    private var isPurging = false
    /// How many more topics or filters may be handled before this work must pause.
    private var allowance = 0
    private var nextSlice = MonotonicTime.zero
    private var garbage: [Garbage] = []

    private struct Change {
        /// The version that the change applies to; 0 if the change replaces all filters.
        let base: UInt64
        var version: UInt64
        var added: Set<TopicFilter> = []
        var removed: Set<TopicFilter> = []
        /// Whether the change consists of several messages. If not, the size of a message limits its size.
        var isMerged = false
    }

    /// The work on one change: first stage its new filters, then find their topics, and then commit.
    private struct Scan {
        private(set) var change: Change
        /// Whether the change has too many filters for one step.
        let isLarge: Bool
        /// Whether a staged filter relies on ``PublishedTopics``. If so, the scan waits until that list is complete.
        private var needsAllTopics = false
        private var nextFilter: Set<TopicFilter>.Index
        /// The added filters that are staged so far.
        private var filters = FilterTree<Void>()
        /// The topics up to this number are compared with the filters only if they lie in one of the `ranges`. All
        /// later ones are compared. A filter that starts with a wildcard resets the number to 0.
        private var position: UInt64
        /// The ranges of names that remain to be searched for the added wildcards, sorted by their start.
        private var ranges = SortedList<(start: TopicName.Position, end: TopicName.Position)>()
        private var rangeCount = 0
        /// The last name that was found in a range. Ranges can overlap, so each one continues after this name.
        private var lastInRange: TopicName?
        /// The topics that were found by their exact names, and not by the search. The values are the topics' numbers,
        /// which are much faster to sort than long names; 0 if the topic was not looked up.
        private var named: [TopicName: UInt64] = [:]
        /// The topics that the search has found.
        private var searched: [TopicName] = []

        init(_ change: Change, topics: PublishedTopics, stepSize: Int) {
            self.change = change
            isLarge = change.isMerged && change.added.count + change.removed.count > stepSize
            nextFilter = change.added.startIndex
            position = topics.lastNumber
        }

        /// The topics that this node will start to forward, and that were found since the last ``drainFound()``.
        ///
        /// Topics that the peer already subscribes to are left out, because their messages may still be in transit. If
        /// an offset overtook those messages, the peer would think that they were lost.
        var found: [TopicName] { searched + named.sorted { ($0.value, $0.key) < ($1.value, $1.key) }.map(\.key) }

        /// Returns ``found`` and empties it. A large change is staged in hash order, so the step in which a topic is
        /// found by its name differs from run to run.
        mutating func drainFound() -> [TopicName] {
            defer { (searched, named) = ([], [:]) }
            return found
        }

        /// Stages the added filters. Returns false if the allowance ran out first.
        mutating func stage(in interest: inout PeerInterest, topics: PublishedTopics, allowance: inout Int) -> Bool {
            while nextFilter != change.added.endIndex {
                if isLarge {
                    guard allowance > 0 else { return false }
                    allowance -= 1
                }
                let filter = change.added[nextFilter]
                nextFilter = change.added.index(after: nextFilter)
                // If both sets have the filter, the peer removed it and then added it again.
                change.removed.remove(filter)
                filters[filter] = ()
                if interest.contains(filter) { continue }
                if change.base != 0 { interest.stage(filter) }
                let needsList = isLarge || filter.exact?.isComposed != true
                if needsList { needsAllTopics = true }
                if let name = filter.exact {
                    // Looking up the topic drops the names that have no offset to report, and yields a spelling that
                    // is cheap to compare.
                    let topic = needsList ? topics.entry(of: name) : (number: 0, name: name)
                    if let topic, !interest.wants(topic.name) { named[topic.name] = topic.number }
                } else if let parent = filter.literalParent, rangeCount < topics.count {
                    // The filter "a/#" also matches "a", which is not in its range.
                    if let topic = topics.entry(of: parent), filter.matches(topic.name), !interest.wants(topic.name) {
                        named[topic.name] = topic.number
                    }
                    addRange(below: parent)
                    position = min(position, topics.sortedThrough)
                } else {
                    // The filter has no range, or there are so many ranges that checking all topics is faster.
                    position = 0
                }
            }
            return true
        }

        private mutating func addRange(below parent: TopicName) {
            let range = TopicName.Position(parent).descendants
            let place = ranges.position { $0.start.precedes(range.start) }
            ranges.insert(range, at: place)
            rangeCount += 1
        }

        /// Compares the remaining topics with the added filters. Returns false if the allowance ran out first, or if
        /// more topics must be listed.
        mutating func search(_ topics: PublishedTopics, for interest: inout PeerInterest, allowance: inout Int) -> Bool
        {
            if position == 0 { ranges = SortedList() }
            while let range = ranges[ranges.start] {
                guard allowance > 0 else { return false }
                allowance -= 1
                guard let topic = topics.first(from: range.start, after: lastInRange), topic.name.precedes(range.end)
                else {
                    let first = ranges.start
                    ranges.remove(at: first)
                    continue
                }
                lastInRange = topic.name
                if topic.number <= position { compare(topic.name, for: &interest) }
            }
            while let topic = topics.next(after: position) {
                guard allowance > 0 else { return false }
                allowance -= 1
                position = topic.number
                compare(topic.name, for: &interest)
            }
            return topics.isComplete || !needsAllTopics
        }

        private mutating func compare(_ name: TopicName, for interest: inout PeerInterest) {
            guard filters.hasMatch(for: name), !interest.wants(name) else { return }
            named[name] = nil
            searched.append(name)
        }

        func commit(to interest: inout PeerInterest) {
            if change.base == 0 {
                interest = PeerInterest(filters, version: change.version)
            } else {
                interest.commit(version: change.version, removing: change.removed)
                while !isLarge, interest.needsPurge { interest.purgeNext() }
            }
        }
    }

    package init() {}

    /// When ``advance(_:topics:settings:at:)`` must be called next.
    package var nextDeadline: MonotonicTime { scan == nil && waiting == nil && !isPurging ? .distantFuture : nextSlice }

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
        if base == 0, let replaced = waiting.take() { garbage.append(Garbage(replaced)) }
        var change = waiting ?? Change(base: base, version: version)
        change.isMerged = waiting != nil
        waiting = nil  // Avoids a copy of the sets.
        change.version = version
        for filter in removed where change.added.remove(filter) == nil { change.removed.insert(filter) }
        change.added.formUnion(added)
        waiting = change
    }

    /// Does one step of the work for a queued change to the peer's filters. Each step handles some filters or topics.
    /// When all are done, the change takes effect in `interest`.
    ///
    /// - Returns: the topics that this node now starts to forward and that were found since the last call of
    ///   ``drainFound()``; nil if no change was applied.
    package mutating func advance(
        _ interest: inout PeerInterest, topics: PublishedTopics, settings: ReplicationSettings, at now: MonotonicTime
    ) -> [TopicName]? {
        guard nextDeadline != .distantFuture else { return nil }
        if now >= nextSlice {
            allowance = settings.interestScanTopics
            nextSlice = now + settings.interestScanInterval
        }
        defer { isPurging = interest.needsPurge }
        while interest.needsPurge {
            guard allowance > 0 else { return nil }
            allowance -= 1
            interest.purgeNext()
        }
        if scan == nil, let change = waiting {
            waiting = nil
            scan = Scan(change, topics: topics, stepSize: settings.interestScanTopics)
        }
        guard var current = scan else { return nil }
        scan = nil  // Avoids a copy of the filters and the found topics.
        guard current.stage(in: &interest, topics: topics, allowance: &allowance),
            current.search(topics, for: &interest, allowance: &allowance)
        else {
            scan = current
            return nil
        }
        if current.change.base == 0, interest.version != 0 { garbage.append(Garbage(interest)) }
        current.commit(to: &interest)
        // A change that replaces all filters shares its tree with `interest`, which must not have to copy it later.
        if current.isLarge { garbage.append(current.change.base == 0 ? Garbage(current.change) : Garbage(current)) }
        return current.found
    }

    /// Removes and returns the large lists of filters that are no longer needed.
    mutating func drainGarbage() -> [Garbage] { exchange(&garbage, with: []) }

    /// Removes and returns the topics that the running scan has found so far. This node starts to forward them when the
    /// scan is complete. If several filters match a topic, the scan can find it again later.
    mutating func drainFound() -> [TopicName] { scan?.drainFound() ?? [] }
}
