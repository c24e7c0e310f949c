import Model

/// Limits how fast each user can make this node write large consumer records.
///
/// A tiny request can change a consumer, and then every node stores the consumer's whole record again. Without a limit,
/// a client could repeat such requests to overload the disks.
///
/// Each user has a token bucket of bytes. A write is charged even if the bucket is empty. The user is then in *debt*,
/// and the caller slows the user down.
package struct WriteBudget {
    /// The first 4 KiB of each record do not count towards the rate limit. An ordinary consumer's record fits into this
    /// size, so it never makes a user exceed the limit.
    static let freeBytes = 4_096

    private var rates = UserRates(perSecond: 4 << 20, burst: 16 << 20)

    package init() {}

    /// How long a user must wait to be within the rate limit again; zero if the user is within the limit now.
    package func debt(of user: String, at now: MonotonicTime) -> Duration { rates.debt(of: user, at: now) }

    /// Charges the first of the users who is not in debt. Returns false if there is none.
    mutating func charge(_ size: Int, toOneOf users: [String], at now: MonotonicTime) -> Bool {
        guard let payer = users.first(where: { debt(of: $0, at: now) == .zero }) else { return false }
        charge(size, to: payer, at: now)
        return true
    }

    /// Charges a user for a record of `size` bytes.
    package mutating func charge(_ size: Int, to user: String, at now: MonotonicTime) {
        if size > Self.freeBytes { rates.charge(size - Self.freeBytes, to: user, at: now) }
    }
}
