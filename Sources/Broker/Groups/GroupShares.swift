import Model

/// Decides which partitions of groups with acknowledgements this node dispatches: its own, and some of those that ended
/// origins have left.
///
/// Each partition of an ended origin is dispatched by one living node. All nodes calculate the same result, if they
/// know the same living nodes. So they decide only when nothing has changed for ``ShardSettings/takeoverDelay``. If
/// nodes come and go all the time, they decide after ``ShardSettings/takeoverTimeout`` anyway.
package struct GroupShares {
    private let own: Origin
    private let delay: Duration
    private let timeout: Duration
    private let firstDelay: Duration
    /// The runs of other nodes that are alive.
    private var living: Set<Origin> = []
    /// The runs that counted as alive at the last decision; nil before the first decision.
    package private(set) var settled: Set<Origin>?
    /// When runs in `settled` disappeared that are no longer alive.
    private var wentAt: [Origin: MonotonicTime] = [:]
    /// Runs that did not count as alive at the last decision, but were alive since then. This node skipped their
    /// messages in that time.
    private var returned: Set<Origin> = []
    /// When ``settle(at:)`` must be called.
    package private(set) var dueAt = MonotonicTime.distantFuture
    /// The latest time to which new changes can postpone the decision.
    private var limit = MonotonicTime.distantFuture

    package init(own: Origin, settings: ShardSettings) {
        self.own = own
        (delay, timeout, firstDelay) = (settings.takeoverDelay, settings.takeoverTimeout, settings.firstTakeover)
    }

    /// Starts to wait for other nodes at startup.
    ///
    /// - Returns: when the wait ends.
    package mutating func scheduleFirstAssignment(at now: MonotonicTime) -> MonotonicTime {
        dueAt = now + firstDelay
        limit = dueAt + timeout
        return dueAt
    }

    /// Whether this node dispatches a partition's messages.
    package func includes(_ partition: Partition, of key: GroupKey) -> Bool {
        // A run that was just discovered dispatches its own messages from the first one on.
        partition.origin == own || !living.contains(partition.origin) && included(partition, of: key)
    }

    /// Whether this node dispatches a partition's messages according to the last decision.
    package func included(_ partition: Partition, of key: GroupKey) -> Bool {
        let origin = partition.origin
        if origin == own { return true }
        guard key.acknowledges, let settled, !settled.contains(origin) else { return false }
        let weight = key.weight(of: own.node, for: origin)
        return settled.allSatisfy { peer in
            (weight, own.node) > (key.weight(of: peer.node, for: origin), peer.node)
        }
    }

    /// Whether a run was alive since the last decision, but did not count as alive then.
    package func hasReturned(_ run: Origin) -> Bool { returned.contains(run) }

    /// Whether a run is alive or has just disappeared. No other node has taken over its partitions yet.
    package func hasSeenLately(_ run: Origin) -> Bool { living.contains(run) || wentAt[run] != nil }

    /// Updates which runs are alive.
    ///
    /// - Parameter hasOtherNews: whether the caller also reports another change, so that the runs can be the same as
    ///   before.
    /// - Returns: when ``settle(at:)`` is due; nil if nothing changed.
    package mutating func update(_ runs: Set<Origin>, hasOtherNews: Bool, at now: MonotonicTime) -> MonotonicTime? {
        let before = living
        living = runs
        if hasOtherNews, before == living { return nil }
        for run in living { wentAt[run] = nil }
        let settled = settled ?? []
        for run in before.subtracting(living) where settled.contains(run) { wentAt[run] = now }
        returned.formUnion(living.subtracting(settled))
        if dueAt == .distantFuture { limit = now + timeout }
        let due = min(now + delay, limit)
        dueAt = dueAt == .distantFuture ? due : max(dueAt, due)
        return dueAt
    }

    /// Decides again which partitions this node dispatches.
    ///
    /// - Returns: the runs that were back since the last decision; nil if nothing changed.
    package mutating func reassign(at now: MonotonicTime) -> Set<Origin>? {
        dueAt = .distantFuture
        let before = settled
        settled = living.union(justGone(at: now))
        defer { returned = [] }
        return before != settled || !returned.isEmpty ? returned : nil
    }

    /// The runs that disappeared less than `delay` ago. Another change caused this decision, so they still count as
    /// alive until their own delay is over.
    private mutating func justGone(at now: MonotonicTime) -> [Origin] {
        wentAt = wentAt.filter { $0.value + delay > now }
        if let first = wentAt.values.min() {
            dueAt = first + delay
            limit = dueAt
        }
        return Array(wentAt.keys)
    }
}
