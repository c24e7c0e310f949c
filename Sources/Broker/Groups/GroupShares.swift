import Model

/// Decides which partitions this node dispatches to queue groups.
///
/// Each node writes to its own partitions and dispatches their messages. When a node stops, its partitions are
/// *orphaned*: nobody dispatches them. They stay orphaned if the node restarts, because it then uses new partitions.
/// For groups with acknowledgements, one live node takes over each orphaned partition.
///
/// Each node uses its own list of live nodes to work out the successor, so the nodes agree only if their lists match. A
/// takeover therefore waits until the list has been stable for ``ShardSettings/GroupSettings/takeoverDelay``, but no
/// longer than ``ShardSettings/GroupSettings/takeoverTimeout``.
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
    /// The peers that have come online since partitions were last assigned.
    ///
    /// This node skips the messages of a live peer, because the peer dispatches them itself. If the peer stops and this
    /// node takes over its partitions, this node must go back and read the skipped messages.
    private var returned: Set<Origin> = []
    /// When ``reassign(at:)`` must be called.
    package private(set) var dueAt = MonotonicTime.distantFuture
    /// The hard deadline for the next assignment of partitions to nodes. Whenever a node starts or stops, the
    /// assignment is postponed, but never beyond this time.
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
        // Each node dispatches the partitions that it writes. If a partition's writer is no longer alive, check whether
        // the partition was assigned to this node.
        partition.origin == own || !living.contains(partition.origin) && included(partition, of: key)
    }

    /// Whether the latest assignment of partitions to nodes gave this partition to this node.
    package func included(_ partition: Partition, of key: GroupKey) -> Bool {
        let origin = partition.origin
        if origin == own { return true }
        guard key.acknowledges, let assignedAmong, !assignedAmong.contains(origin) else { return false }
        let weight = key.weight(of: own.node, for: origin)
        return assignedAmong.allSatisfy { peer in
            (weight, own.node) > (key.weight(of: peer.node, for: origin), peer.node)
        }
    }

    /// Whether a node has turned out to be alive, although the last assignment of partitions treated it as dead.
    package func hasReturned(_ run: Origin) -> Bool { returned.contains(run) }

    /// Whether a node is alive, or disappeared so recently that its partitions have not been reassigned yet.
    package func hasSeenLately(_ run: Origin) -> Bool { living.contains(run) || wentAt[run] != nil }

    /// Records which peers are alive, and schedules a reassignment of the partitions.
    ///
    /// - Parameters:
    ///   - runs: the peers that are alive now.
    ///   - ignoringIfUnchanged: pass true to skip the reassignment if the same peers were alive before.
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

    /// Recomputes which partitions this node dispatches to queue groups.
    ///
    /// - Returns: the nodes that have come back: the previous assignment treated them as dead, but they have since been
    ///   seen alive. The set can be empty. The result is nil if nothing changed.
    package mutating func reassign(at now: MonotonicTime) -> Set<Origin>? {
        dueAt = .distantFuture
        let before = assignedAmong
        assignedAmong = living.union(recentlyDeparted(at: now))
        defer { returned = [] }
        return before != assignedAmong || !returned.isEmpty ? returned : nil
    }

    /// Returns the nodes that disappeared less than `delay` ago. These nodes keep their partitions for now. Also
    /// schedules a reassignment for the moment when the first of them has been gone for `delay`.
    private mutating func recentlyDeparted(at now: MonotonicTime) -> [Origin] {
        wentAt = wentAt.filter { $0.value + delay > now }
        if let first = wentAt.values.min() {
            dueAt = first + delay
            limit = dueAt
        }
        return Array(wentAt.keys)
    }
}
