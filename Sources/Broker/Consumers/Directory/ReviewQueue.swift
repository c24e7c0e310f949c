import Model

/// The consumers that the directory must check, because they may need to be cleaned up. A failed node can leave many
/// consumers behind, so the checks are spread over several iterations of the event loop.
package struct ReviewQueue {
    private static let reviewsPerTurn = 128
    private static let pause: Duration = .milliseconds(5)
    /// Limits how fast the consumers of a failed node are cleaned up. If at least this many ``ConsumerClaim``s are
    /// running, the next cleanup is postponed by 1 s.
    private static let claimLimit = 4_096
    /// The delay between two attempts to end a group stops growing at this value.
    private static let backoffLimit: Duration = .seconds(60)

    private var due = ArrivalList<ConsumerKey>()
    /// The consumers from ``appendAll(_:_:)`` that have not been moved to `due` yet.
    private var remaining: [ConsumerKey] = []
    /// The consumers of the next pass, which starts when `remaining` is empty.
    private var nextPass: [ConsumerKey] = []
    private var later = DeadlineQueue<ConsumerKey>()
    /// The latest delay of each group whose cleanup has failed since the group last changed.
    private var backoffs: [ConsumerKey: Duration] = [:]
    private var wakeAt = MonotonicTime.distantFuture
    private var takeoversAt = MonotonicTime.zero

    package init() {}

    package mutating func append(_ key: ConsumerKey, _ turn: inout Turn) {
        later.cancel(key)
        backoffs[key] = nil
        due.append(key)
        wakeSoon(&turn)
    }

    /// Queues all stored consumers, of which there can be hundreds of thousands. Each later call of ``removeDue(_:)``
    /// appends a few of them.
    ///
    /// A pass that has begun finishes first. If it started again, a peer that keeps restarting could keep the last
    /// consumers from ever being reviewed.
    package mutating func appendAll(_ keys: [ConsumerKey], _ turn: inout Turn) {
        nextPass = keys
        if !keys.isEmpty { wakeSoon(&turn) }
    }

    mutating func wakeSoon(_ turn: inout Turn) { wake(at: turn.now.monotonic + Self.pause, &turn) }

    package mutating func schedule(_ key: ConsumerKey, after delay: Duration, _ turn: inout Turn) {
        later.schedule(key, at: turn.now.monotonic + delay)
        wake(at: later.next, &turn)
    }

    /// Schedules another review. The delay doubles with each call, until ``append(_:_:)`` reports a change.
    mutating func backOff(_ key: ConsumerKey, from firstDelay: Duration, _ turn: inout Turn) {
        var delay: Duration = firstDelay
        if let previous = backoffs[key] { delay = min(previous * 2, Self.backoffLimit) }
        backoffs[key] = delay
        schedule(key, after: delay, &turn)
    }

    /// Forgets the delays of all groups.
    mutating func resetBackoffs() { backoffs = [:] }

    /// Removes and returns the consumers to review now.
    package mutating func removeDue(_ turn: inout Turn) -> [ConsumerKey] {
        for key in later.removeDue(at: turn.now.monotonic) { due.append(key) }
        if remaining.isEmpty { remaining = exchange(&nextPass, with: []) }
        for _ in 0..<min(remaining.count, Self.reviewsPerTurn) { append(remaining.removeLast(), &turn) }
        if remaining.isEmpty { remaining = exchange(&nextPass, with: []) }  // Also releases the memory.
        let keys = Array(due.prefix(Self.reviewsPerTurn))
        for key in keys { due.remove(key) }
        wakeAt = .distantFuture
        wake(at: due.isEmpty && remaining.isEmpty ? later.next : turn.now.monotonic + Self.pause, &turn)
        return keys
    }

    /// Postpones the cleanup of consumers whose node has stopped. This gives the cluster time to agree on which nodes
    /// are alive.
    mutating func postponeTakeovers(until time: MonotonicTime) { takeoversAt = max(takeoversAt, time) }

    /// Whether this node may now start a claim to clean up a consumer. If it is too early, this method arranges for the
    /// consumer to be checked again later.
    ///
    /// - Parameter isTakeover: whether the consumer was left behind when a node stopped or restarted.
    mutating func allowsClaim(of key: ConsumerKey, isTakeover: Bool, runningClaims: Int, _ turn: inout Turn) -> Bool {
        let wait: Duration = isTakeover ? takeoversAt - turn.now.monotonic : .zero
        let delay: Duration = runningClaims < Self.claimLimit ? wait : .seconds(1)
        if delay > .zero { schedule(key, after: delay, &turn) }
        return delay <= .zero
    }

    private mutating func wake(at time: MonotonicTime, _ turn: inout Turn) {
        guard time < wakeAt else { return }
        wakeAt = time
        turn.schedule(.directory(.reviews), at: time)
    }
}
