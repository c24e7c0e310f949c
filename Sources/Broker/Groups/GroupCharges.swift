/// Adds up, for each account, how much of a resource its queue groups use.
struct GroupCharges {
    typealias Account = GroupBudget.Account

    private struct Balance {
        var sum = 0
        /// The account's groups, in the order in which they began to use the resource.
        var groups = ArrivalList<GroupKey>()
    }

    /// The groups that use nothing are left out, and so are their accounts.
    private var charges: [GroupKey: (account: Account, amount: Int)] = [:]
    private var balances: [Account: Balance] = [:]
    private(set) var total = 0

    /// Records how much a group uses now, and charges all of it to `account`.
    mutating func set(_ amount: Int, of key: GroupKey, chargedTo account: Account) {
        guard amount > 0 else { return remove(key) }
        var change = amount
        if let before = charges[key], before.account == account {
            change -= before.amount
        } else {
            remove(key)
            balances[account, default: Balance()].groups.append(key)
        }
        charges[key] = (account, amount)
        balances[account]?.sum += change
        total += change
    }

    mutating func remove(_ key: GroupKey) {
        guard !charges.isEmpty, let (account, amount) = charges.removeValue(forKey: key) else { return }
        total -= amount
        balances[account]?.sum -= amount
        balances[account]?.groups.remove(key)
        if sum(of: account) == 0 { balances[account] = nil }
    }

    func sum(of account: Account) -> Int { balances[account]?.sum ?? 0 }

    /// Returns the account that uses the most. This visits every account.
    func largestAccount() -> Account? { balances.max { $0.value.sum < $1.value.sum }?.key }

    /// Stops counting the account's group that has used the resource the longest, and returns that group.
    mutating func removeOldest(of account: Account) -> GroupKey? {
        guard let key = balances[account]?.groups.first else { return nil }
        remove(key)
        return key
    }
}
