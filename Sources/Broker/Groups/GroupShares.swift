import Model

/// Decides which partitions this node is responsible for when it dispatches messages to queue groups.
///
/// Each node writes to partitions of its own, and always dispatches their messages. When a node stops, its partitions
/// have no dispatcher. A restart also leaves the old partitions without a dispatcher, because the restarted node writes
/// to new ones. For groups with acknowledgements, one live node takes over each partition that was left behind.
///
/// The nodes agree on who takes over only if they agree on which nodes are alive. So they wait until no node has
/// started or stopped for ``ShardSettings/takeoverDelay``. If nodes keep starting and stopping, the wait ends after
/// ``ShardSettings/takeoverTimeout``.
package struct GroupShares {
    private let own: Origin
    private let delay: Duration
    private let timeout: Duration
    private let firstDelay: Duration
    /// The id and current epoch of each live peer.
    private var living: Set<Origin> = []
    /// The nodes (as id and epoch) that counted as alive when partitions were last assigned; nil before the first
    /// assignment.
    package private(set) var assignedAmong: Set<Origin>?
    /// For each node in ``assignedAmong`` that is no longer alive, the time when it disappeared.
    private var wentAt: [Origin: MonotonicTime] = [:]
    /// The peers that have appeared or reappeared since partitions were last assigned. While such a peer is alive, it
    /// dispatches its own messages, so this node skips them. If the peer disappears again and this node takes over its
    /// partitions, this node must go back and read the skipped messages.
    private var returned: Set<Origin> = []
    /// When ``reassign(at:)`` must be called.
    package private(set) var dueAt = MonotonicTime.distantFuture
    /// The latest time for the next assignment. Changes in the cluster cannot postpone the assignment beyond this time.
    private var limit = MonotonicTime.distantFuture

    package init(own: Origin, settings: ShardSettings) {
        self.own = own
        (delay, timeout, firstDelay) = (settings.takeoverDelay, settings.takeoverTimeout, settings.firstTakeover)
    }

    /// Schedules the first assignment after startup. The delay gives this node time to discover its peers.
    ///
    /// - Returns: when the assignment is due.
    package mutating func scheduleFirstAssignment(at now: MonotonicTime) -> MonotonicTime {
        dueAt = now + firstDelay
        limit = dueAt + timeout
        return dueAt
    }

    /// Whether this node dispatches a partition's messages.
    package func includes(_ partition: Partition, of key: GroupKey) -> Bool {
        // The last assignment may be out of date. If the node that wrote the partition has come back since then (it is
        // in `living`), it dispatches its own messages.
        partition.origin == own || !living.contains(partition.origin) && included(partition, of: key)
    }

    /// Whether this node dispatches a partition's messages according to the last assignment.
    package func included(_ partition: Partition, of key: GroupKey) -> Bool {
        let origin = partition.origin
        if origin == own { return true }
        guard key.acknowledges, let assignedAmong, !assignedAmong.contains(origin) else { return false }
        let weight = key.weight(of: own.node, for: origin)
        return assignedAmong.allSatisfy { peer in
            (weight, own.node) > (key.weight(of: peer.node, for: origin), peer.node)
        }
    }

    /// Whether a node counted as dead when partitions were last assigned, but has been seen alive since.
    package func hasReturned(_ run: Origin) -> Bool { returned.contains(run) }

    /// Whether a node is alive, or disappeared so recently that its partitions have not been reassigned yet.
    package func hasSeenLately(_ run: Origin) -> Bool { living.contains(run) || wentAt[run] != nil }

    /// Updates the set of live peers. `runs` contains the id and current epoch of each.
    ///
    /// - Parameter ignoringIfUnchanged: if true, an assignment is scheduled only if the set has changed. Pass true if
    ///   it is possible that no node has started or stopped, for example after a change in reachability.
    /// - Returns: when ``reassign(at:)`` is due; nil if nothing changed.
    package mutating func update(_ runs: Set<Origin>, ignoringIfUnchanged: Bool, at now: MonotonicTime)
        -> MonotonicTime?
    {
        let before = living
        living = runs
        if ignoringIfUnchanged, before == living { return nil }
        for run in living { wentAt[run] = nil }
        let assignedAmong = assignedAmong ?? []
        for run in before.subtracting(living) where assignedAmong.contains(run) { wentAt[run] = now }
        returned.formUnion(living.subtracting(assignedAmong))
        if dueAt == .distantFuture { limit = now + timeout }
        let due = min(now + delay, limit)
        dueAt = dueAt == .distantFuture ? due : max(dueAt, due)
        return dueAt
    }

    /// Recomputes which partitions this node dispatches.
    ///
    /// - Returns: the nodes that have reappeared since the last assignment; nil if nothing changed.
    package mutating func reassign(at now: MonotonicTime) -> Set<Origin>? {
        dueAt = .distantFuture
        let before = assignedAmong
        assignedAmong = living.union(recentlyDeparted(at: now))
        defer { returned = [] }
        return before != assignedAmong || !returned.isEmpty ? returned : nil
    }

    /// Returns the nodes that disappeared less than `delay` ago. For now, they still count as alive and keep their
    /// partitions. Also schedules the next assignment for the moment when the first of them has been gone for `delay`.
    private mutating func recentlyDeparted(at now: MonotonicTime) -> [Origin] {
        wentAt = wentAt.filter { $0.value + delay > now }
        if let first = wentAt.values.min() {
            dueAt = first + delay
            limit = dueAt
        }
        return Array(wentAt.keys)
    }
}
