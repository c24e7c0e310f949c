import Model

/// Decides which schedules this node fires now.
///
/// Each schedule is fired by one living member: the one that rendezvous hashing ranks first for the schedule's id.
/// Every node computes the same ranking, so the nodes agree without communicating. During a network partition, or until
/// a crash is detected, two nodes may fire the same schedule. Both then publish with the same message id, and the
/// history keeps only one message.
///
/// When a node takes over a schedule, the previous node may have crashed and missed some firings. So the new node
/// catches up on the firings that are at most ``misfireWindow`` late. It skips older ones.
///
/// A firing can become due while the schedule's previous firing is still running. The new firing is then postponed if
/// it publishes a message, and skipped if it runs a query. This keeps slow queries from piling up.
package struct Scheduler {
    /// How late a scheduled action may still run: 30 s. That is long enough for another node to detect a crash and run
    /// the missed actions. That node may publish a message that the crashed node has already published. The second copy
    /// is recognized as a duplicate, because the cluster remembers message ids for much longer than 30 s.
    package static let misfireWindow: Duration = .seconds(30)

    private let own: NodeID
    /// For each schedule that this node is responsible for, how far the scheduler has got. Every run that was due up to
    /// this time has been handled.
    private var considered: [String: WallTime] = [:]
    /// Schedules whose firings are still running.
    private var running: Set<String> = []

    /// A schedule to fire, and the time at which it was due.
    package struct Firing: Equatable, Sendable {
        package let schedule: Schedule
        package let due: WallTime

        package init(schedule: Schedule, due: WallTime) {
            self.schedule = schedule
            self.due = due
        }
    }

    package init(own: NodeID) {
        self.own = own
    }

    /// Returns the firings that are due, ordered by schedule and then by time.
    ///
    /// The caller runs the firings of a schedule one after the other, and then calls ``finished(_:)``. Until then, this
    /// method returns no more firings of that schedule.
    ///
    /// - Parameters:
    ///   - schedules: all existing schedules.
    ///   - living: the members that are considered alive and can write to their disks.
    package mutating func advance(to now: WallTime, schedules: [Schedule], living: [NodeID]) -> [Firing] {
        var firings: [Firing] = []
        var next: [String: WallTime] = [:]
        for schedule in schedules where Self.order(of: schedule.id, living).first == own {
            let earliest = now - Self.misfireWindow
            // If the time of the last check is far in the future, the clock must have been set back. Ignore that time,
            // or the schedule would not fire until the clock has caught up.
            let last = considered[schedule.id].flatMap { $0 > now + Self.misfireWindow ? nil : $0 } ?? earliest
            guard !running.contains(schedule.id) else {
                next[schedule.id] = schedule.action.isRetried ? last : max(now, last)
                continue
            }
            next[schedule.id] = max(now, last)
            var due = schedule.due(after: max(last, earliest))
            while let time = due, time <= now {
                firings.append(Firing(schedule: schedule, due: time))
                running.insert(schedule.id)
                due = schedule.due(after: time)
            }
        }
        considered = next
        return firings
    }

    /// Call this method when you have carried out every ``Firing`` that ``advance(to:schedules:living:)`` returned for
    /// a schedule.
    package mutating func finished(_ id: String) { running.remove(id) }

    /// Sorts members by their weight for a schedule, highest first (rendezvous hashing). The weight is the 64-bit
    /// FNV-1a hash of the schedule's id and the member's id, mixed with the finalizer of SplitMix64.
    ///
    /// See D. Thaler, C. Ravishankar: "Using Name-Based Mappings to Increase Hit Rates", 1998.
    package static func order(of id: String, _ members: [NodeID]) -> [NodeID] {
        members.map { (weight(of: id, $0), $0) }.sorted { $0 > $1 }.map(\.1)
    }

    private static func weight(of id: String, _ member: NodeID) -> UInt64 {
        var hash: UInt64 = 0xCBF2_9CE4_8422_2325
        for byte in id.utf8 { hash = (hash ^ UInt64(byte)) &* 0x0000_0100_0000_01B3 }
        hash ^= member.rawValue
        hash = (hash ^ hash >> 30) &* 0xBF58_476D_1CE4_E5B9
        hash = (hash ^ hash >> 27) &* 0x94D0_49BB_1331_11EB
        return hash ^ hash >> 31
    }
}

extension Schedule.Action {
    /// Whether the node retries a blocked run of this action (true) or skips it (false). A run can be blocked by a
    /// temporary error, or because the previous run has not finished yet.
    package var isRetried: Bool {
        switch self {
        case .publish: true
        case .query: false
        }
    }
}
