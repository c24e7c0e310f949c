import Model

/// Decides when the queue groups of an event loop run their next round, and which groups take part.
///
/// A *round* does all scheduled work: it reassigns partitions, writes dead letters and progress records, and retries
/// what has failed.
package struct GroupRounds {
    private let retryDelay: Duration
    private let recordDelay: Duration
    /// When the next round is due.
    private var dueAt = MonotonicTime.distantFuture
    /// The groups that have messages to dispatch or a log read to retry. They are processed at `dueAt`.
    private var deferred: Set<GroupKey> = []
    /// The groups that wait for a throttled member. They take part in no round before their time.
    private var sleeping = DeadlineQueue<GroupKey>()
    /// The groups that are due to dispatch, in order. They may need more than one turn.
    private var due = ArrivalList<GroupKey>()
    /// The groups with progress that is not written to `$groups` yet.
    private var unsaved: Set<GroupKey> = []
    /// When the progress of the groups in `unsaved` is next written.
    private var saveAt = MonotonicTime.distantFuture

    package init(settings: ShardSettings.GroupSettings) {
        retryDelay = settings.retryDelay
        recordDelay = settings.recordDelay
    }

    /// Schedules a round, unless an earlier one is scheduled.
    package mutating func schedule(at time: MonotonicTime, _ turn: inout Turn) {
        guard time < dueAt else { return }
        dueAt = time
        turn.schedule(.groups, at: time)
    }

    /// Makes sure that a round runs after the retry delay at the latest.
    mutating func scheduleRetry(_ turn: inout Turn) { schedule(at: turn.now.monotonic + retryDelay, &turn) }

    /// Starts a round. Returns false if none is due.
    package mutating func beginRound(at now: MonotonicTime) -> Bool {
        guard dueAt <= now else { return false }
        dueAt = .distantFuture
        deferred.formUnion(sleeping.removeDue(at: now))
        return true
    }

    /// Schedules the next round, if any work remains.
    ///
    /// - Parameter time: when the caller has more work; the distant future if it has none.
    package mutating func endRound(nextWorkAt time: MonotonicTime, _ turn: inout Turn) {
        if !due.isEmpty { schedule(at: turn.now.monotonic + .milliseconds(1), &turn) }
        let next = min(time, saveAt, sleeping.next)
        if next < .distantFuture { schedule(at: max(next, turn.now.monotonic + .milliseconds(20)), &turn) }
    }

    /// Forgets all work of a group.
    package mutating func remove(_ key: GroupKey) {
        deferred.remove(key)
        sleeping.cancel(key)
        due.remove(key)
        unsaved.remove(key)
    }

    // MARK: Dispatching

    /// Lets a group dispatch in the next round. Does not schedule that round.
    package mutating func deferDispatch(of key: GroupKey) { deferred.insert(key) }

    /// Schedules a round in which a group dispatches. Does nothing if `time` is the distant future.
    mutating func wake(_ key: GroupKey, at time: MonotonicTime, _ turn: inout Turn) {
        guard time < .distantFuture else { return }
        sleeping.schedule(key, at: time)
        schedule(at: time, &turn)
    }

    /// Lets several groups dispatch in the next round. Does not schedule that round.
    package mutating func deferDispatch(of keys: some Sequence<GroupKey>) { deferred.formUnion(keys) }

    /// Moves the deferred groups to the end of the dispatch queue, behind any groups left over from earlier rounds.
    package mutating func queueDeferred() {
        for key in deferred.sorted() { due.append(key) }
        deferred = []
    }

    /// Removes and returns the next group that is due to dispatch.
    package mutating func nextDue() -> GroupKey? {
        guard let key = due.first else { return nil }
        due.remove(key)
        return key
    }

    // MARK: Saving progress

    /// Notes that a group has made progress, and schedules a round to save it.
    package mutating func markUnsaved(_ key: GroupKey, _ turn: inout Turn) {
        unsaved.insert(key)
        guard saveAt == .distantFuture else { return }
        saveAt = turn.now.monotonic + recordDelay
        schedule(at: saveAt, &turn)
    }

    /// If any group has unsaved progress, schedules a save to run immediately.
    package mutating func saveNow(_ turn: inout Turn) {
        guard !unsaved.isEmpty else { return }
        saveAt = turn.now.monotonic
        schedule(at: saveAt, &turn)
    }

    /// Whether it is time to write the unsaved progress.
    package func isSaveDue(at now: MonotonicTime) -> Bool { saveAt <= now }

    /// Removes and returns the groups with unsaved progress, sorted.
    package mutating func drainUnsaved() -> [GroupKey] {
        saveAt = .distantFuture
        defer { unsaved = [] }
        return unsaved.sorted()
    }
}
