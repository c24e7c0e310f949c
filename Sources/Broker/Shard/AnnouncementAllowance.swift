/// Limits what an event loop announces to the other nodes while one of them is short of memory. Every node keeps a copy
/// of the loop's filters, presence entries and subscriber counts, and cannot refuse them.
///
/// A user gets no room back by unsubscribing. The loop's total shows whether somebody else has the same filter, so it
/// must not decide how much one user may add. It only limits all users together.
struct AnnouncementAllowance {
    /// By how many allowances the loop's total may grow.
    private static let allowanceCount = 4

    private let clusterLimit: Int
    /// The current shortage, and how many announcements the loop had when it first noticed this shortage.
    private var start: (shortage: UInt64, total: Int)?
    /// How many announcements each user has made since then. The counts start again when there are too many users.
    private var counts: [String: Int] = [:]

    /// - Parameter limit: see ``ShardSettings/announcementAllowance``.
    init(limit: Int) { clusterLimit = limit }

    /// Counts a user's new announcements. Returns false if they must be refused.
    ///
    /// - Parameters:
    ///   - total: how many announcements the loop has now.
    ///   - shortage: see ``Ledger/peerShortage``.
    ///   - nodes: the size of the cluster.
    mutating func admit(_ count: Int, from user: String, total: Int, shortage: UInt64, nodes: Int) -> Bool {
        let limit = clusterLimit / max(nodes, 1)
        if start?.shortage != shortage { (start, counts) = ((shortage, total), [:]) }
        let own = (counts[user] ?? 0) + count
        let growth = total + count - (start?.total ?? total)
        guard own <= limit, growth <= Self.allowanceCount * limit else { return false }
        if counts.count > Self.allowanceCount * limit { counts = [:] }
        counts[user] = own
        return true
    }
}
