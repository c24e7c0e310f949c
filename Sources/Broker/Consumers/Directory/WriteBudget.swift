import Model

/// Limits the rate at which each user makes this node store large consumer records.
///
/// A tiny request can make every node store a whole record. So each user has a token bucket of bytes. A write is
/// charged even if the bucket is empty. The user is then in *debt*, and the caller slows the user down.
struct WriteBudget {
    /// This many bytes of each record are free, so ordinary consumers are never slowed down.
    static let freeBytes = 4_096
    private static let bytesPerSecond = 4 << 20
    /// The size of the bucket, as the time that it takes to fill.
    private static let burst: Duration = .seconds(4)
    /// Full buckets are removed when the number of buckets reaches a threshold. The threshold is twice the number that
    /// remained after the last cleanup, but at least this value.
    private static let cleanupMinimum = 64

    /// When each user's bucket will be full again.
    private var fullAt: [String: MonotonicTime] = [:]
    private var cleanupCount = cleanupMinimum

    /// How long it takes until a user's debt is paid off; zero if there is none.
    func debt(of user: String, at now: MonotonicTime) -> Duration {
        fullAt[user].map { max(.zero, $0 - now - Self.burst) } ?? .zero
    }

    /// Charges a user for a record of `size` bytes.
    mutating func charge(_ size: Int, to user: String, at now: MonotonicTime) {
        guard size > Self.freeBytes else { return }
        if fullAt.count >= cleanupCount {
            fullAt = fullAt.filter { $0.value > now }
            cleanupCount = max(Self.cleanupMinimum, 2 * fullAt.count)
        }
        fullAt[user] = max(now, fullAt[user] ?? now) + .seconds(size - Self.freeBytes) / Self.bytesPerSecond
    }
}
