import JSON
import Model

/// A client's message in `graphql-transport-ws`. Also encodes the server's messages.
enum GraphQLMessage {
    /// `connection_init`. `token` is the payload's `authorization` field; `nil` if there is none.
    case initialise(token: String?)
    /// A ping with its JSON payload. The pong must return the same payload.
    case ping([UInt8]?)
    case pong
    case subscribe(id: String, payload: JSONView)
    case complete(id: String)

    /// The message is invalid, and the connection is closed with 4400.
    struct Malformed: Error {
        let message: String
    }

    init(_ text: [UInt8]) throws(Malformed) {
        let fields: JSONFields
        do throws(JSONError) {
            fields = try JSONView(parsing: text).fields(["type", "id", "payload"])
        } catch {
            throw Malformed(message: "Invalid message: \(error.description)")
        }
        guard let type = fields[0]?.string else {
            throw Malformed(message: "Invalid message: \"type\" must be a string")
        }
        let payload = fields[2].flatMap { $0.isNull ? nil : $0 }
        if let payload, payload.kind != .object {
            throw Malformed(message: "Invalid message: \"payload\" must be an object")
        }
        switch type {
        case "connection_init": self = .initialise(token: try Self.token(payload))
        case "ping": self = .ping(payload.map { Array($0.bytes) })
        case "pong": self = .pong
        case "subscribe":
            guard let payload else { throw Malformed(message: "Invalid message: \"payload\" is missing") }
            self = .subscribe(id: try Self.id(fields[1]), payload: payload)
        case "complete": self = .complete(id: try Self.id(fields[1]))
        default:
            throw Malformed(message: "Invalid message: unknown type \"\(type.excerpt(32))\"")
        }
    }

    private static func id(_ view: JSONView?) throws(Malformed) -> String {
        guard let id = view?.string, !id.isEmpty, id.utf8.count <= GraphQLConversation.idLimit else {
            throw Malformed(
                message: "Invalid message: \"id\" must be a string of 1 to \(GraphQLConversation.idLimit) bytes")
        }
        return id
    }

    /// Returns the token in the payload's `authorization` or `Authorization` field. A `Bearer` prefix is removed.
    private static func token(_ payload: JSONView?) throws(Malformed) -> String? {
        guard let value = payload?["authorization"] ?? payload?["Authorization"], !value.isNull else { return nil }
        guard let text = value.string else {
            throw Malformed(message: "Invalid message: \"authorization\" must be a string")
        }
        let words = text.split(separator: " ", maxSplits: 1)
        if words.count == 2, words[0].lowercased() == "bearer" { return String(words[1].drop { $0 == " " }) }
        return text
    }

    // MARK: Server messages

    private static func text(_ type: StaticString, id: String?, _ body: (inout JSONWriter) -> Void) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        if let id {
            writer.key("id")
            writer.string(id)
        }
        writer.key("type")
        writer.string("\(type)")
        body(&writer)
        writer.endObject()
        return writer.bytes
    }

    static func pong(_ payload: [UInt8]?) -> [UInt8] {
        text("pong", id: nil) { writer in
            guard let payload else { return }
            writer.key("payload")
            writer.raw(payload)
        }
    }

    static func ping(code: String, message: String, time: WallTime?) -> [UInt8] {
        text("ping", id: nil) { writer in
            writer.key("payload")
            writer.beginObject()
            writer.key("code")
            writer.string(code)
            writer.key("message")
            writer.string(message)
            if let time {
                writer.key("expires_at")
                writer.string(Timestamp.text(time))
            }
            writer.endObject()
        }
    }

    static func complete(_ id: String) -> [UInt8] { text("complete", id: id) { _ in } }

    static func error(_ id: String, _ errors: [GraphQLError]) -> [UInt8] {
        text("error", id: id) { writer in
            writer.key("payload")
            GraphQLError.write(errors, to: &writer)
        }
    }

    static func next(_ id: String, _ result: [UInt8]) -> [UInt8] { nextHead(id) + result + Array("}".utf8) }

    /// Returns the start of a `next` message, up to and including `"payload":`.
    static func nextHead(_ id: String) -> [UInt8] {
        var writer = JSONWriter()
        writer.string(id)
        return Array(#"{"id":"#.utf8) + writer.bytes + Array(#","type":"next","payload":"#.utf8)
    }

    /// Encodes a `next` message that carries only errors or notices. Its `data` is `{key: null}`.
    static func nextWithoutEvent(
        _ id: String, _ key: String, errors: [GraphQLError], _ body: (inout JSONWriter) -> Void
    ) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        writer.key("data")
        writer.beginObject()
        writer.key(key)
        writer.null()
        writer.endObject()
        if !errors.isEmpty {
            writer.key("errors")
            GraphQLError.write(errors, to: &writer)
        }
        body(&writer)
        writer.endObject()
        return next(id, writer.bytes)
    }

    /// Writes `{topic: cursor, …}`.
    static func cursors(_ cursors: [(topic: TopicName, cursor: Cursor)], to writer: inout JSONWriter) {
        writer.beginObject()
        for (topic, cursor) in cursors {
            writer.key(topic.text)
            LiveCursors.write(cursor, to: &writer)
        }
        writer.endObject()
    }
}
