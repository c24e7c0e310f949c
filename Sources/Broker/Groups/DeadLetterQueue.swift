import DequeModule
import Model

/// The messages that have used up their attempts and are not yet written to a dead-letter topic. All queue groups of an
/// event loop share this queue.
///
/// If the node refuses to store a group's dead letter, the group is *stalled*: it keeps its dead letters, and tries to
/// store one at intervals. If too many pile up, it stops dispatching messages.
package struct DeadLetterQueue {
    /// A dead letter: `work` is the message, and `key` is the queue group that gave up on delivering it.
    package typealias Letter = (key: GroupKey, work: GroupDispatcher.Work)

    /// How much one round writes: 512 KiB, and at least one letter. Encoding takes up to about 25 ms for each MiB.
    private static let bytesPerRound = 512 << 10
    /// The queue ``isFull`` at 16 MiB. Its messages no longer count towards the memory of their groups.
    private static let byteLimit = 16 << 20

    private let limit: Int
    private let retryDelay: Duration
    /// The group of each queued letter, oldest first.
    private var queued = Deque<GroupKey>()
    private var lettersOfGroups: [GroupKey: Deque<GroupDispatcher.Work>] = [:]
    private var queuedBytes = 0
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

    /// Whether the queue has reached its limit. If so, all groups must stop handing out messages. Messages that are
    /// already in flight can still become dead letters, and the queue accepts them even when it is full.
    package var isFull: Bool { queued.count >= limit || queuedBytes >= Self.byteLimit }

    /// Returns the queued letters of one group.
    package func letters(of key: GroupKey) -> [GroupDispatcher.Work] { Array(lettersOfGroups[key] ?? []) }

    /// Adds a letter to the end of the queue.
    package mutating func append(_ work: GroupDispatcher.Work, of key: GroupKey) {
        queued.append(key)
        lettersOfGroups[key, default: []].append(work)
        queuedBytes += work.loadedBytes
    }

    /// Removes and returns the letters for one round, oldest first.
    package mutating func drain() -> [Letter] {
        var (letters, bytes): ([Letter], Int) = ([], 0)
        while bytes < Self.bytesPerRound, let key = queued.popFirst() {
            let work: GroupDispatcher.Work = lettersOfGroups[existing: key].removeFirst()
            if lettersOfGroups[existing: key].isEmpty { lettersOfGroups[key] = nil }
            bytes += work.loadedBytes
            letters.append((key, work))
        }
        queuedBytes -= bytes
        if queued.isEmpty { (queued, lettersOfGroups) = ([], [:]) }  // frees their capacity
        return letters
    }

    /// Returns how many dead letters a group may add now; nil if it must wait.
    package func allowance(of key: GroupKey) -> Int? {
        guard !waiting.contains(key), !isFull else { return nil }
        // A group is stalled if the node has refused to store one of its dead letters. A stalled group may add only one
        // dead letter per retry. Otherwise it could fill this queue, which all groups share.
        return stalled.contains(key) ? 1 : Int.max
    }

    // MARK: Stalled groups

    /// Marks a group as stalled, and schedules a retry within `retryDelay`.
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

    /// Whether the group must wait before it tries to store a dead letter, because a recent attempt was refused.
    func isWaitingToRetry(_ key: GroupKey) -> Bool { waiting.contains(key) }

    /// Returns whether a group may dispatch messages. A group is *stalled* if the node has refused to store one of its
    /// dead letters. Such a group must stop dispatching while it has too many unwritten dead letters. If it has none
    /// left, this method ends the stall.
    ///
    /// - Parameter exhaustedCount: how many unwritten dead letters the group keeps outside this queue.
    package mutating func admitDispatch(of key: GroupKey, exhaustedCount: Int) -> Bool {
        guard stalled.contains(key) else { return true }
        let unwritten = exhaustedCount + (lettersOfGroups[key]?.count ?? 0)
        guard unwritten < limit else { return false }
        // End the stall if no dead letters are left to write. The messages that caused the stall may be gone by now,
        // for example because they have expired.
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
