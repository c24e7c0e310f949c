import Model

/// Limits how fast each account may use a resource. This is the generic cell rate algorithm (GCRA).
///
/// Each use adds time to the account's *debt*, which shrinks as time passes: a debt of one hour is gone an hour later.
/// An account without a debt takes no memory after the next pruning.
struct Debts<Account: Hashable & Sendable>: Sendable {
    /// The time at which each account's debt reaches zero.
    private var ends: [Account: WallTime] = [:]
    /// When `ends` grows to this size, its paid-off debts are removed.
    private var pruningCount = 0

    /// Whether the account's debt is at least `limit`.
    func owes(_ account: Account, atLeast limit: Duration, at now: WallTime) -> Bool {
        ends[account].map { $0 >= now + limit } ?? false
    }

    /// Adds `cost` to the account's debt.
    mutating func charge(_ cost: Duration, to account: Account, at now: WallTime) {
        ends[account] = max(ends[account] ?? now, now) + cost
        guard ends.count >= pruningCount else { return }
        ends = ends.filter { $0.value > now }
        pruningCount = 2 * ends.count + 1_024
    }
}

/// A *daily share* is a number of bytes that an account may use at once, and again every day.
extension Debts {
    private static var day: Duration { .seconds(86_400) }

    /// Whether the account has used up this many daily shares.
    func hasUsed(dailyShares count: Int, _ account: Account, at now: WallTime) -> Bool {
        owes(account, atLeast: Self.day * count, at: now)
    }

    /// Counts `bytes`, but at most one whole share. `share` must be above 0.
    mutating func charge(_ bytes: Int, ofDailyShare share: Int, to account: Account, at now: WallTime) {
        // Debts count in milliseconds. Round up, or small amounts of a large share would be free.
        let milliseconds = (Double(Self.day.milliseconds) * Double(min(share, bytes)) / Double(share)).rounded(.up)
        charge(.milliseconds(Int64(milliseconds)), to: account, at: now)
    }
}
