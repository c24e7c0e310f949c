import Model

/// Limits how much each user can add to `$audit`, so that nobody can evict other users' entries.
///
/// Once a user's daily quota is used up, that user's actions no longer get their own entries. The node counts these
/// actions instead, and writes a summary to `$audit` once per hour.
package struct AuditQuota {
    /// Each user's daily quota on each node: 512 KiB, enough for about 1,500 actions.
    ///
    /// `$audit` keeps entries for 90 days and holds up to 256 MiB. In 90 days, one user can add at most 45 MiB per
    /// node.
    package static let bytesPerDay = 512 << 10
    /// The maximum number of users with an individual quota. All other users share a single quota.
    package static let userLimit = 10_000
    /// The size of an entry excluding its text, in bytes.
    private static let overhead = 128

    private struct Share {
        var bytes = 0
        var counted: [AuditedAction.Kind: Int] = [:]
    }

    private var shares: [String: Share] = [:]
    private var (day, hour): (Int64, Int64) = (0, 0)

    package init() {}

    /// Counts an action against the quota. Returns whether the action gets its own audit entry.
    ///
    /// - Parameter bytes: the size of the entry.
    package mutating func admits(_ kind: AuditedAction.Kind, bytes: Int, by user: String, at time: WallTime) -> Bool {
        let today = time.milliseconds / 86_400_000
        if today != day {
            day = today
            shares = shares.compactMapValues { $0.counted.isEmpty ? nil : Share(counted: $0.counted) }
        }
        let user = shares[user] != nil || shares.count < Self.userLimit ? user : "$others"
        let size = bytes + Self.overhead
        guard shares[user, default: Share()].bytes + size <= Self.bytesPerDay else {
            shares[user, default: Share()].counted[kind, default: 0] += 1
            return false
        }
        shares[user, default: Share()].bytes += size
        return true
    }

    /// Returns a summary for each user who exceeded the quota, and resets the counts. A summary says how many actions
    /// got no audit entry. Summaries are returned at most once per hour.
    ///
    /// - Parameter isLast: whether to return the summaries immediately, because the node is shutting down.
    package mutating func drainSummaries(
        at time: WallTime, isLast: Bool = false
    ) -> [(user: String, action: AuditedAction)] {
        let now = time.milliseconds / 3_600_000
        guard now != hour || isLast else { return [] }
        hour = now
        return shares.filter { !$0.value.counted.isEmpty }.sorted { $0.key.bytesPrecede($1.key) }.map { user, share in
            shares[existing: user].counted = [:]
            let counts = share.counted.sorted { $0.key.rawValue < $1.key.rawValue }.map {
                "\($0.value) \($0.key.rawValue)"
            }
            return (user, AuditedAction(.excess, on: user, "more actions: \(counts.joined(separator: ", "))"))
        }
    }
}
