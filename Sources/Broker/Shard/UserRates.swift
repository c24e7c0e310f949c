import Model

/// A token bucket for each user. A cost is charged even if the bucket is empty. The user is then in *debt*.
struct UserRates {
    /// Buckets that have refilled completely are removed from time to time, but only if there are this many buckets.
    private static let cleanupMinimum = 64

    private let perSecond: Int
    /// How long an empty bucket takes to refill completely.
    private let refillTime: Duration
    /// When each user's bucket will be full again.
    private var fullAt: [String: MonotonicTime] = [:]
    private var cleanupCount = cleanupMinimum

    init(perSecond: Int, burst: Int) {
        self.perSecond = perSecond
        refillTime = .seconds(burst) / perSecond
    }

    /// How long a user must wait to be within the rate again; zero if the user is within it now.
    func debt(of user: String, at now: MonotonicTime) -> Duration {
        fullAt[user].map { max(.zero, $0 - now - refillTime) } ?? .zero
    }

    /// Charges a cost, unless the user is in debt. Returns whether it did.
    mutating func admit(_ cost: Int, from user: String, at now: MonotonicTime) -> Bool {
        guard debt(of: user, at: now) == .zero else { return false }
        charge(cost, to: user, at: now)
        return true
    }

    mutating func charge(_ cost: Int, to user: String, at now: MonotonicTime) {
        if fullAt.count >= cleanupCount {
            fullAt = fullAt.filter { $0.value > now }
            cleanupCount = max(Self.cleanupMinimum, 2 * fullAt.count)
        }
        fullAt[user] = max(now, fullAt[user] ?? now) + .seconds(cost) / perSecond
    }
}
