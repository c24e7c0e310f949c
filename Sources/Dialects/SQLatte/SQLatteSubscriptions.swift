import Broker
import Model

/// The event types that one conversation is subscribed to.
///
/// `schedule_executed` comes only from the topic `$schedules`. `query_completed` comes from the conversation itself.
/// All other types may come from any topic that the user may read, including topics that are created later.
struct SQLatteSubscriptions {
    /// The event types, in the order in which the client subscribed to them.
    private(set) var events: [SQLatteEventType] = []
    /// The unfinished changes, oldest first. The broker works only on the first one, because it could finish several
    /// commands for one wildcard in any order.
    private var changes: [Change] = []
    /// The maximum number of unfinished changes.
    private static let changeLimit = 100

    /// A client's `subscribe` or `unsubscribe`.
    private struct Change {
        let method: String
        let before: [SQLatteEventType]
        let after: [SQLatteEventType]
        /// The prepared answer; nil if the client has been sent a refusal, or has not asked for the change.
        var answer: [UInt8]?
        var replyCount = 0

        var commands: [Command] { SQLatteSubscriptions.commands(from: before, to: after) }
        /// Leaves out `before`, which shares its memory with `after` of the previous change.
        var heldBytes: Int { (answer?.count ?? 0) + after.count * MemoryLayout<SQLatteEventType>.stride }
    }

    /// The approximate memory of the unfinished changes, in bytes.
    var heldBytes: Int { changes.reduce(0) { $0 + $1.heldBytes } }

    var reportsCompletions: Bool { events.contains(.queryCompleted) }

    /// The filter for the topic `$schedules`. It uses a wildcard so that clients can subscribe before the topic exists.
    private static let schedules: TopicFilter = {
        guard let filter = try? TopicFilter("$schedules/#") else { preconditionFailure("invalid topic filter") }
        return filter
    }()

    /// Adds event types.
    mutating func add(_ names: [SQLatteEventType]) throws(Refusal) -> [DialectStep] {
        let known = Set(events)
        let wanted = events + names.filter { !known.contains($0) }
        guard wanted.count <= SQLatteRequests.eventLimit else { throw .subscriptionLimit(SQLatteRequests.eventLimit) }
        return try change(to: wanted, "subscribe", saying: SQLatteReplies.eventTypes("subscribed", wanted))
    }

    /// Removes event types.
    mutating func remove(_ names: [SQLatteEventType]) throws(Refusal) -> [DialectStep] {
        let (known, removed) = (Set(events), Set(names))
        if let unknown = names.first(where: { !known.contains($0) }) {
            throw .invalidMessage("you are not subscribed to \"\(unknown.name)\"")
        }
        let wanted = events.filter { !removed.contains($0) }
        return try change(to: wanted, "unsubscribe", saying: SQLatteReplies.eventTypes("unsubscribed", wanted))
    }

    private mutating func change(
        to wanted: [SQLatteEventType], _ method: String, saying text: [UInt8]
    ) throws(Refusal) -> [DialectStep] {
        guard changes.count < Self.changeLimit else { throw .rateLimited }
        changes.append(Change(method: method, before: events, after: wanted, answer: text))
        events = wanted
        return changes.count == 1 ? startNextChange() : []
    }

    /// Answers the leading changes that need no command, and sends the commands of the next one to the broker.
    private mutating func startNextChange() -> [DialectStep] {
        let finished = changes.prefix(while: \.commands.isEmpty)
        let answers = finished.compactMap(\.answer).map(DialectStep.send)
        changes = Array(changes.dropFirst(finished.count))
        guard let next = changes.first else { return answers }
        // The batch number tells these replies from the refusals of invalid messages.
        let reference = RequestReference(id: nil, method: next.method, batch: 0)
        return answers + next.commands.map { .request(Request(reference: reference, command: $0)) }
    }

    private static func commands(from old: [SQLatteEventType], to new: [SQLatteEventType]) -> [Command] {
        [TopicFilter.everything, schedules].compactMap { filter in
            let wanted = names(new, filter)
            guard wanted != names(old, filter) else { return nil }
            guard !wanted.isEmpty else { return .unsubscribe([filter]) }
            return .subscribe(Command.Subscribe(filters: [filter], conditions: [.anyEvent(wanted.map(\.brokerName))]))
        }
    }

    private static func names(_ events: [SQLatteEventType], _ filter: TopicFilter) -> [SQLatteEventType] {
        events.filter { name in
            name != .queryCompleted && (name == .scheduleExecuted) == (filter == schedules)
        }
    }

    /// Handles one reply from the broker. A change can need several commands. The client gets its answer once all of
    /// them have succeeded, or as soon as one is refused. The next change starts after the last reply.
    mutating func addReply(_ reply: Reply) -> [DialectStep] {
        guard !changes.isEmpty else { return [] }
        var texts: [[UInt8]] = []
        if case .refused(let refusal) = reply, changes[0].answer != nil {
            // The later changes build on this one, so they fail too.
            texts = changes.map { SQLatteReplies.refusal(refusal, to: $0.method) }
            changes.removeSubrange(1...)
            changes[0].answer = nil
            let failed = changes[0]
            events = failed.before
            // If the change has another command, that one may succeed. Undo it.
            if failed.commands.count > 1 {
                changes.append(Change(method: failed.method, before: failed.after, after: failed.before))
            }
        }
        changes[0].replyCount += 1
        guard changes[0].replyCount == changes[0].commands.count else { return texts.map(DialectStep.send) }
        if let answer = changes.removeFirst().answer { texts.append(answer) }
        return texts.map(DialectStep.send) + startNextChange()
    }
}
