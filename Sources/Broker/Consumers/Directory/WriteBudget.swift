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
    /// A user whose debt would take longer than this to pay off cannot create stored consumers or groups.
    ///
    /// Creating one is cheap, but closing it can write a large record. The node cannot refuse to close it, so it
    /// refuses to create one instead.
    static let creationDebtLimit: Duration = .seconds(10)

    private var rates = UserRates(perSecond: 4 << 20, burst: 16 << 20)

    package init() {}

    /// How long a user must wait to be within the rate limit again; zero if the user is within the limit now.
    package func debt(of user: String, at now: MonotonicTime) -> Duration { rates.debt(of: user, at: now) }

    /// The user with the least debt. The name breaks a tie, so that the order of `users` does not matter.
    fileprivate func leastIndebted(of users: [String], at now: MonotonicTime) -> String? {
        users.map { (debt(of: $0, at: now), $0) }.min { $0 < $1 }?.1
    }

    /// Charges a user for a record of `size` bytes.
    package mutating func charge(_ size: Int, to user: String, at now: MonotonicTime) {
        if size > Self.freeBytes { rates.charge(size - Self.freeBytes, to: user, at: now) }
    }
}

/// Limits how fast one user's consumer groups can make the cluster write and send their positions.
///
/// A group has several users. Any of them can pay, so that no member can hold up the others.
struct GroupWriteBudget {
    /// How many times the growth of a starting group counts. One small request creates a position of up to 1 MiB, so
    /// the plain rate lets a client keep every disk busy. A group that only moves to another node does not grow.
    private static let growthWeight = 8

    /// Starting and stopping have their own budget, so that busy groups cannot keep a user from starting another.
    private var starts = WriteBudget()
    private var saves = WriteBudget()
    /// For each dispatcher, the user who was allowed to start it. That user also pays for its first and final saves,
    /// which cannot be delayed. `fetchedSize` is the size that the user has paid for; nil after the first save.
    private var starters: [ConsumerAddress: (user: String, fetchedSize: Int?)] = [:]

    /// Charges one of a group's users for the stored record that a start fetches. Returns false if the group must wait.
    mutating func admitStart(of dispatcher: ConsumerAddress, size: Int, users: [String], at now: MonotonicTime) -> Bool
    {
        let limit: Duration = size > WriteBudget.freeBytes ? .zero : WriteBudget.creationDebtLimit
        guard let payer = starts.leastIndebted(of: users, at: now), starts.debt(of: payer, at: now) <= limit else {
            return false
        }
        starts.charge(size, to: payer, at: now)
        starters[dispatcher] = (payer, size)
        return true
    }

    /// Charges for a save. Returns how long the group's next save must wait.
    mutating func chargeSave(of dispatcher: ConsumerAddress, size: Int, users: [String], at now: MonotonicTime)
        -> Duration
    {
        if chargeFirstSave(of: dispatcher, size: size, at: now) { return .zero }
        guard size > WriteBudget.freeBytes, let payer = saves.leastIndebted(of: users, at: now) else { return .zero }
        saves.charge(size, to: payer, at: now)
        return saves.debt(of: payer, at: now)
    }

    /// Charges for the final save of `size` bytes, and forgets the dispatcher.
    mutating func chargeStop(of dispatcher: ConsumerAddress, size: Int, at now: MonotonicTime) {
        chargeFirstSave(of: dispatcher, size: size, at: now)
        if let starter = starters.removeValue(forKey: dispatcher) { starts.charge(size, to: starter.user, at: now) }
    }

    /// Charges for what the start has added to the group's state. Returns false if this is not the first save.
    @discardableResult
    private mutating func chargeFirstSave(of dispatcher: ConsumerAddress, size: Int, at now: MonotonicTime) -> Bool {
        guard let starter = starters[dispatcher], let fetchedSize = starter.fetchedSize else { return false }
        starters[dispatcher] = (starter.user, nil)
        let excess: Int = max(0, size - fetchedSize - WriteBudget.freeBytes)
        starts.charge(WriteBudget.freeBytes + Self.growthWeight * excess, to: starter.user, at: now)
        return true
    }
}
