import Model

/// Decides which partitions this node dispatches to acknowledging groups: its own partitions, and a share of those left
/// by ended origins.
///
/// Each partition of an ended origin is dispatched by one living node. All nodes calculate the same result, if they
/// know the same living nodes. They therefore reassign partitions only after the cluster has been stable for
/// ``ShardSettings/takeoverDelay``. If nodes keep starting and stopping, reassignment happens after
/// ``ShardSettings/takeoverTimeout`` anyway.
package struct GroupShares {
    private let own: Origin
    private let delay: Duration
    private let timeout: Duration
    private let firstDelay: Duration
    /// The origins of the live peers.
    private var living: Set<Origin> = []
    /// The origins that counted as alive at the last assignment; nil before the first assignment.
    package private(set) var settled: Set<Origin>?
    /// For each origin in `settled` that is no longer alive, the time when it disappeared.
    private var wentAt: [Origin: MonotonicTime] = [:]
    /// Origins that counted as dead at the last assignment but have been seen alive since. This node skipped their
    /// messages while they were alive.
    private var returned: Set<Origin> = []
    /// When ``reassign(at:)`` must be called.
    package private(set) var dueAt = MonotonicTime.distantFuture
    /// The deadline for the next assignment, even if the cluster keeps changing.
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
        // A newly discovered origin dispatches all of its own messages.
        partition.origin == own || !living.contains(partition.origin) && included(partition, of: key)
    }

    /// Whether this node dispatches a partition's messages according to the last assignment.
    package func included(_ partition: Partition, of key: GroupKey) -> Bool {
        let origin = partition.origin
        if origin == own { return true }
        guard key.acknowledges, let settled, !settled.contains(origin) else { return false }
        let weight = key.weight(of: own.node, for: origin)
        return settled.allSatisfy { peer in
            (weight, own.node) > (key.weight(of: peer.node, for: origin), peer.node)
        }
    }

    /// Whether an origin counted as dead at the last assignment but has been seen alive since.
    package func hasReturned(_ run: Origin) -> Bool { returned.contains(run) }

    /// Whether an origin is alive or has just disappeared. No other node has taken over its partitions yet.
    package func hasSeenLately(_ run: Origin) -> Bool { living.contains(run) || wentAt[run] != nil }

    /// Updates the set of live origins.
    ///
    /// - Parameter hasOtherNews: whether something else has changed too, in which case `runs` may be unchanged.
    /// - Returns: when ``reassign(at:)`` is due; nil if nothing changed.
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

    /// Recomputes which partitions this node dispatches.
    ///
    /// - Returns: the origins that have reappeared since the last assignment; nil if nothing changed.
    package mutating func reassign(at now: MonotonicTime) -> Set<Origin>? {
        dueAt = .distantFuture
        let before = settled
        settled = living.union(justGone(at: now))
        defer { returned = [] }
        return before != settled || !returned.isEmpty ? returned : nil
    }

    /// The origins that disappeared less than `delay` ago. A different change triggered this assignment, so each of
    /// them counts as alive until its own delay has elapsed.
    private mutating func justGone(at now: MonotonicTime) -> [Origin] {
        wentAt = wentAt.filter { $0.value + delay > now }
        if let first = wentAt.values.min() {
            dueAt = first + delay
            limit = dueAt
        }
        return Array(wentAt.keys)
    }
}
