/// Adds up, for each account, how much of a resource its queue groups use.
struct GroupCharges {
    typealias Account = GroupBudget.Account

    /// The order in which an account's groups must free memory when a limit is exceeded.
    enum Order {
        /// The group that has used the resource the longest.
        case oldestFirst
        /// The group that uses the most of the resource. The comparison is rough: amounts are rounded to size classes,
        /// each twice as large as the previous one.
        case largestFirst
    }

    private struct Balance {
        var sum = 0
        /// The account's groups by rank. A rank without groups has no entry.
        var groups: [Int: ArrivalList<GroupKey>] = [:]
    }

    private let order: Order
    /// How much each group uses, and which account is charged for it. A group that uses nothing has no entry. Likewise,
    /// an account that uses nothing has no entry in `balances`.
    private var charges: [GroupKey: (account: Account, amount: Int)] = [:]
    private var balances: [Account: Balance] = [:]
    /// The accounts by the ``level(of:)`` of their sums. Used only with the order `largestFirst`.
    private var levels: [Int: ArrivalList<Account>] = [:]
    private(set) var total = 0

    init(order: Order = .oldestFirst) { self.order = order }

    /// The number of groups that use the resource.
    var groupCount: Int { charges.count }

    /// The groups with the highest rank give up the resource first.
    private func rank(of amount: Int) -> Int { order == .largestFirst ? GroupBudget.sizeClass(of: amount) : 0 }

    /// Records how much a group uses now, and charges all of it to `account`.
    mutating func set(_ amount: Int, of key: GroupKey, chargedTo account: Account) {
        guard amount > 0 else { return remove(key) }
        var change = amount
        if let before = charges[key], before.account == account, rank(of: before.amount) == rank(of: amount) {
            change -= before.amount
        } else {
            remove(key)
            let rank = rank(of: amount)
            balances[account, default: Balance()].groups[rank, default: ArrivalList()].append(key)
        }
        charges[key] = (account, amount)
        add(change, to: account)
    }

    mutating func remove(_ key: GroupKey) {
        guard !charges.isEmpty, let (account, amount) = charges.removeValue(forKey: key) else { return }
        add(-amount, to: account)
        let rank = rank(of: amount)
        balances[account]?.groups[rank]?.remove(key)
        if balances[account]?.groups[rank]?.isEmpty == true { balances[account]?.groups.removeValue(forKey: rank) }
        if sum(of: account) == 0 { balances[account] = nil }
    }

    private mutating func add(_ change: Int, to account: Account) {
        total += change
        balances[account]?.sum += change
        guard order == .largestFirst else { return }
        let after = sum(of: account)
        let (old, new) = (Self.level(of: after - change), Self.level(of: after))
        guard old != new else { return }
        levels[old].remove(account)
        if after > 0 { levels[new].append(account) }
    }

    /// Rounds a sum down to its five highest bits. So the sums of one level differ by less than 1/16.
    private static func level(of sum: Int) -> Int {
        let shift = max(0, GroupBudget.sizeClass(of: sum) - 5)
        return (sum >> shift) << shift
    }

    func sum(of account: Account) -> Int { balances[account]?.sum ?? 0 }

    /// Returns the account with the highest usage of the resource, to within 1/16. Needs the order `largestFirst`.
    func largestAccount() -> Account? { levels.keys.max().flatMap { levels[$0]?.first } }

    /// Returns the account's group that must give up the resource first (see ``Order``), and removes that group from
    /// the account.
    mutating func removeFirst(of account: Account) -> GroupKey? {
        guard let key = balances[account]?.groups.max(by: { $0.key < $1.key })?.value.first else { return nil }
        remove(key)
        return key
    }
}
