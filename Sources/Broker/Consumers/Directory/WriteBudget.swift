import Model

/// A per-user rate limit on the large consumer records that this node writes. Without it, tiny requests could make
/// every node store large records again and again.
///
/// Each user has a token bucket of bytes. A write is charged even if the bucket is empty. The user is then in *debt*,
/// and the caller slows the user down.
package struct WriteBudget {
    /// The first 4 KiB of each record do not count towards the rate limit, so ordinary consumers are never slowed down.
    static let freeBytes = 4_096
    private static let bytesPerSecond = 4 << 20
    /// How long an empty token bucket takes to refill completely.
    private static let burst: Duration = .seconds(4)
    /// A bucket that has refilled completely is no longer needed. Such buckets are removed only when the total number
    /// of buckets is at least this large.
    private static let cleanupMinimum = 64

    /// When each user's bucket will be full again.
    private var fullAt: [String: MonotonicTime] = [:]
    private var cleanupCount = cleanupMinimum

    package init() {}

    /// How long a user must wait to be within the rate limit again; zero if the user is within the limit now.
    package func debt(of user: String, at now: MonotonicTime) -> Duration {
        fullAt[user].map { max(.zero, $0 - now - Self.burst) } ?? .zero
    }

    /// Charges a user for a record of `size` bytes.
    package mutating func charge(_ size: Int, to user: String, at now: MonotonicTime) {
        guard size > Self.freeBytes else { return }
        if fullAt.count >= cleanupCount {
            fullAt = fullAt.filter { $0.value > now }
            cleanupCount = max(Self.cleanupMinimum, 2 * fullAt.count)
        }
        fullAt[user] = max(now, fullAt[user] ?? now) + .seconds(size - Self.freeBytes) / Self.bytesPerSecond
    }
}
