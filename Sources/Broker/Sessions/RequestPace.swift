import Model

/// The rate limit of one connection.
///
/// If a connection exceeds its rate, it is *held*: the node stops reading from its socket until it is back within the
/// limit. The client's send buffers fill up, so the client slows down. Requests that were already read are still
/// executed.
///
/// Holds that are less than ``calm`` apart count as one period of overload, called an *excess*. The client gets one
/// error for each such period, and is disconnected if the period lasts too long.
struct RequestPace {
    /// A connection no longer counts as overloaded once it has stayed within its rate limit for this long.
    static let calm: Duration = .milliseconds(250)
    /// The minimum length of a pause in reading. Without it, a fast client would need a new timer for every request.
    static let shortestHold: Duration = .milliseconds(10)

    let perSecond: Int
    private var bucket: TokenBucket
    private var isHeld = false
    /// When the last pause in reading ended; nil if there was none.
    private var released: MonotonicTime?

    init(perSecond: Int, burst: Int, at now: MonotonicTime) {
        self.perSecond = perSecond
        bucket = TokenBucket(burst: burst, perSecond: perSecond, at: now)
    }

    /// The result of counting a request.
    enum Verdict: Equatable {
        case within
        /// The connection is over its rate limit. Stop reading from it until the given time, then call
        /// ``RequestPace/release(at:)``. `beginsExcess` is false if the previous hold ended less than
        /// ``RequestPace/calm`` ago.
        case hold(until: MonotonicTime, beginsExcess: Bool)
    }

    /// Counts a request.
    mutating func charge(at now: MonotonicTime) -> Verdict {
        guard !bucket.charge(at: now), !isHeld else { return .within }
        let isNew = !isExceeded(at: now)
        isHeld = true
        return .hold(until: max(bucket.debtEnds, now + Self.shortestHold), beginsExcess: isNew)
    }

    /// Ends a pause in reading, or extends it if the connection is still over its rate limit.
    ///
    /// - Returns: the new end of the pause; nil if the pause is over.
    mutating func release(at now: MonotonicTime) -> MonotonicTime? {
        guard bucket.debtEnds <= now else { return bucket.debtEnds }
        isHeld = false
        released = now
        return nil
    }

    /// Whether reading from the connection is paused now, or was paused less than ``calm`` ago.
    func isExceeded(at now: MonotonicTime) -> Bool { isHeld || released.map { now - $0 < Self.calm } ?? false }
}
