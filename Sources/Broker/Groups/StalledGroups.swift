import Model

/// The queue groups whose dead letters the node has refused to store. Such a group is *stalled*: it keeps its
/// dead letters, and tries to store one at intervals. If too many pile up, it stops dispatching messages.
struct StalledGroups {
    private var stalled: Set<GroupKey> = []
    /// The stalled groups that must not try to write a dead letter before `retryAt`.
    private var waiting: Set<GroupKey> = []
    /// When the stalled groups try again.
    private(set) var retryAt = MonotonicTime.distantFuture

    func contains(_ key: GroupKey) -> Bool { stalled.contains(key) }

    func isWaiting(_ key: GroupKey) -> Bool { waiting.contains(key) }

    /// Stalls a group. It tries again at `time` at the latest.
    mutating func insert(_ key: GroupKey, retryingAt time: MonotonicTime) {
        stalled.insert(key)
        waiting.insert(key)
        retryAt = min(retryAt, time)
    }

    mutating func remove(_ key: GroupKey) {
        stalled.remove(key)
        waiting.remove(key)
    }

    /// Returns the groups that should try again now. They stay stalled, and are returned again after `delay`.
    mutating func beginRetries(at now: MonotonicTime, repeatingAfter delay: Duration) -> Set<GroupKey> {
        guard retryAt <= now else { return [] }
        waiting = []
        retryAt = stalled.isEmpty ? .distantFuture : now + delay
        return stalled
    }
}
