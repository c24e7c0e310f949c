import Broker
import Dialects
import JSON
import Model

/// Parses REST requests into commands. If a field is invalid, the functions throw a refusal with that field's name.
enum RequestReading {
    static func object(_ body: [UInt8]) throws(Refusal) -> JSONView {
        do {
            let view = try JSONView(parsing: body)
            try view.requireUniqueKeys()
            return view
        } catch {
            throw .invalidMessage("the body must be a JSON object: \(error)")
        }
    }

    static func topicName(_ text: String) throws(Refusal) -> TopicName {
        do { return try TopicName(text) } catch { throw .invalidMessage("\(error)") }
    }

    static func createTopic(_ body: JSONView) throws(Refusal) -> Command {
        let (given, alias) = (try string(body, "name"), try string(body, "topicName"))
        guard let name = given ?? alias else {
            throw .invalidMessage("\"name\" is missing; it must be a topic name")
        }
        var topic = Command.CreateTopic(name: try topicName(name))
        switch try string(body, "kind") ?? "stream" {
        case "stream": topic.kind = .stream
        case "table": topic.kind = .table
        default: throw .invalidMessage("\"kind\" must be \"stream\" or \"table\"")
        }
        switch try string(body, "durability") ?? "disk" {
        case "disk": topic.durability = .disk
        case "memory": topic.durability = .memory
        default: throw .invalidMessage("\"durability\" must be \"disk\" or \"memory\"")
        }
        topic.retention = try retention(body) ?? .unlimited
        topic.permission = try permission(body)
        topic.owner = try string(body, "owner")
        try PermissionSpelling.check(body)
        return .createTopic(topic)
    }

    static func changeTopic(_ name: TopicName, _ body: JSONView) throws(Refusal) -> Command {
        let (retention, permission) = (try retention(body), try permission(body))
        guard retention != nil || permission != nil else {
            throw .invalidMessage("give \"retention\" or \"permission\", or both")
        }
        try PermissionSpelling.check(body)
        return .changeTopic(name, retention: retention, permission: permission)
    }

    private static let publishKeys: [StaticString] = [
        "topicName", "message", "event", "key", "messageId", "ack", "ttl", "encoding", "headers", "except", "readers",
    ]

    static func publish(_ topic: TopicName, _ body: JSONView) throws(Refusal) -> Command {
        guard let message = body["message"] else {
            throw .invalidMessage("\"message\" is missing; it may be any JSON value")
        }
        var publish = Command.Publish(topic: topic, payload: Array(message.bytes))
        if let event = try string(body, "event") { publish.event = event }
        publish.key = try string(body, "key")
        publish.messageID = try string(body, "messageId")
        if let level = try string(body, "ack") {
            guard let acknowledgement = Acknowledgement(rawValue: level) else {
                throw .invalidMessage("\"ack\" must be none, accepted, stored or replicated")
            }
            // Treat `"ack": "none"` (no reply) as `"accepted"`, because an HTTP request always needs a response.
            publish.acknowledgement = acknowledgement == .none ? .accepted : acknowledgement
        }
        if let ttl = try number(body, "ttl") {
            guard (1...maximumTimeToLive).contains(ttl) else {
                throw .invalidMessage("\"ttl\" must be milliseconds, 1 to \(maximumTimeToLive)")
            }
            publish.timeToLive = .milliseconds(Int64(ttl))
        }
        try publish.setContent(message, encoding: body["encoding"], headers: body["headers"])
        publish.excludedSession = try string(body, "except")
        publish.readers = try RowDraft.Readers(body["readers"])
        do throws(JSONError) { publish.unknownAttribute = try body.fields(publishKeys).otherKey } catch {
            throw .invalidMessage(error.description)
        }
        return .publish(publish)
    }

    static func history(_ topic: TopicName, query: (String) -> String?) throws(Refusal) -> Command {
        .history(try page(of: topic, query: query))
    }

    private static func page(of topic: TopicName, query: (String) -> String?) throws(Refusal) -> Command.History {
        var history = Command.History(topic: topic)
        if let since = query("since") { history.since = try start(since) }
        if let until = query("until") {
            guard let time = Timestamp.time(until) else {
                throw .invalidMessage("\"until\" must be a time in ISO 8601")
            }
            history.until = time
        }
        if let before = query("before") { history.before = try LiveCommands.messagePosition(before) }
        if let limit = query("limit") { history.limit = try self.limit(limit, upTo: 1_000) }
        return history
    }

    /// Creates the command that lists a table's rows in the order of their last change.
    static func rows(_ table: TopicName, query: (String) -> String?) throws(Refusal) -> Command {
        .history(try page(of: table, query: query).forRows)
    }

    static func listTopics(query: (String) -> String?) throws(Refusal) -> Command {
        var list = Command.ListTopics()
        if let filter = query("filter") { list.filter = try topicFilter(filter) }
        if let limit = query("limit") { list.limit = try self.limit(limit, upTo: 10_000) }
        if let after = query("after") { list.after = try topicName(after) }
        return .listTopics(list)
    }

    static func topicFilter(_ text: String) throws(Refusal) -> TopicFilter {
        do { return try TopicFilter(text) } catch { throw .invalidMessage("\(error)") }
    }

    /// Parses the query parameter `since`. Its value is `beginning`, `last:N`, an ISO 8601 time, or a cursor. A cursor
    /// can be written as a JSON object or as compact text.
    static func start(_ text: String) throws(Refusal) -> ReadStart {
        if text == "beginning" { return .beginning }
        if text.hasPrefix("last:") {
            guard let count = Int(text.dropFirst(5)), (1...1_000_000).contains(count) else {
                throw .invalidMessage("\"since\" of the form last:N needs a whole number, 1 to 1000000")
            }
            return .last(count)
        }
        if let time = Timestamp.time(text) { return .time(time) }
        if text.hasPrefix("{") { return .cursor(try cursor(object(Array(text.utf8)))) }
        do { return .cursor(try Cursor(compactText: text)) } catch {
            throw .invalidMessage("\"since\" must be beginning, last:N, a time in ISO 8601, or a cursor")
        }
    }

    private static func cursor(_ view: JSONView) throws(Refusal) -> Cursor {
        var offsets: [Partition: UInt64] = [:]
        for (name, value) in view.members() {
            guard let partition = Partition(name), let offset = value.unsigned, offsets.count < Cursor.maximumPartitions
            else { throw .invalidMessage("a cursor must be an object that maps partitions to offsets") }
            offsets[partition] = offset
        }
        return Cursor(offsets)
    }

    static func limit(_ text: String, upTo maximum: Int) throws(Refusal) -> Int {
        guard let limit = Int(text), (1...maximum).contains(limit) else {
            throw .invalidMessage("\"limit\" must be a number from 1 to \(maximum)")
        }
        return limit
    }

    private static func retention(_ body: JSONView) throws(Refusal) -> Retention? {
        guard let view = body["retention"], !view.isNull else { return nil }
        guard view.kind == .object else { throw .invalidMessage("\"retention\" must be an object") }
        func limit(_ name: String) throws(Refusal) -> UInt64? {
            guard let limit = try number(view, name) else { return nil }
            guard limit <= maximumRetention else {
                throw .invalidMessage("\"\(name)\" of \"retention\" must be a whole number, 1 to \(maximumRetention)")
            }
            return limit
        }
        return Retention(messages: try limit("messages"), bytes: try limit("bytes"), seconds: try limit("seconds"))
    }

    /// The maximum time to live in milliseconds: 100 years, as in all protocols.
    private static let maximumTimeToLive: UInt64 = 3_155_760_000_000
    /// The largest allowed value for a retention limit: 2⁵³. Above that, JavaScript numbers lose precision. The `/live`
    /// endpoint has the same maximum.
    private static let maximumRetention: UInt64 = 1 << 53

    private static func permission(_ body: JSONView) throws(Refusal) -> PermissionMask? {
        guard let bits = try number(body, "permission") else { return nil }
        guard let raw = UInt32(exactly: bits), let mask = PermissionMask(rawValue: raw) else {
            throw .invalidMessage("\"permission\" must be a number of 21 bits")
        }
        return mask
    }

    /// A string field; nil if it is missing or null.
    static func string(_ view: JSONView, _ name: String) throws(Refusal) -> String? {
        guard let field = view[name], !field.isNull else { return nil }
        guard let text = field.string else { throw .invalidMessage("\"\(name)\" must be a string") }
        return text
    }

    private static func number(_ view: JSONView, _ name: String) throws(Refusal) -> UInt64? {
        guard let field = view[name], !field.isNull else { return nil }
        guard let number = field.unsigned else { throw .invalidMessage("\"\(name)\" must be a whole number") }
        return number
    }
}
