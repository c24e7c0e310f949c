import Model

/// The messages that have used up their attempts and are not yet written to a dead-letter topic. All queue groups of an
/// event loop share this queue.
///
/// If the node refuses to store a group's dead letter, the group is *stalled*: it keeps its dead letters, and tries to
/// store one at intervals. If too many pile up, it stops dispatching messages.
package struct DeadLetterQueue {
    /// A message, and the group that has stopped retrying it.
    package typealias Letter = (key: GroupKey, work: GroupDispatcher.Work)

    private let limit: Int
    private let retryDelay: Duration
    private var queued: [Letter] = []
    private var stalled: Set<GroupKey> = []
    /// The stalled groups that must not try to write a dead letter before `retryAt`.
    private var waiting: Set<GroupKey> = []
    /// When the stalled groups try again.
    package private(set) var retryAt = MonotonicTime.distantFuture

    package init(settings: ShardSettings.GroupSettings) {
        limit = settings.waiting
        retryDelay = settings.retryDelay
    }

    package var isEmpty: Bool { queued.isEmpty }

    /// Whether all groups must stop dispatching. A full queue still accepts the messages that are already in flight.
    package var isFull: Bool { queued.count >= limit }

    /// Returns the queued letters of one group.
    package func letters(of key: GroupKey) -> [GroupDispatcher.Work] { queued.filter { $0.key == key }.map(\.work) }

    /// Adds a letter to the end of the queue.
    package mutating func append(_ work: GroupDispatcher.Work, of key: GroupKey) { queued.append((key, work)) }

    /// Removes and returns all letters, oldest first.
    package mutating func drain() -> [Letter] {
        defer { queued = [] }
        return queued
    }

    /// Returns how many dead letters a group may add now; nil if it must wait.
    package func allowance(of key: GroupKey) -> Int? {
        guard !waiting.contains(key), !isFull else { return nil }
        // A stalled group tries only one letter, so that it does not fill the queue that all groups share.
        return stalled.contains(key) ? 1 : Int.max
    }

    // MARK: Stalled groups

    /// Stalls a group. It tries again after the retry delay at the latest.
    package mutating func stall(_ key: GroupKey, at now: MonotonicTime) {
        stalled.insert(key)
        waiting.insert(key)
        retryAt = min(retryAt, now + retryDelay)
    }

    /// Ends a group's stall. Returns false if the group was not stalled.
    @discardableResult
    package mutating func endStall(of key: GroupKey) -> Bool {
        waiting.remove(key)
        return stalled.remove(key) != nil
    }

    /// Whether a dead letter of this group was refused so recently that no other should be tried yet.
    func isWaitingToRetry(_ key: GroupKey) -> Bool { waiting.contains(key) }

    /// Returns whether a group may dispatch messages. A stalled group may not if it has too many unwritten letters. Its
    /// stall ends when no letters are left.
    ///
    /// - Parameter exhaustedCount: how many letters the group keeps outside this queue.
    package mutating func admitDispatch(of key: GroupKey, exhaustedCount: Int) -> Bool {
        guard stalled.contains(key) else { return true }
        let unwritten = exhaustedCount + queued.count { $0.key == key }
        guard unwritten < limit else { return false }
        // The refused messages may be gone by now, for example because they have expired.
        if unwritten == 0 { endStall(of: key) }
        return true
    }

    /// Returns the groups that should try again now. They stay stalled, and are returned again after the retry delay.
    package mutating func beginRetries(at now: MonotonicTime) -> Set<GroupKey> {
        guard retryAt <= now else { return [] }
        waiting = []
        retryAt = stalled.isEmpty ? .distantFuture : now + retryDelay
        return stalled
    }
}
