import Broker
import JSON
import Model

/// Parses payloads into commands.
enum RustyDBRequests {
    /// Parses `token`, a JWT.
    static func authenticate(_ payload: JSONView) throws(Refusal) -> Command {
        guard let token = try LiveAttributes(view: payload).string("token") else {
            throw .invalidMessage(
                "\"token\" is missing; it must be a JWT, such as the one from POST /api/v1/auth/login")
        }
        return .authenticate(token: token)
    }

    /// Parses `topic` or `topics`, with `since` and `filters`.
    static func subscribe(_ payload: JSONView) throws(Refusal) -> Command.Subscribe {
        let attributes = LiveAttributes(view: payload)
        return Command.Subscribe(
            filters: try topics(payload),
            conditions: try LiveCommands.conditions(attributes.value("filters"), of: attributes),
            since: try LiveCursors.since(attributes))
    }

    /// Parses the fields `query` (a `SELECT`) and `params` into a live query. Returns `nil` if the payload has no
    /// `query`, which means that the client is subscribing to topics instead.
    static func liveQuery(_ payload: JSONView) throws(Refusal) -> Query? {
        let attributes = LiveAttributes(view: payload)
        guard let sql = try attributes.string("query") else { return nil }
        let parameters = try attributes.value("params").map { (view) throws(Refusal) in try QueryParameters(view) }
        return Query(
            sql: sql, parameters: parameters ?? .none, isLive: true, chunkRows: chunkRows, chunkBytes: chunkBytes)
    }

    /// Parses `topic` (one name or wildcard) and `topics` (an array of them), and removes duplicates.
    static func topics(_ payload: JSONView) throws(Refusal) -> [TopicFilter] {
        let attributes = LiveAttributes(view: payload)
        var texts: [String] = []
        if let topic = try attributes.string("topic") { texts.append(topic) }
        func tooMany(_ count: Int) -> String {
            "\"topics\" names \(count) topics; it may name at most \(topicLimit)"
        }
        if let topics = try attributes.value("topics") {
            guard topics.kind == .array else { throw attributes.wrong("topics", topics, "an array of topic names") }
            for element in try topics.elements(upTo: topicLimit, tooMany) {
                guard let text = element.string else { throw attributes.wrong("topics", topics, "an array of strings") }
                texts.append(text)
            }
        }
        var filters: [TopicFilter] = []
        for text in texts { filters.append(try LiveAttributes.filter(text)) }
        filters = filters.unique
        guard !filters.isEmpty else {
            throw .invalidMessage("\"topic\" or \"topics\" is missing; name 1 to \(topicLimit) topics")
        }
        guard filters.count <= topicLimit else { throw .invalidMessage(tooMany(filters.count)) }
        return filters
    }

    static func publish(_ payload: JSONView) throws(Refusal) -> Command {
        let attributes = LiveAttributes(view: payload)
        guard let topic = try attributes.string("topic") else {
            throw .invalidMessage("\"topic\" is missing; it must be a topic name")
        }
        guard let message = payload["message"] else {
            throw .invalidMessage("\"message\" is missing; it may be any JSON value")
        }
        guard payload["readers"]?.isNull ?? true else {
            throw .invalidMessage("this protocol cannot set \"readers\"; write private rows at /live or with REST")
        }
        var publish = Command.Publish(
            topic: try LiveAttributes.topic(topic), payload: Array(message.bytes),
            event: try attributes.string("event") ?? "new-message", key: try attributes.string("key"),
            messageID: try attributes.string("message_id"))
        if let ack = try attributes.string("ack") {
            guard let level = Acknowledgement(rawValue: ack), level != .none else {
                throw .invalidMessage("\"ack\" is \"\(ack.excerpt(40))\"; it must be accepted, stored or replicated")
            }
            publish.acknowledgement = level
        }
        publish.timeToLive = try attributes.integer("ttl", in: 1...LiveCommands.millisecondLimit)
            .map { .milliseconds($0) }
        return .publish(publish)
    }

    /// Parses `sql`, `params` (an array or an object) and `streaming`.
    static func query(_ payload: JSONView) throws(Refusal) -> (query: Query, isStreaming: Bool) {
        let attributes = LiveAttributes(view: payload)
        guard let sql = try attributes.string("sql") else {
            throw .invalidMessage("\"sql\" is missing; it must be a SELECT")
        }
        let parameters = try attributes.value("params").map { (view) throws(Refusal) in try QueryParameters(view) }
        let query = Query(sql: sql, parameters: parameters ?? .none, chunkRows: chunkRows, chunkBytes: chunkBytes)
        return (query, try attributes.bool("streaming"))
    }

    /// Parses the queries of a batch.
    static func batch(_ payload: JSONView) throws(Refusal) -> [Query] {
        let attributes = LiveAttributes(view: payload)
        guard let queries = try attributes.value("queries"), queries.kind == .array else {
            throw .invalidMessage(
                "\"queries\" is missing; it must be an array of objects {\"sql\": …, \"params\": […]}")
        }
        func wrongCount(_ count: Int) -> String {
            "\"queries\" holds \(count) queries; it must hold 1 to \(RustyDBQueries.batchLimit)"
        }
        let items = try queries.elements(upTo: RustyDBQueries.batchLimit, wrongCount)
        guard !items.isEmpty else { throw .invalidMessage(wrongCount(0)) }
        var found: [Query] = []
        for item in items {
            guard item.kind == .object else {
                throw .invalidMessage("\"queries\" holds \(item.kind.rawValue); it must hold only objects {\"sql\": …}")
            }
            found.append(try query(item).query)
        }
        return found
    }

    /// The limits for one `data` message of a streaming query: the number of rows, and the approximate size in bytes.
    private static let (chunkRows, chunkBytes) = (1_000, 1 << 20)

    /// The maximum number of topics per subscription.
    static let topicLimit = 100
}
