import Model

/// The kinds of work that a shard does at a limited rate. Each kind has its own ``PacedQueue``.
package enum PacedWork {
    /// Announcing the subscriber counts of all topics except system topics.
    case ordinaryCounts
    /// Announcing the subscriber counts of system topics. These announcements have their own queue, so that anonymous
    /// clients cannot delay them by subscribing to many ordinary topics.
    case systemCounts
    /// Announcing that topic members have left.
    case departures
    /// Announcing that this event loop no longer needs certain topics. The other nodes then stop forwarding those
    /// topics.
    case unusedInterests
    /// Telling clients that the subscriber count of a topic has changed.
    case countNotices

    /// The maximum number of announcements of one kind that a node sends per second. Too many announcements would delay
    /// replication, because one thread handles both and sends announcements first.
    private static let announcementsPerSecond = 20_000
    /// The maximum number of notices about subscriber counts that one event loop sends per second, to all its clients
    /// together.
    private static let noticesPerSecond = 20_000

    func perSecond(loops: Int) -> Int {
        self == .countNotices ? Self.noticesPerSecond : max(1, Self.announcementsPerSecond / loops)
    }
}

/// Limits the rate of one kind of work. Below the limit, each element is processed at once. Above it, elements wait in
/// a FIFO queue that ignores duplicates.
///
/// The queue has no size limit, so the caller must bound the number of distinct elements.
package struct PacedQueue<Element: Hashable> {
    /// The number of elements that can be processed without delay after a quiet period.
    private static var burst: Int { 2_000 }
    /// The time between two batches of waiting elements.
    private static var interval: Duration { .milliseconds(25) }

    private let work: PacedWork
    private var bucket: TokenBucket
    private var waiting = ArrivalList<Element>()

    /// - Parameter loops: the number of event loops of the node.
    package init(_ work: PacedWork, loops: Int) {
        self.work = work
        bucket = TokenBucket(burst: Self.burst, perSecond: work.perSecond(loops: loops), at: .zero)
    }

    func contains(_ element: Element) -> Bool { waiting.contains(element) }

    /// Returns true if the caller must process the element now. Returns false if the element was queued; ``next(_:)``
    /// returns it later.
    package mutating func admit(_ element: Element, _ turn: inout Turn) -> Bool {
        if waiting.isEmpty, acquire(&turn) { return true }
        waiting.append(element)
        return false
    }

    /// Removes and returns the oldest element if the rate allows it. When the deadline of this queue is due, call this
    /// method until it returns nil.
    package mutating func next(_ turn: inout Turn) -> Element? {
        !waiting.isEmpty && acquire(&turn) ? removeOldest() : nil
    }

    /// Counts extra work towards the rate limit, so that later elements have to wait longer.
    ///
    /// Each element has already been charged one unit. If an element turns out to cost three units, for example because
    /// it was sent to three clients, pass 2.
    mutating func charge(extra units: Int, at now: MonotonicTime) {
        for _ in 0..<units { _ = bucket.charge(at: now) }
    }

    /// Removes and returns the oldest element, regardless of the rate.
    mutating func removeOldest() -> Element? {
        guard let oldest = waiting.first(where: { _ in true }) else { return nil }
        waiting.remove(oldest)
        return oldest
    }

    /// Removes an element. Returns whether it was waiting.
    @discardableResult
    package mutating func remove(_ element: Element) -> Bool { waiting.remove(element) }

    /// Returns whether the rate limit allows one more element now, and if so, counts it. Otherwise, schedules the next
    /// batch.
    private mutating func acquire(_ turn: inout Turn) -> Bool {
        if bucket.tryAcquire(at: turn.now.monotonic) { return true }
        turn.schedule(.paced(work), at: max(bucket.nextToken, turn.now.monotonic + Self.interval))
        return false
    }
}
