/// A token bucket rate limiter. It refills at a constant rate up to `burst` tokens, and each action takes one token.
package struct TokenBucket: Sendable {
    /// The maximum value of `burst` and of `perSecond`.
    package static let largest = 1_000_000_000

    private let perSecond: Int64
    /// The bucket's capacity, in billionths of a token. This unit is small enough that nothing is lost by rounding.
    private let full: Int64
    /// The tokens in the bucket, in billionths of a token. The value is negative while the bucket is in debt.
    private var level: Int64
    private var counted: MonotonicTime

    /// Creates a full bucket. Both `burst` and `perSecond` must be in 1 … ``largest``.
    package init(burst: Int, perSecond: Int, at now: MonotonicTime) {
        let allowed = 1...Self.largest
        precondition(allowed.contains(burst) && allowed.contains(perSecond), "a bucket holds 1 to a billion tokens")
        self.perSecond = Int64(perSecond)
        full = Int64(burst) * Self.token
        level = full
        counted = now
    }

    /// Takes a token. Returns false if there is none.
    package mutating func tryAcquire(at now: MonotonicTime) -> Bool {
        fill(at: now)
        guard level >= Self.token else { return false }
        level -= Self.token
        return true
    }

    /// Takes a token, even if the bucket is empty. Returns false if the bucket is now in debt.
    package mutating func charge(at now: MonotonicTime) -> Bool {
        fill(at: now)
        level = max(level - Self.token, -Self.deepestDebt)
        return level >= 0
    }

    /// When the bucket will be out of debt. If it has no debt, this time has already passed.
    package var debtEnds: MonotonicTime {
        counted + .nanoseconds(level >= 0 ? 0 : (-level + perSecond - 1) / perSecond)
    }

    /// When the next token will be available; in the past if a token is available now.
    package var nextToken: MonotonicTime {
        let missing = Self.token - level
        return counted + .nanoseconds(missing <= 0 ? 0 : (missing + perSecond - 1) / perSecond)
    }

    private static let token: Int64 = 1_000_000_000
    /// The largest debt: eight billion tokens.
    private static let deepestDebt: Int64 = 8_000_000_000 * token

    private mutating func fill(at now: MonotonicTime) {
        let elapsed = (now - counted).nanoseconds
        guard elapsed > 0 else { return }
        counted = now
        let missing = full - level
        level = elapsed > missing / perSecond ? full : level + elapsed * perSecond
    }
}
