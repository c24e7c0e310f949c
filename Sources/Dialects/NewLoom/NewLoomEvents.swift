import Broker
import JSON
import Model

/// Encodes messages and typing indicators in NewLoom's formats.
enum NewLoomEvents {
    static func chat(_ item: Sequenced) -> [UInt8] {
        guard let message = item.record.message else { preconditionFailure("only messages are delivered") }
        let payload = content(of: message)
        let id = self.id(of: message.topic, .chat, in: payload)
        let time = Timestamp.text(item.record.time.wall)
        switch message.event {
        case "new-message":
            return object("message") { writer in
                writer.key("message")
                writer.beginObject()
                writer.key("id")
                writer.unsigned(MessageIdentifier.number(item.record.origin, item.record.time))
                writer.key("content")
                writer.raw(shown(payload, message))
                writer.key("user")
                writer.string(user(message, payload))
                writer.key("timestamp")
                writer.string(time)
                writer.key("chat_id")
                writer.raw(id)
                writer.endObject()
            }
        case "status":
            guard let payload, let read = payload["message_id"], let status = payload["status"] else { fallthrough }
            return object("status") { writer in
                writer.key("chat_id")
                writer.raw(id)
                writer.key("message_id")
                writer.raw(read.bytes)
                writer.key("status")
                writer.raw(status.bytes)
                writer.key("user")
                writer.string(message.publisher)
                writer.key("timestamp")
                writer.string(time)
            }
        default: return other(message, .chat, id)
        }
    }

    static func stream(_ item: Sequenced) -> [UInt8] {
        guard let message = item.record.message else { preconditionFailure("only messages are delivered") }
        let payload = content(of: message)
        let id = self.id(of: message.topic, .streams, in: payload)
        let time = Timestamp.text(item.record.time.wall)
        // Use the event name as the type. If the message has only the default event name, use the `type` field of its
        // payload instead.
        let type = message.event == "new-message" ? payload?["type"]?.string ?? "" : message.event
        guard let payload, payload.kind == .object else { return other(message, .streams, id) }
        switch type {
        case "status_update":
            return object("status_update") { writer in
                writer.key("stream_id")
                writer.raw(id)
                writer.key("status")
                if let status = payload["status"] { writer.raw(status.bytes) } else { writer.null() }
                writer.key("timestamp")
                if let given = payload["timestamp"] { writer.raw(given.bytes) } else { writer.string(time) }
            }
        case "execution_stats":
            return object("execution_stats") { writer in
                writer.key("stream_id")
                writer.raw(id)
                writer.key("stats")
                members(payload["stats"] ?? payload, to: &writer)
            }
        case "error":
            return object("error") { writer in
                writer.key("stream_id")
                writer.raw(id)
                writer.key("error")
                members(payload["error"] ?? payload, adding: time, to: &writer)
            }
        default: return other(message, .streams, id)
        }
    }

    /// Encodes `{"type":"typing","chat_id","user","is_typing"}`.
    static func typing(_ event: PresenceEvent) -> [UInt8] {
        object("typing") { writer in
            writer.key("chat_id")
            let topic = event.key.scope.topic
            writer.raw(event.entry.state.isEmpty ? id(of: topic, .chat, in: nil) : event.entry.state)
            writer.key("user")
            writer.string(event.entry.user)
            writer.key("is_typing")
            writer.bool(event.what != .left)
        }
    }

    /// Returns the id of a chat or stream as JSON: the number `7` for the topic `chat/7`, or the string `"a"` for
    /// `chat/a`. There is one exception: if the payload gives the id of `chat/7` as the string `"7"`, the result is
    /// that string.
    static func id(of topic: TopicName, _ endpoint: NewLoomConversation.Endpoint, in payload: JSONView?) -> [UInt8] {
        let level = topic.text.droppingBytes(of: endpoint.level + "/")
        let number = Int64(level).flatMap { "\($0)" == level ? level : nil }
        if let given = payload?[endpoint == .chat ? "chat_id" : "stream_id"] {
            if given.string == level || given.integer.map({ "\($0)" }) == level { return Array(given.bytes) }
        }
        if let number { return Array(number.utf8) }
        var writer = JSONWriter()
        writer.string(level)
        return writer.bytes
    }

    static func object(_ type: String, _ body: (inout JSONWriter) -> Void) -> [UInt8] {
        var writer = JSONWriter(reservingCapacity: 256)
        writer.beginObject()
        writer.key("type")
        writer.string(type)
        body(&writer)
        writer.endObject()
        return writer.bytes
    }

    /// Encodes an event for which NewLoom has no format.
    private static func other(_ message: Message, _ endpoint: NewLoomConversation.Endpoint, _ id: [UInt8]) -> [UInt8] {
        object("event") { writer in
            writer.key("event")
            writer.string(message.event)
            writer.key(endpoint.idKey)
            writer.raw(id)
            writer.content(of: message)
        }
    }

    /// Parses the payload. The payload has been validated before, so a generous depth limit is safe here.
    private static func content(of message: Message) -> JSONView? {
        try? JSONView(parsing: message.json, depthLimit: JSONView.maximumDepthLimit)
    }

    private static func shown(_ payload: JSONView?, _ message: Message) -> [UInt8] {
        (payload?["content"] ?? payload?["text"]).map { Array($0.bytes) } ?? message.json
    }

    private static func user(_ message: Message, _ payload: JSONView?) -> String {
        message.publisher.isEmpty ? payload?["name"]?.string ?? "" : message.publisher
    }

    /// Writes an object without its `type` and `stream_id` fields, which the enclosing message already has.
    ///
    /// - Parameter time: the `timestamp` to add if the object has none.
    private static func members(_ view: JSONView, adding time: String? = nil, to writer: inout JSONWriter) {
        guard view.kind == .object else { return writer.raw(view.bytes) }
        writer.beginObject()
        var hasTime = false
        for (key, value) in view.members() {
            // Compare bytes, because `==` is slow for keys that are full of combining marks.
            if key.hasSameBytes(as: "type") || key.hasSameBytes(as: "stream_id") { continue }
            if key.hasSameBytes(as: "timestamp") { hasTime = true }
            writer.key(key)
            writer.raw(value.bytes)
        }
        if let time, !hasTime {
            writer.key("timestamp")
            writer.string(time)
        }
        writer.endObject()
    }
}
