import Model

/// Keeps one user from filling the rest of a disk that is low on space.
///
/// Each account may write a fraction of the free space at once, and as much again every day. The share shrinks with
/// the free space, so even several accounts on several nodes leave room for the others.
///
/// Only writes during a shortage count, and a restart forgets them.
package struct DiskShares: Sendable {
    /// The approximate size of a record on disk without its variable-size data, in bytes.
    private static let recordOverhead = 192
    /// The free space is divided by these numbers, to get the share for messages and the share for each other purpose.
    private static let divisors = (messages: 16, others: 256)
    /// The smallest share in bytes. Even on a full disk, users must be able to shorten the retention of their topics.
    private static let smallestShare = 1 << 20

    /// The free space in bytes while the disk is low on space. Nil at other times, when all writes are allowed.
    package var freeBytesInShortage: Int?
    private var debts = Debts<DiskAccount>()

    package init() {}

    /// Whether the account may write. The write that uses up a share is still allowed, whatever its size.
    ///
    /// - Parameter isRetry: whether the write repeats a stored message. Its publisher must be able to learn that the
    ///   original was stored, so it may use a second share.
    package func allows(_ account: DiskAccount, isRetry: Bool = false, at now: WallTime) -> Bool {
        freeBytesInShortage == nil || !debts.hasUsed(dailyShares: isRetry ? 2 : 1, account, at: now)
    }

    /// Counts a record with this many bytes of variable-size data.
    package mutating func charge(_ bytes: Int, to account: DiskAccount, at now: WallTime) {
        guard let freeBytes = freeBytesInShortage else { return }
        let divisor = account.purpose == .messages ? Self.divisors.messages : Self.divisors.others
        let share = max(Self.smallestShare, freeBytes / divisor)
        debts.charge(bytes.addingWithSaturation(Self.recordOverhead), ofDailyShare: share, to: account, at: now)
    }

    /// Counts a record if the account may write. Returns whether it may.
    package mutating func admit(_ bytes: Int, from account: DiskAccount, at now: WallTime) -> Bool {
        guard allows(account, at: now) else { return false }
        charge(bytes, to: account, at: now)
        return true
    }
}
