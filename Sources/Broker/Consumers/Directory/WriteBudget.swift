import Model

/// A per-user rate limit on the large consumer records that this node writes. Without it, tiny requests could make
/// every node store large records again and again.
///
/// Each user has a token bucket of bytes. A write is charged even if the bucket is empty. The user is then in *debt*,
/// and the caller slows the user down.
package struct WriteBudget {
    /// The first `freeBytes` bytes of each record are not charged, so ordinary consumers are never slowed down.
    static let freeBytes = 4_096
    private static let bytesPerSecond = 4 << 20
    /// The capacity of a bucket, expressed as the time that an empty bucket needs to fill.
    private static let burst: Duration = .seconds(4)
    /// Full buckets are not removed from memory until there are at least this many buckets.
    private static let cleanupMinimum = 64

    /// When each user's bucket will be full again.
    private var fullAt: [String: MonotonicTime] = [:]
    private var cleanupCount = cleanupMinimum

    package init() {}

    /// How long it takes until a user's debt is paid off; zero if there is none.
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
