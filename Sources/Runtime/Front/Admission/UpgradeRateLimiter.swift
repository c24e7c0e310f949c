import Model

/// Limits the number of WebSocket upgrades per second, so that the node is not overloaded when many clients reconnect
/// at once.
///
/// Each refused client is told when to retry. The retry times are spaced to match the rate limit, with up to one second
/// of jitter, so the clients do not all return at once.
package struct UpgradeRateLimiter: Sendable {
    /// The longest retry delay.
    package static let longestDelay: Duration = .seconds(60)

    private var bucket: TokenBucket
    private let interval: Duration
    /// The last retry time that was given to a refused client. The next refused client gets a later one.
    private var promised: MonotonicTime

    package init(burst: Int, perSecond: Int, at now: MonotonicTime) {
        bucket = TokenBucket(burst: burst, perSecond: perSecond, at: now)
        interval = .nanoseconds(1_000_000_000 / Int64(perSecond))
        promised = now
    }

    /// Returns nil if the upgrade is allowed, otherwise the delay after which the client may retry.
    package mutating func admit(at now: MonotonicTime, random: inout some RandomNumberGenerator) -> Duration? {
        if bucket.tryAcquire(at: now) { return nil }
        promised = max(promised, now) + interval
        if promised - now > Self.longestDelay {
            // So many clients are waiting that this one would have to wait longer than `longestDelay`. Give it a random
            // delay up to that limit instead, and keep `promised` from growing further.
            promised = now + Self.longestDelay
            return .milliseconds(Int64.random(in: 1_000...Self.longestDelay.milliseconds, using: &random))
        }
        return promised - now + .milliseconds(Int64.random(in: 0..<1_000, using: &random))
    }
}
