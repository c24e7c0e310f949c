/// Counts the schedules of the cluster and of each user. With these counts, a limit can be checked without visiting
/// every schedule id that was ever used.
struct ScheduleUsage: Equatable, Sendable {
    /// The ids of the existing schedules.
    private(set) var liveIDs: Set<String> = []
    /// The same ids, by the user who created the schedule.
    private(set) var liveIDsOfUsers: [String: Set<String>] = [:]
    private(set) var cluster = Counts()
    private var users: [String: Counts] = [:]

    /// Counts existing schedules and removed schedules.
    struct Counts: Sendable {
        private(set) var live = 0
        /// The number of removed schedules, keyed by the hour of their removal (in hours since 1970). The dictionary
        /// grows by at most one entry per hour.
        private var removals: [Int64: Int] = [:]

        /// Counts the schedules that exist now, plus the schedules that were removed after `time`. Only the hour of
        /// each removal is stored, so the count leaves out removals in the same hour as `time`.
        func ids(since time: WallTime) -> Int {
            let oldest = Self.hour(of: time)
            var total = live
            for (hour, count) in removals where hour > oldest { total += count }
            return total
        }

        fileprivate mutating func count(_ entry: ScheduleEntry, _ change: Int) {
            if entry.schedule != nil {
                live += change
            } else {
                removals[Self.hour(of: entry.stamp.time.wall), default: 0] += change
            }
        }

        private static func hour(of time: WallTime) -> Int64 { time.milliseconds / 3_600_000 }
    }

    /// Always true, so that the usage counts play no part when two schedule registries are compared. Registries with
    /// the same schedules can have different counts: one node may know who created a removed schedule, while another
    /// does not.
    static func == (left: ScheduleUsage, right: ScheduleUsage) -> Bool { true }

    func counts(of user: String) -> Counts { users[user] ?? Counts() }

    /// Updates the counts after the entry of `id` has changed. `old` is nil if the id is new.
    mutating func replace(_ old: ScheduleEntry?, by new: ScheduleEntry, id: String) {
        if let old { count(old, -1) }
        count(new, 1)
        if let user = old?.schedule?.creator.user {
            liveIDsOfUsers[user]?.remove(id)
            if liveIDsOfUsers[user]?.isEmpty == true { liveIDsOfUsers[user] = nil }
        }
        if let user = new.schedule?.creator.user { liveIDsOfUsers[user, default: []].insert(id) }
        if new.schedule == nil {
            liveIDs.remove(id)
        } else {
            liveIDs.insert(id)
        }
    }

    private mutating func count(_ entry: ScheduleEntry, _ change: Int) {
        cluster.count(entry, change)
        if let user = entry.user { users[user, default: Counts()].count(entry, change) }
    }
}
