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
