import Broker
import JSON
import Model

/// The envelope of a client's message.
struct SQLatteMessage {
    let type: String
    let data: JSONView

    /// The list of types, for error messages.
    static let typesKnown =
        "known types are " + ["auth", "query", "subscribe", "unsubscribe", "batch", "ping"].joined(separator: ", ")

    /// Parses a text frame. `type` is set as soon as it is parsed, so that the caller has it even after an error.
    init(_ text: [UInt8], type: inout String) throws(Refusal) {
        let view: JSONView
        do throws(JSONError) { view = try JSONView(parsing: text) } catch {
            throw .invalidMessage("the message is not valid JSON: \(error.description)")
        }
        try self.init(view, type: &type)
    }

    init(_ view: JSONView, type: inout String) throws(Refusal) {
        guard view.kind == .object else {
            throw .invalidMessage(
                "the message is \(view.kind.rawValue); it must be an object {\"type\": …, \"data\": {…}}")
        }
        let fields = try view.requestFields(["type", "data"])
        guard let name = fields[0] else { throw .invalidMessage("\"type\" is missing; \(Self.typesKnown)") }
        guard let word = name.string else {
            throw .invalidMessage("\"type\" is \(name.kind.rawValue); it must be a string")
        }
        type = word
        if let data = fields[1], data.kind != .object {
            throw .invalidMessage("\"data\" is \(data.kind.rawValue); it must be an object")
        }
        self.type = word
        data = fields[1] ?? .emptyObject
    }
}

/// Parses the `data` field of client messages.
enum SQLatteRequests {
    /// The maximum number of messages in a batch.
    static let batchLimit = 100
    /// The limits for a conversation's event types: how many it may subscribe to, and the length of each name in bytes.
    static let (eventLimit, eventBytes) = (100, 256)

    /// Returns the token in `session_id`, or `nil` if it is missing.
    static func token(_ data: JSONView) throws(Refusal) -> String? {
        try LiveAttributes(view: data).string("session_id")
    }

    /// Returns the client's `schema` field, or `nil` if it is missing. The node passes it on to the program that
    /// translates questions into SQL.
    static func schema(_ data: JSONView) throws(Refusal) -> String? {
        try LiveAttributes(view: data).string("schema")
    }

    /// Parses `sql` or `question`, and their `params`.
    static func query(_ data: JSONView) throws(Refusal) -> (text: String, isSQL: Bool, parameters: QueryParameters) {
        let attributes = LiveAttributes(view: data)
        let (sql, question) = (try attributes.string("sql"), try attributes.string("question"))
        let parameters = try attributes.value("params").map { (view) throws(Refusal) in try QueryParameters(view) }
        switch (sql, question) {
        case (let sql?, nil): return (sql, true, parameters ?? .none)
        case (nil, let question?): return (question, false, parameters ?? .none)
        case (nil, nil):
            throw .invalidMessage("\"sql\" and \"question\" are missing; give a SELECT or a question")
        case (_?, _?):
            throw .invalidMessage("\"sql\" and \"question\" are both given; use one of \"sql\" and \"question\"")
        }
    }

    /// Parses `events`, an array of event types, and removes duplicates.
    static func events(_ data: JSONView) throws(Refusal) -> [SQLatteEventType] {
        let attributes = LiveAttributes(view: data)
        guard let events = try attributes.value("events") else {
            throw .invalidMessage("\"events\" is missing; it must be an array of event types")
        }
        guard events.kind == .array else { throw attributes.wrong("events", events, "an array of event types") }
        var names: [SQLatteEventType] = []
        guard events.elementCount <= eventLimit else { throw .subscriptionLimit(eventLimit) }
        for element in events.elements() {
            guard let name = element.string, !name.isEmpty, name.utf8.count <= eventBytes else {
                throw attributes.wrong("events", element, "an array of strings of 1 to \(eventBytes) bytes")
            }
            // The types of the protocol are ASCII. Hashing a non-ASCII name could be slow.
            if name.utf8.allSatisfy({ $0 < 0x80 }), SQLatteReplies.ownTypes.contains(name) {
                throw .invalidMessage(
                    "\"\(name)\" is a message of the protocol, not an event; you cannot subscribe to it")
            }
            names.append(SQLatteEventType(name))
        }
        guard !names.isEmpty else { throw .invalidMessage("\"events\" is empty; name at least one event type") }
        return names.unique
    }

    /// Parses `messages`, an array in which each message is an object or a JSON string.
    static func batch(_ data: JSONView) throws(Refusal) -> [JSONView] {
        let attributes = LiveAttributes(view: data)
        guard let messages = try attributes.value("messages"), messages.kind == .array else {
            throw .invalidMessage(
                "\"messages\" is missing; it must be an array of messages {\"type\": …, \"data\": {…}}")
        }
        func wrongCount(_ count: Int) -> String {
            "\"messages\" holds \(count) messages; it must hold 1 to \(batchLimit)"
        }
        let items = try messages.elements(upTo: batchLimit, wrongCount)
        guard !items.isEmpty else { throw .invalidMessage(wrongCount(0)) }
        return items
    }
}
