import Model

/// Decides which partitions this node dispatches to queue groups.
///
/// Each node writes to its own partitions and dispatches their messages. When the node stops, its partitions are
/// orphaned: nobody dispatches them. They stay orphaned after a restart, because the node then uses new partitions. For
/// groups with acknowledgements, one live node takes over each orphaned partition.
///
/// Each node uses its own list of live nodes to work out who takes over, so the lists must agree. The nodes therefore
/// wait until no node has started or stopped for ``ShardSettings/GroupSettings/takeoverDelay``. They wait at most
/// ``ShardSettings/GroupSettings/takeoverTimeout``.
package struct GroupShares {
    private let own: Origin
    private let delay: Duration
    private let timeout: Duration
    private let firstDelay: Duration
    /// The id and current epoch of each live peer.
    private var living: Set<Origin> = []
    /// The nodes (id and epoch) that were considered alive when partitions were last assigned. Nil until the first
    /// assignment.
    package private(set) var assignedAmong: Set<Origin>?
    /// For each node in ``assignedAmong`` that is no longer alive, the time when it disappeared.
    private var wentAt: [Origin: MonotonicTime] = [:]
    /// The peers that have come online since partitions were last assigned. While a peer is alive, it dispatches its
    /// own messages, and this node skips those messages. If this node later takes over from the peer, this node must go
    /// back and read them.
    private var returned: Set<Origin> = []
    /// When ``reassign(at:)`` must be called.
    package private(set) var dueAt = MonotonicTime.distantFuture
    /// The deadline for the next assignment of partitions. Whenever a node starts or stops, the assignment is
    /// postponed, but never beyond this time.
    private var limit = MonotonicTime.distantFuture

    package init(own: Origin, settings: ShardSettings) {
        self.own = own
        (delay, timeout, firstDelay) = (
            settings.groups.takeoverDelay, settings.groups.takeoverTimeout, settings.groups.firstTakeover
        )
    }

    /// Schedules the first assignment of partitions to nodes. The assignment comes a little after startup, so that this
    /// node has time to discover its peers.
    ///
    /// - Returns: when the assignment is due.
    package mutating func scheduleFirstAssignment(at now: MonotonicTime) -> MonotonicTime {
        dueAt = now + firstDelay
        limit = dueAt + timeout
        return dueAt
    }

    /// Whether this node dispatches a partition's messages.
    package func includes(_ partition: Partition, of key: GroupKey) -> Bool {
        // While the node that writes a partition is alive, it dispatches that partition itself. This is true even if
        // the last assignment chose another node.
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

    /// Replaces the set of live peers with `runs`, and schedules a reassignment of the partitions.
    ///
    /// - Parameter ignoringIfUnchanged: pass true to skip the reassignment when the set is the same as before.
    /// - Returns: when to call ``reassign(at:)``, or nil if the reassignment is skipped.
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

    /// Returns the nodes that disappeared less than `delay` ago. Such a node keeps its partitions until `delay` has
    /// passed. Also schedules the next reassignment, which is due `delay` after the earliest disappearance.
    private mutating func recentlyDeparted(at now: MonotonicTime) -> [Origin] {
        wentAt = wentAt.filter { $0.value + delay > now }
        if let first = wentAt.values.min() {
            dueAt = first + delay
            limit = dueAt
        }
        return Array(wentAt.keys)
    }
}
