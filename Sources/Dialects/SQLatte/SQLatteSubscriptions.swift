import Broker
import Model

/// The event types that one conversation is subscribed to.
///
/// `schedule_executed` comes only from the topic `$schedules`. `query_completed` comes from the conversation itself.
/// All other types may come from any topic that the user may read, including topics that are created later.
struct SQLatteSubscriptions {
    /// The event types, in the order in which the client subscribed to them.
    private(set) var events: [SQLatteEventType] = []
    /// The `subscribe` and `unsubscribe` requests that are not answered yet. `text` is the prepared answer for the
    /// client. `missing` is the number of replies that must still come from the broker before the answer is sent.
    private var waiting: [UInt32: (missing: Int, text: [UInt8])] = [:]
    private var lastNumber: UInt32 = 0
    /// The maximum number of pending subscription changes.
    private static let waitingLimit = 100

    /// The total size of the prepared answers in `waiting`, in bytes.
    var heldBytes: Int { waiting.values.reduce(0) { $0 + $1.text.count } }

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
        guard waiting.count < Self.waitingLimit else { throw .rateLimited }
        var commands: [Command] = []
        for filter in [TopicFilter.everything, Self.schedules] {
            let (before, after) = (Self.names(events, filter), Self.names(wanted, filter))
            guard before != after else { continue }
            commands.append(
                after.isEmpty
                    ? .unsubscribe([filter])
                    : .subscribe(Command.Subscribe(filters: [filter], conditions: [.anyEvent(after.map(\.brokerName))]))
            )
        }
        events = wanted
        lastNumber &+= 1
        guard !commands.isEmpty else { return [.send(text)] }
        waiting[lastNumber] = (commands.count, text)
        let reference = RequestReference(id: nil, method: method, batch: lastNumber)
        return commands.map { .request(Request(reference: reference, command: $0)) }
    }

    private static func names(_ events: [SQLatteEventType], _ filter: TopicFilter) -> [SQLatteEventType] {
        events.filter { name in
            name != .queryCompleted && (name == .scheduleExecuted) == (filter == schedules)
        }
    }

    /// Handles one reply from the broker. A client's `subscribe` or `unsubscribe` can need several broker commands.
    /// Returns the answer for the client once all of them have succeeded, or as soon as one is refused.
    mutating func addReply(_ reply: Reply, to number: UInt32, _ method: String) -> [UInt8]? {
        guard var change = waiting[number] else { return nil }
        // An emptied dictionary would keep its memory.
        defer { if waiting.isEmpty { waiting = [:] } }
        if case .refused(let refusal) = reply {
            waiting[number] = nil
            // The broker refused one command, but the others may have succeeded. So it is unclear which subscriptions
            // are active, and the client has to subscribe again.
            events = []
            return SQLatteReplies.refusal(refusal, to: method)
        }
        change.missing -= 1
        waiting[number] = change.missing > 0 ? change : nil
        return change.missing > 0 ? nil : change.text
    }
}
