import Model

/// Counts presence entries, in total and for each user.
///
/// Each entry belongs to a holder, such as a connection. All of a holder's entries count towards the user who added the
/// newest one. So if a connection logs in as a different user, the counts change only when it adds its next entry.
struct AnnouncementCounts<Holder: Hashable> {
    private(set) var total = 0
    private var holders: [Holder: (user: String, count: Int)] = [:]
    private var users: [String: Int] = [:]

    subscript(user: String) -> Int { users[user] ?? 0 }

    /// The user towards whom a holder's entries count; nil if it has none.
    func user(of holder: Holder) -> String? { holders[holder]?.user }

    mutating func add(to holder: Holder, user: String) {
        let before = holders[holder] ?? (user: user, count: 0)
        holders[holder] = (user, before.count + 1)
        change(user, by: before.count + 1)
        change(before.user, by: -before.count)
    }

    mutating func remove(from holder: Holder) {
        guard let before = holders[holder] else { return }
        holders[holder] = before.count > 1 ? (before.user, before.count - 1) : nil
        holders.shrinkIfSparse()
        change(before.user, by: -1)
    }

    private mutating func change(_ user: String, by difference: Int) {
        let count = self[user] + difference
        users[user] = count > 0 ? count : nil
        users.shrinkIfSparse()
        total += difference
    }
}
