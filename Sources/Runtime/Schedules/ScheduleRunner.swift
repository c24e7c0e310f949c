import Broker
import Clustering
import Dialects
import Dispatch
import JSON
import Logging
import Model
import Synchronization

/// Runs the schedules that are assigned to this node, and publishes their results to ``topic``.
final class ScheduleRunner: Sendable {
    /// The topic for the results, which are events of type `schedule_executed`.
    static let topic = ScheduleReport.topic

    private let engine: Engine
    private let scheduler: Mutex<Scheduler>
    private let nextLogLine = Mutex(MonotonicTime.zero)
    private let loop = Mutex<Task<Void, Never>?>(nil)
    /// The queue on which the SQL of schedules is parsed. Parsing must not block a thread that serves clients: a long
    /// statement takes tens of milliseconds, and many schedules can be due at once.
    private let parsingQueue = DispatchQueue(label: "roost.schedules")

    /// The space that the report of a query has for its row count and its error, in bytes. An error that does not fit
    /// is replaced with `hiddenReason`.
    private static let resultBytes = 256
    private static let hiddenReason = "the query failed: run it yourself to see why"

    init(engine: Engine) {
        self.engine = engine
        scheduler = Mutex(Scheduler(own: engine.identity.id))
    }

    /// Starts to run schedules. Later calls do nothing.
    func start() {
        loop.withLock {
            guard $0 == nil else { return }
            $0 = Task { [weak self] in
                while !Task.isCancelled {
                    do { try await Task.sleep(for: .milliseconds(250)) } catch { return }
                    guard let self else { return }
                    await self.startDueRuns()
                }
            }
        }
    }

    /// Prevents new scheduled runs from starting. Runs in progress continue.
    func stop() { loop.withLock { $0?.cancel() } }

    /// Starts the runs that are due.
    private func startDueRuns() async {
        guard !engine.isStopping.load(ordering: .relaxed), engine.ledger.notAcceptingReason == nil else { return }
        let schedules = engine.ledger.read { $0.registry.liveSchedules }
        // Do not bother the control plane if there are no schedules.
        guard !schedules.isEmpty else { return }
        let living: [NodeID]
        do {
            living = try await engine.control.inspect { plane, _ in plane.writableMembers }
        } catch {
            return
        }
        let now = engine.settings.clock().wall
        let firings = scheduler.withLock { $0.advance(to: now, schedules: schedules, living: living) }
        var bySchedule: [String: [Scheduler.Firing]] = [:]
        for firing in firings { bySchedule[firing.schedule.id, default: []].append(firing) }
        for (id, firings) in bySchedule {
            Task {
                for firing in firings {
                    let plan = await self.plan(for: firing.schedule.action)
                    await self.fire(self.withCurrentRights(firing), plan)
                }
                self.scheduler.withLock { $0.finished(id) }
            }
        }
    }

    /// Returns a copy of `firing` with the creator's rights brought up to date. A schedule stores its creator's roles
    /// and groups, and this method removes any that the creator has lost (``Authentication/restricting(_:)``).
    private func withCurrentRights(_ firing: Scheduler.Firing) -> Scheduler.Firing {
        let stored = firing.schedule
        let schedule = Schedule(
            id: stored.id, name: stored.name, timing: stored.timing, action: stored.action, readers: stored.readers,
            creator: engine.authentication.value?.restricting(stored.creator) ?? stored.creator, created: stored.created
        )
        return Scheduler.Firing(schedule: schedule, due: firing.due)
    }

    /// The information that is needed to run a schedule's action.
    private struct Plan {
        /// The topics that the action reads or publishes to, without duplicates.
        var topics: [String] = []
        /// The parsed query; nil if the action is not a query, or if its SQL is invalid.
        var statement: SQLStatement?
    }

    private func plan(for action: Schedule.Action) async -> Plan {
        switch action {
        case .publish(let topic, _, _, _): return Plan(topics: [topic.text])
        case .query(let sql, _):
            return await withCheckedContinuation { continuation in
                parsingQueue.async {
                    // If the SQL is invalid, the broker refuses the query and gives the reason.
                    let statement = try? SQLStatement(sql)
                    let topics = Set(statement?.tables.map(\.name) ?? []).sorted()
                    continuation.resume(returning: Plan(topics: topics, statement: statement))
                }
            }
        }
    }

    private func fire(_ firing: Scheduler.Firing, _ plan: Plan) async {
        let before = generations(of: plan.topics, for: firing.schedule)
        var outcome = await attempt(firing, plan)
        // If publishing fails temporarily, retry for up to `Scheduler.misfireWindow` after the scheduled time. The
        // message has an id, so retries cannot publish it twice. Queries are not retried.
        while outcome.refusal?.isTemporary == true, firing.schedule.action.isRetried,
            engine.settings.clock().wall < firing.due + Scheduler.misfireWindow
        {
            // If this node is stopping, leave the run to the node that takes over the schedule.
            if engine.isStopping.load(ordering: .relaxed) { return }
            do { try await Task.sleep(for: .seconds(1)) } catch { return }
            outcome = await attempt(firing, plan)
        }
        guard let port = engine.loops.all.first else { return }
        if let refusal = outcome.refusal, claimLogLine() {
            let reason = refusal.reportedSentence
            engine.logger.notice(
                "a schedule failed",
                metadata: ["schedule": "\(firing.schedule.id)", "code": "\(refusal.code)", "reason": "\(reason)"])
        }
        // If a topic was deleted and recreated while the schedule ran, the schedule may have used either the old or the
        // new topic. In that case, report the topic's generation as 0 (unknown).
        let after = generations(of: plan.topics, for: firing.schedule)
        (outcome.topics, outcome.generations) = (plan.topics, zip(before, after).map { $0 == $1 ? $0 : 0 })
        await publishResult(firing, outcome, on: port)
    }

    private func generations(of topics: [String], for schedule: Schedule) -> [UInt32] {
        let names = topics.map { try? TopicName($0) }
        return engine.ledger.read { ScheduleReport.generations(of: names, for: schedule, in: $0.registry) }
    }

    private func attempt(_ firing: Scheduler.Firing, _ plan: Plan) async -> Outcome {
        guard let port = engine.loops.all.first else { return Outcome(refusal: .draining) }
        switch firing.schedule.action {
        case .query(let sql, let parameters):
            var query = Query(sql: sql)
            query.statement = plan.statement
            return await runQuery(query, parameters, of: firing.schedule, on: port)
        case .publish(let topic, let payload, let event, let key):
            return await publish(
                Command.Publish(topic: topic, payload: payload, event: event, key: key), firing, on: port)
        }
    }

    /// The result of a run.
    private struct Outcome {
        var rows: UInt64 = 0
        var refusal: Refusal?
        /// The topics that the schedule used.
        var topics: [String] = []
        /// The generation of each topic in `topics`. A topic's generation increases when the topic is deleted and
        /// created again.
        var generations: [UInt32] = []
    }

    private func runQuery(
        _ query: Query, _ parameters: [UInt8], of schedule: Schedule, on port: FrontPort
    ) async -> Outcome {
        var outcome = Outcome()
        var query = query
        query.isOfSchedule = true
        do {
            if !parameters.isEmpty { query.parameters = try QueryParameters(try JSONView(parsing: parameters)) }
        } catch {
            outcome.refusal = .invalidMessage("the parameters of the schedule's query cannot be read: \(error)")
            return outcome
        }
        let call = StreamedCall(.query(query), as: schedule.creator, on: port)
        defer { call.close() }
        while let reply = await call.next() {
            switch reply {
            case .rows(let chunk):
                outcome.rows += UInt64(chunk.rows.count)
                if case .limit(let limit) = chunk.end { outcome.refusal = .queryWrong(limit.sentence) }
            // Replace the error text. It can quote values and field names that readers of `$schedules` might not be
            // allowed to see.
            case .refused(.queryWrong): outcome.refusal = .queryWrong(Self.hiddenReason)
            case .refused(let refusal): outcome.refusal = refusal
            default: outcome.refusal = .internal("the broker sent an unexpected reply")
            }
            if reply.isLast { return outcome }
            call.more()
        }
        outcome.refusal = .draining
        return outcome
    }

    private func publish(_ publish: Command.Publish, _ firing: Scheduler.Firing, on port: FrontPort) async -> Outcome {
        var publish = publish
        publish.messageID = firing.schedule.firingID(due: firing.due)
        publish.publisher = Schedule.publisher
        if let readers = firing.schedule.readers { publish.readers = .changed(readers) }
        publish.scheduledAt = engine.ledger.read { $0.registry.creationTime(of: firing.schedule) }
        // A named user's schedule stays protected, because other nodes may have authentication on.
        publish.trustsAnyTopic = engine.authentication.value?.isOff == true && firing.schedule.creator.isAnonymous
        let durability = engine.ledger.read { $0.registry.topic(publish.topic)?.durability }
        publish.acknowledgement = durability == .memory ? .accepted : .stored
        let reply = await port.perform(.publish(publish), as: firing.schedule.creator)
        guard case .refused(let refusal) = reply else { return Outcome() }
        return Outcome(refusal: refusal)
    }

    /// Publishes the result of a run to `$schedules`. The message id identifies the run, so duplicates are dropped.
    private func publishResult(_ firing: Scheduler.Firing, _ outcome: Outcome, on port: FrontPort) async {
        guard let topic = try? TopicName(Self.topic) else { preconditionFailure("invalid topic: \(Self.topic)") }
        let system = Principal(user: Schedule.publisher, roles: [AccessPolicy.admin])
        if let command = Self.preparation(of: topic, engine.ledger.read({ $0.registry.topic(topic) })) {
            let reply = await port.perform(command, as: system)
            // Ignore `topicExists`: another schedule may have just created the topic.
            if case .refused(let refusal) = reply, refusal != .topicExists(topic) { return report(refusal) }
        }
        var publish = Command.Publish(
            topic: topic, payload: Self.paddedText(firing, outcome, node: engine.identity.name),
            event: "schedule_executed", key: firing.schedule.id, messageID: firing.schedule.firingID(due: firing.due))
        // Add headers only if every live node supports them. Otherwise the message would be refused.
        if engine.ledger.lowestWireVersion.load(ordering: .relaxed) >= WireVersions.contentTypes {
            publish.headers = ScheduleReport.headers(for: firing.schedule.action, of: firing.schedule.creator)
            publish.headers.append(ScheduleReport.header(generations: outcome.generations))
        }
        if case .refused(let refusal) = await port.perform(.publish(publish), as: system) { report(refusal) }
    }

    /// Returns the command that must run before a report is published to `$schedules`; nil if the topic is ready.
    ///
    /// - Parameter existing: the topic's definition; nil if the topic does not exist yet.
    private static func preparation(of topic: TopicName, _ existing: TopicDefinition?) -> Command? {
        // Users decide how large their reports are, so the number of messages alone would not protect the disk.
        let retention = Retention(messages: 100_000, bytes: 64 << 20, seconds: 7 * 86_400)
        guard let existing else {
            let permission = PermissionMask(guest: [.peek, .read], owner: .all, group: [.peek, .read])
            return .createTopic(Command.CreateTopic(name: topic, retention: retention, permission: permission))
        }
        // Older builds created the topic without a limit on bytes. Any other retention was chosen by an admin.
        guard existing.settings.retention == Retention(messages: retention.messages, seconds: retention.seconds) else {
            return nil
        }
        return .changeTopic(topic, retention: retention, permission: nil)
    }

    /// Returns true at most once a second. Users decide how many schedules fail, and must not be able to flood the log.
    private func claimLogLine() -> Bool {
        let now = engine.settings.clock().monotonic
        return nextLogLine.withLock { next in
            guard now >= next else { return false }
            next = now + .seconds(1)
            return true
        }
    }

    private func report(_ refusal: Refusal) {
        guard claimLogLine() else { return }
        engine.logger.warning(
            "the result of a schedule could not be published", metadata: ["reason": "\(refusal.sentence)"])
    }

    /// Returns the JSON of a report. All reports of one query have the same size, whatever its result.
    ///
    /// Other users cannot read these reports, but they can measure them by where a page of `$schedules` ends. With the
    /// number of digits in `rows_returned`, a user who can write to the query's topic could work out its parameters.
    private static func paddedText(_ firing: Scheduler.Firing, _ outcome: Outcome, node: String) -> [UInt8] {
        var json = text(firing, outcome, node: node)
        guard case .query = firing.schedule.action else { return json }
        let size = text(firing, Outcome(topics: outcome.topics), node: node).count + resultBytes
        if json.count > size { json = text(firing, outcome, node: node, reason: hiddenReason) }
        json.insert(contentsOf: repeatElement(UInt8(ascii: " "), count: max(0, size - json.count)), at: json.count - 1)
        return json
    }

    /// - Parameter reason: replaces the text of the error, if the run has failed.
    private static func text(
        _ firing: Scheduler.Firing, _ outcome: Outcome, node: String, reason: String? = nil
    ) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        writer.key("schedule_id")
        writer.string(firing.schedule.id)
        writer.key("schedule_name")
        writer.string(firing.schedule.name)
        writer.key("success")
        writer.bool(outcome.refusal == nil)
        writer.key("rows_returned")
        writer.unsigned(outcome.rows)
        let texts = [
            ("due", Timestamp.text(firing.due)), ("node", node),
            (ScheduleReport.ownerKey, firing.schedule.creator.user),
        ]
        for (key, value) in texts {
            writer.key(key)
            writer.string(value)
        }
        writer.key(ScheduleReport.topicsKey)
        writer.beginArray()
        // Readers of the report parse these names, and would have to normalize any other spelling each time.
        // If a normalized name exceeds 255 bytes, only admins and the owner see the report. The owner then needs a
        // token without a `topics` claim.
        for name in outcome.topics { writer.string(name.utf8.count <= TopicName.maximumLength ? name.composed : name) }
        writer.endArray()
        if let refusal = outcome.refusal {
            writer.key("error")
            writer.string(reason ?? refusal.reportedSentence)
            writer.key("code")
            writer.string(refusal.code)
        }
        writer.endObject()
        return writer.bytes
    }
}

extension Refusal {
    /// The text for a report. It omits a row's key, because a token that may only write to the table gets the report.
    fileprivate var reportedSentence: String {
        guard case .rowUnknown(let table, _) = self else { return sentence }
        return "table \"\(table)\" has no row with the schedule's key that you may read"
    }

    /// Whether a retry may succeed even if the user changes nothing.
    fileprivate var isTemporary: Bool {
        switch self {
        case .notReplicated, .rateLimited, .connectionLimit, .draining, .unavailable, .internal: true
        default: false
        }
    }
}
