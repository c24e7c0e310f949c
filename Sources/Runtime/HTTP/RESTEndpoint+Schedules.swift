import Broker
import Hummingbird
import HummingbirdCore
import JSON
import Model
import WebSocket

/// `/api/v1/schedules`: users can schedule an action only if they have the right to perform it themselves. Users can
/// see and remove their own schedules; admins can see and remove all schedules.
extension RESTEndpoint {
    func listSchedules(_ request: Request, _ context: RoostContext) async throws -> Response {
        let principal = try principal(request).get()
        var visible: [(schedule: Schedule, showsContent: Bool)] = []
        for schedule in try await visibleSchedules(request, context, among: { services.schedules(of: $0) }) {
            let showsContent = await isContentReadable(of: schedule, by: principal, context)
            visible.append((schedule, showsContent))
        }
        let list = ScheduleList(schedules: visible, now: settings.clock().wall)
        return Response(status: .ok, headers: [.contentType: "application/json"], body: list.makeBody())
    }

    func schedule(_ request: Request, _ context: RoostContext) async throws -> Response {
        let found = try await visibleSchedule(request, context)
        let principal = try principal(request).get()
        let showsContent = await isContentReadable(of: found, by: principal, context)
        return .success { $0.schedule(found, showsContent: showsContent, at: settings.clock().wall) }
    }

    func createSchedule(_ request: Request, _ context: RoostContext) async throws -> Response {
        let (body, principal) = try await readAndAuthenticate(request)
        let schedule = try ScheduleReading.schedule(
            body, id: Self.newScheduleID, creator: principal, at: settings.clock().wall)
        let created = try await recording(
            AuditedAction(.createSchedule, on: schedule.id, schedule.name), by: principal, context
        ) {
            if let refusal = await refusalToRun(schedule, as: principal, context) { throw refusal }
            try await createTopicOnFirstUse(of: schedule, requestedBy: principal, context)
            return try await services.addSchedule(schedule).get()
        }
        return .success(.created) { $0.schedule(created, showsContent: true, at: settings.clock().wall) }
    }

    /// Replaces a schedule. The old schedule is removed, and the replacement gets a new id, because ids are never
    /// reused. This way, a pending run of the old schedule cannot be mistaken for a run of the new one.
    func changeSchedule(_ request: Request, _ context: RoostContext) async throws -> Response {
        let (body, principal) = try await readAndAuthenticate(request)
        let found = try await visibleSchedule(request, context)
        // If an admin changes another user's schedule, the schedule keeps its owner and still runs with the owner's
        // rights.
        let creator = found.creator.user == principal.user ? principal : found.creator
        let schedule = try ScheduleReading.schedule(
            body, id: Self.newScheduleID, creator: creator, at: settings.clock().wall)
        let action = AuditedAction(.changeSchedule, on: found.id, "\(found.name), now \(schedule.id)")
        let created = try await recording(action, by: principal, context) {
            // Check that the user who sent this request may also perform the scheduled action. Otherwise, an admin
            // whose token is limited to certain topics could reach other topics by editing someone else's schedule.
            if let refusal = await refusal(of: schedule, to: principal, context) { throw refusal }
            if let refusal = await refusalToRun(schedule, as: creator, context) { throw refusal }
            try await createTopicOnFirstUse(of: schedule, requestedBy: principal, context)
            return try await services.replaceSchedule(found.id, by: schedule).get()
        }
        return .success { $0.schedule(created, showsContent: true, at: settings.clock().wall) }
    }

    /// Reads a request's body, and then authenticates the request again. A schedule keeps the principal's rights, and a
    /// client can delay its body until its token has expired or the configuration has changed.
    private func readAndAuthenticate(_ request: Request) async throws -> (body: JSONView, principal: Principal) {
        let bytes: [UInt8] = try await read(request, of: try principal(request).get())
        return (try RequestReading.object(bytes), try principal(request).get())
    }

    /// Creates the schedule's topic if a publish by its owner would. Call this before storing the schedule, because
    /// runs do not trust a recreated topic that is newer than their schedule.
    private func createTopicOnFirstUse(
        of schedule: Schedule, requestedBy principal: Principal, _ context: RoostContext
    ) async throws {
        // A schedule with readers needs a table, but the first use creates a stream.
        guard case .publish(let topic, _, _, _) = schedule.action, schedule.readers == nil else { return }
        let port = front(of: context)
        guard await port.refusal(of: .create, on: topic, to: principal) == nil else { return }
        var create = Command.CreateTopic(name: topic)
        create.isFirstUse = true
        let owner = authentication.value.restricting(schedule.creator)
        let reply = await port.perform(.createTopic(create), as: owner, from: context.address)
        switch reply {
        // A missing topic is no error: somebody may create it before the first run.
        case .refused(.topicUnknown), .refused(.topicExists): break
        case .refused(let refusal): throw refusal
        default: break
        }
    }

    private static var newScheduleID: String {
        "schedule_\(hexadecimal(UInt64.random(in: 0 ... .max), digits: 16))"
    }

    func removeSchedule(_ request: Request, _ context: RoostContext) async throws -> Response {
        let principal = try principal(request).get()
        let found = try await visibleSchedule(request, context)
        try await recording(AuditedAction(.removeSchedule, on: found.id, found.name), by: principal, context) {
            try await services.removeSchedule(found.id).get()
        }
        return .success { writer in
            writer.beginObject()
            writer.key("id")
            writer.string(found.id)
            writer.key("removed")
            writer.bool(true)
            writer.endObject()
        }
    }

    /// Returns a refusal if `creator` may not run the schedule. Like a real run of the schedule, the check ignores any
    /// roles and groups that the creator no longer has (``Authentication/restricting(_:)``).
    private func refusalToRun(_ schedule: Schedule, as creator: Principal, _ context: RoostContext) async -> Refusal? {
        await refusal(of: schedule, to: authentication.value.restricting(creator), context)
    }

    /// Returns a refusal if the principal may not perform the schedule's action now; otherwise nil.
    private func refusal(
        of schedule: Schedule, to principal: Principal, _ context: RoostContext
    ) async -> Refusal? {
        switch schedule.action {
        case .publish(let topic, _, _, _):
            return await front(of: context).refusal(of: .write, on: topic, to: principal)
        case .query(let sql, _):
            guard let statement = try? SQLStatement(sql) else { return .queryWrong("the query cannot be read") }
            for table in statement.tables {
                guard let topic = try? TopicName(table.name) else { return .tableUnknown(table.name) }
                if await front(of: context).refusal(of: .read, on: topic, to: principal) != nil {
                    return .tableUnknown(table.name)
                }
            }
            return nil
        }
    }

    /// Whether the principal may see the message or the SQL of a visible schedule. Being its owner is not enough,
    /// because a user can give a token with fewer rights to a less trusted device.
    private func isContentReadable(
        of schedule: Schedule, by principal: Principal, _ context: RoostContext
    ) async -> Bool {
        let isAdmin = principal.roles.contains(AccessPolicy.admin)
        if isAdmin, principal.narrowing == nil { return true }
        // A group may be what gives access to a private row, or gave access to a topic that is now deleted.
        guard isAdmin || Set(principal.groups).isSuperset(of: schedule.creator.groups) else { return false }
        switch schedule.action {
        case .publish(let topic, _, _, _):
            return await front(of: context).isReadable(topic, by: principal)
        case .query:
            // Compare roles to avoid parsing the SQL. `visibleSchedules` has checked the `topics` claim of non-admins.
            guard isAdmin else { return Set(principal.roles).isSuperset(of: schedule.creator.roles) }
            return await refusal(of: schedule, to: principal, context) == nil
        }
    }

    /// Returns the schedules that the user may see. This can parse the SQL of each candidate.
    ///
    /// - Parameter candidates: returns the schedules to check. It may leave out those that the given user has not
    ///   created. The user is nil for an admin.
    private func visibleSchedules(
        _ request: Request, _ context: RoostContext, among candidates: (String?) -> [Schedule]
    ) async throws -> [Schedule] {
        let principal = try principal(request).get()
        let isAdmin =
            await front(of: context).refusal(
                of: .manage, on: try RequestReading.topicName(ScheduleRunner.topic), to: principal) == nil
        if isAdmin { return candidates(nil) }
        var visible: [Schedule] = []
        for schedule in candidates(principal.user) where schedule.creator.user == principal.user {
            // A schedule created while authentication was off has a creator with the admin role but no user name.
            // Anonymous clients have no name either, so they would pass as its creator once authentication is on. Hide
            // it from them.
            if principal.isAnonymous, schedule.creator.roles.contains(AccessPolicy.admin) { continue }
            // A token can be limited to certain topics. In that case, hide a schedule if the token does not permit its
            // action.
            if principal.narrowing != nil, await refusal(of: schedule, to: principal, context) != nil { continue }
            visible.append(schedule)
        }
        return visible
    }

    /// Returns the schedule whose id is in the request's path. A schedule that the user may not see is reported as
    /// unknown.
    private func visibleSchedule(_ request: Request, _ context: RoostContext) async throws -> Schedule {
        // Authenticate first, because the lookup locks the ledger.
        _ = try principal(request).get()
        let id = percentDecoded(request.uri.path.dropFirst("/api/v1/schedules/".count).utf8) ?? ""
        let candidates: [Schedule] = services.schedule(id).map { [$0] } ?? []
        guard let found = try await visibleSchedules(request, context, among: { _ in candidates }).first else {
            throw Refusal.scheduleUnknown(id)
        }
        return found
    }
}
