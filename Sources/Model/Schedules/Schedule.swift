/// An action that runs at certain times. Any node of the cluster can run it.
package struct Schedule: Equatable, Sendable {
    /// The schedule's id, unique in the cluster.
    package let id: String
    package let name: String
    package let timing: Timing
    package let action: Action
    /// The readers of the row that the action writes. With nil, the row keeps its readers, and a new row is public.
    package let readers: RowReaders?
    /// The user who created the schedule, with the roles and groups from their token. Each time the action runs, the
    /// node checks what those roles and groups are currently allowed to do.
    package let creator: Principal
    package let created: WallTime

    /// When the schedule runs.
    package enum Timing: Equatable, Sendable {
        case cron(CronExpression)
        /// The schedule runs at this interval, counted from the time when it was created.
        case interval(Duration)
    }

    /// What the schedule does.
    package enum Action: Equatable, Sendable {
        /// Runs a `SELECT`. The parameters are JSON text; empty for none.
        case query(sql: String, parameters: [UInt8])
        case publish(topic: TopicName, payload: [UInt8], event: String, key: String?)
    }

    /// The publisher name for scheduled messages and their results. The schedules of all users share it.
    package static let publisher = "$schedule"
    /// The maximum lengths of a name and of an id, in bytes.
    package static let (nameBytes, idBytes) = (255, 64)
    /// The shortest and the longest interval: one second to one year.
    package static let intervals: ClosedRange<Duration> = .seconds(1) ... .seconds(31_536_000)
    /// The maximum number of schedules per cluster, and per non-admin user.
    package static let (limit, userLimit) = (1_000, 100)
    /// The maximum number of schedule ids in use: per cluster, and per non-admin user. The id of a removed schedule
    /// counts towards these limits for another 30 days (``idMemory``).
    package static let (idLimit, userIDLimit) = (100_000, 10_000)
    /// How long the id of a removed schedule still counts towards ``idLimit`` and ``userIDLimit``: 30 days. The period
    /// begins at the start of the hour in which the schedule was removed. Even after this period, the id cannot be
    /// reused.
    package static let idMemory: Duration = .seconds(30 * 86_400)
    /// The limits for schedules.
    package enum Limit: Equatable, Sendable {
        case ofCluster
        case ofUser
        case ids
        case idsOfUser

        /// The value of the limit.
        package var count: Int {
            switch self {
            case .ofCluster: Schedule.limit
            case .ofUser: Schedule.userLimit
            case .ids: Schedule.idLimit
            case .idsOfUser: Schedule.userIDLimit
            }
        }
    }
    /// The maximum size of a schedule in bytes. This includes the group, role and topic names from the creator's token.
    package static let bytes = 16_384

    package init(
        id: String, name: String, timing: Timing, action: Action, readers: RowReaders? = nil, creator: Principal,
        created: WallTime
    ) {
        self.id = id
        self.name = name
        self.timing = timing
        self.action = action
        self.readers = readers
        // Do not copy the token's expiry time, because the schedule outlives its creator's token. Leave out the token's
        // `consume` filters too, because a schedule never consumes messages.
        self.creator = Principal(
            user: creator.user, groups: creator.groups, roles: creator.roles,
            narrowing: creator.narrowing.map { TopicNarrowing(read: $0.read, write: $0.write, manage: $0.manage) })
        self.created = created
    }

    /// The approximate memory that the schedule uses, in bytes.
    var memorySize: Int {
        // Short names and filters take far more space in memory than in encoded form.
        var size = encodedSize + creator.groups.memorySize + creator.roles.memorySize
        size += readers?.memorySize ?? 0
        guard let narrowing = creator.narrowing else { return size }
        for filters in [narrowing.read, narrowing.write, narrowing.manage] {
            for filter in filters { size += MemoryLayout<TopicFilter>.stride + filter.memorySize }
        }
        return size
    }

    /// When the schedule is next due after `time`; nil if never.
    package func due(after time: WallTime) -> WallTime? {
        switch timing {
        case .cron(let expression): return expression.next(after: max(time, created))
        case .interval(let duration):
            let (last, step) = (max(time, created), duration.milliseconds)
            let due = last + .milliseconds(step - (last - created).milliseconds % step)
            return due > last ? due : nil
        }
    }

    /// The id of the message that the schedule publishes at the time `due`. All nodes compute the same id. If two nodes
    /// both publish the message, one copy is dropped as a duplicate.
    package func firingID(due: WallTime) -> String { "\(id)@\(due.milliseconds)" }
}

/// A change to the schedules.
package enum ScheduleChange: Equatable, Sendable {
    case created(Schedule)
    /// Removes a schedule for good. Its id can never be used again.
    case removed(id: String)

    package var id: String {
        switch self {
        case .created(let schedule): schedule.id
        case .removed(let id): id
        }
    }
}

/// Everything known about one schedule id. A removal always overrides a creation. If two schedules were created with
/// the same id, the earlier one wins.
package struct ScheduleEntry: Equatable, Sendable {
    /// The schedule; nil if it was removed.
    package private(set) var schedule: Schedule?
    /// The time and origin of the record that created the schedule. If the schedule was removed, the stamp describes
    /// the record that removed it. If several records removed it, the earliest one counts.
    package private(set) var stamp: Stamp
    /// The schedule's creator, which is kept after the schedule is removed. It is nil if this node has received only
    /// the removal record.
    package private(set) var user: String?

    package init(_ change: ScheduleChange, stamp: Stamp) {
        if case .created(let schedule) = change { self.schedule = schedule }
        self.stamp = stamp
        user = schedule?.creator.user
    }

    /// Compares all fields except `user`. A node does not know the user if it has received only the record that removed
    /// the schedule.
    package static func == (left: ScheduleEntry, right: ScheduleEntry) -> Bool {
        (left.schedule, left.stamp) == (right.schedule, right.stamp)
    }

    /// Merges a creation or removal of this schedule into the entry. Returns whether the entry has changed.
    package mutating func merge(_ change: ScheduleChange, stamp other: Stamp) -> Bool {
        let isNews =
            switch (change, schedule) {
            case (.created, nil): false
            case (.created, _?), (.removed, nil): other < stamp
            case (.removed, _?): true
            }
        let new = ScheduleEntry(change, stamp: other)
        let user = new.user ?? self.user
        if isNews { self = new }
        self.user = schedule?.creator.user ?? user
        return isNews
    }

    /// Returns the change that represents this entry in a snapshot: `created` if the schedule exists, otherwise
    /// `removed`.
    package func snapshotChange(id: String) -> ScheduleChange { schedule.map { .created($0) } ?? .removed(id: id) }

    /// The changes from which a node can rebuild this entry, including its ``user``.
    ///
    /// A removed schedule needs two changes, because a removal has no field for the user. The first change is the
    /// removal. The second creates a dummy schedule, only to store the user. The dummy never runs, because a removal
    /// overrides even a later creation. Older builds can read this format too.
    func checkpointChanges(id: String) -> [ScheduleChange] {
        guard schedule == nil, let user else { return [snapshotChange(id: id)] }
        let placeholder = Schedule(
            id: id, name: "", timing: .interval(Schedule.intervals.lowerBound), action: .query(sql: "", parameters: []),
            creator: Principal(user: user, roles: []), created: WallTime(milliseconds: 0))
        return [.removed(id: id), .created(placeholder)]
    }
}
