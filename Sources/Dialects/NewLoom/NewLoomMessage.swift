import Broker
import JSON
import Model

/// A client's message: `{"type",…}`.
struct NewLoomMessage {
    let content: Content

    enum Content {
        /// The payload is `{"content","chat_id"}`, with both values as the client sent them.
        case message(TopicName, payload: [UInt8])
        /// The payload is `{"message_id","status","chat_id"}`.
        case status(TopicName, payload: [UInt8])
        /// A typing indicator. `id` is the chat's id as the client sent it.
        case typing(TopicName, Bool, id: [UInt8])
        case heartbeat
        case disconnect
    }

    init(_ text: [UInt8], _ endpoint: NewLoomConversation.Endpoint) throws(Refusal) {
        let fields: JSONFields
        do throws(JSONError) {
            fields = try JSONView(parsing: text).fields([
                "type", "chat_id", "content", "is_typing", "message_id", "status",
            ])
        } catch {
            throw .invalidMessage("the message is not a JSON object: \(error.description)")
        }
        guard let type = fields[0]?.string else {
            throw .invalidMessage("\"type\" is \(Self.found(fields[0])); \(Self.types(endpoint))")
        }
        switch (type, endpoint) {
        case ("heartbeat", _): content = .heartbeat
        case ("disconnect", _): content = .disconnect
        case ("message", .chat):
            let (topic, id) = try Self.chat(fields[1])
            guard let text = fields[2], text.kind == .string else {
                throw .invalidMessage("\"content\" is \(Self.found(fields[2])); it must be a string")
            }
            content = .message(topic, payload: Self.object([("content", Array(text.bytes)), ("chat_id", id)]))
        case ("typing", .chat):
            let (topic, id) = try Self.chat(fields[1])
            guard let isTyping = fields[3]?.bool else {
                throw .invalidMessage("\"is_typing\" is \(Self.found(fields[3])); it must be true or false")
            }
            content = .typing(topic, isTyping, id: id)
        case ("status", .chat):
            let (topic, id) = try Self.chat(fields[1])
            guard let message = fields[4], message.kind == .string || message.kind == .number,
                message.bytes.count <= Self.idLimit
            else {
                throw .invalidMessage(
                    "\"message_id\" is \(Self.found(fields[4])); it must be the id of a message")
            }
            guard let status = fields[5], status.isString("delivered") || status.isString("read") else {
                throw .invalidMessage("\"status\" is \(Self.found(fields[5])); it must be \"delivered\" or \"read\"")
            }
            content = .status(
                topic,
                payload: Self.object([
                    ("message_id", Array(message.bytes)), ("status", Array(status.bytes)), ("chat_id", id),
                ]))
        default: throw .invalidMessage("\"type\" is \"\(type.excerpt())\"; \(Self.types(endpoint))")
        }
    }

    /// The size limit of a message's id in bytes, including its quotation marks.
    private static let idLimit = 256

    /// Parses a chat id, which is a whole number or a string. Returns the chat's topic and the original bytes of the
    /// id.
    private static func chat(_ id: JSONView?) throws(Refusal) -> (TopicName, [UInt8]) {
        let level: String
        switch id?.kind {
        case .number: level = id?.integer.map { "\($0)" } ?? ""
        case .string: level = id?.string ?? ""
        default: level = ""
        }
        guard let id, !level.isEmpty, !level.contains("/") else {
            throw .invalidMessage("\"chat_id\" is \(found(id)); it must be a whole number, or a string without \"/\"")
        }
        do throws(TopicNameError) {
            return (try TopicName("chat/\(level)"), Array(id.bytes))
        } catch {
            throw .invalidMessage("\"chat_id\" is not the id of a chat: \(error.description)")
        }
    }

    private static func object(_ members: [(StaticString, [UInt8])]) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        for (key, value) in members {
            writer.key(key)
            writer.raw(value)
        }
        writer.endObject()
        return writer.bytes
    }

    private static func found(_ view: JSONView?) -> String {
        guard let view else { return "missing" }
        return view.bytes.count <= 40 ? String(decoding: view.bytes, as: UTF8.self) : view.kind.rawValue
    }

    private static func types(_ endpoint: NewLoomConversation.Endpoint) -> String {
        switch endpoint {
        case .chat: "it must be message, typing, status, heartbeat or disconnect"
        case .streams: "it must be heartbeat or disconnect"
        }
    }
}
