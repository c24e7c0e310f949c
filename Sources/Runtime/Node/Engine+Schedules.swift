import Broker
import Clustering
import Model

extension Engine {
    /// How long a request to change a schedule waits for the change to reach this node's disk.
    private static let storeTimeout: Duration = .seconds(10)

    package func schedules(of user: String?) -> [Schedule] {
        ledger.read { sequencer in
            user.map { sequencer.registry.liveSchedules(of: $0) } ?? sequencer.registry.liveSchedules
        }
    }

    package func schedule(_ id: String) -> Schedule? { ledger.read { $0.registry.schedules[id]?.schedule } }

    package func addSchedule(_ schedule: Schedule) async -> Result<Schedule, Refusal> {
        if let refusal = await refusalOfOldVersions(WireVersions.schedules, "schedules can be created") {
            return .failure(refusal)
        }
        return await write(.created(schedule)).map { schedule }
    }

    package func replaceSchedule(_ id: String, by schedule: Schedule) async -> Result<Schedule, Refusal> {
        await write(.created(schedule), replacing: id).map { schedule }
    }

    package func removeSchedule(_ id: String) async -> Result<Void, Refusal> {
        await write(.removed(id: id))
    }

    /// Returns the reason why a change to schedules is refused; nil if the change is allowed.
    private static func refusal(of change: ScheduleChange, replacing id: String?, _ registry: Registry) -> Refusal? {
        if let id, registry.schedules[id]?.schedule == nil { return .scheduleUnknown(id) }
        guard case .created(let schedule) = change else { return nil }
        let isOfAdmin = schedule.creator.roles.contains(AccessPolicy.admin)
        return registry.limit(metBy: schedule, isOfAdmin: isOfAdmin, replacing: id).map { .scheduleLimit($0) }
    }

    /// - Parameter id: the schedule to replace. Its removal is written in the same batch as `change`, so other nodes
    ///   see both at about the same time.
    private func write(_ change: ScheduleChange, replacing id: String? = nil) async -> Result<Void, Refusal> {
        if case .created(let schedule) = change, schedule.readers != nil,
            let refusal = await refusalOfOldVersions(WireVersions.scheduleReaders, "schedules can have readers")
        {
            return .failure(refusal)
        }
        if let reason = ledger.unavailableReason { return .failure(.unavailable(reason)) }
        if case .created(let schedule) = change, let account = schedule.creator.diskAccount(for: .creations),
            let refusal = ledger.admitWrite(ofBytes: schedule.encodedSize, from: account)
        {
            return .failure(refusal)
        }
        let now = settings.clock().wall
        let outcome: Result<UInt64, Refusal> = ledger.sequence(from: nil) { sequencer, batch in
            if let refusal = Self.refusal(of: change, replacing: id, sequencer.registry) { return .failure(refusal) }
            if let id { sequencer.schedule(.removed(id: id), at: now, into: &batch) }
            sequencer.schedule(change, at: now, into: &batch)
            return .success(sequencer.sequence)
        }
        let sequence: UInt64
        switch outcome {
        case .failure(let refusal): return .failure(refusal)
        case .success(let given): sequence = given
        }
        guard await awaitControl(Self.storeTimeout, { plane, _ in plane.replication.syncedThrough >= sequence }) else {
            return .failure(.unavailable("the schedule is not on this node's disk yet; whether it will be is unknown"))
        }
        return .success(())
    }
}
