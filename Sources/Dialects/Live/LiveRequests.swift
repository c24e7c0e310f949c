import Broker
import JSON
import Model

/// Parses and encodes request-reply messages.
enum LiveRequests {
    /// Parses `{"topicName", "message", "timeout"?}` into one request for each topic.
    static func requests(_ attributes: LiveAttributes) throws(Refusal) -> [Command] {
        let fields = try attributes.view.requestFields(["message", "readers"])
        guard let message = fields[0] else {
            throw .invalidMessage("\"message\" is missing; it may be any JSON value")
        }
        guard fields[1]?.isNull ?? true else {
            throw .invalidMessage("a request cannot have \"readers\": to limit who gets it, use a private topic")
        }
        let timeout = try attributes.integer("timeout", in: 1...300_000)
        let payload = Array(message.bytes)
        return try attributes.topics().map { topic in
            var ask = Command.Ask(topic: topic, payload: payload)
            if let timeout { ask.timeout = .milliseconds(timeout) }
            return .request(ask)
        }
    }

    /// Parses `{"replyTo", "message", "done"?}`, or `{"replyTo", "error"}` if the responder failed.
    ///
    /// If `done` is missing, the reply is the last one.
    static func reply(_ attributes: LiveAttributes) throws(Refusal) -> Command {
        let fields = try attributes.view.requestFields(["replyTo", "message", "done", "error"])
        guard let text = try attributes.string(fields[0], named: "replyTo") else {
            throw .invalidMessage("\"replyTo\" is missing; it must be the \"replyTo\" of the request to answer")
        }
        // Treat a malformed id as 0. The broker then returns the same error as for a finished request, so a client that
        // tries to guess ids learns nothing from the error.
        let number = UInt64(text, radix: 36) ?? 0
        var isLast = true
        if let done = fields[2], !done.isNull {
            guard let given = done.bool else { throw attributes.wrong("done", done, "true or false") }
            isLast = given
        }
        if let failure = try attributes.string(fields[3], named: "error") {
            try checkFailure(failure, hasMessage: fields[1] != nil, isLast: isLast)
            return .reply(Command.RequestReply(replyTo: number, failure: failure))
        }
        return .reply(
            Command.RequestReply(replyTo: number, payload: fields[1].map { Array($0.bytes) } ?? [], isLast: isLast))
    }

    private static func checkFailure(_ failure: String, hasMessage: Bool, isLast: Bool) throws(Refusal) {
        let limit = Command.RequestReply.failureLimit
        guard failure.utf8.count <= limit else {
            throw .invalidMessage("\"error\" has \(failure.utf8.count) bytes; it may have at most \(limit)")
        }
        guard !hasMessage else {
            throw .invalidMessage("a reply has both \"message\" and \"error\"; it may have only one of them")
        }
        guard isLast else {
            throw .invalidMessage("\"done\" is false; a reply with \"error\" is always the last one")
        }
    }

    /// Encodes a request for its responder: `{"type":"request","topic","replyTo","data","user"?}`.
    static func text(_ request: RequestNotice, _ variant: LiveConversation.Variant) -> [UInt8] {
        LiveNotices.frame("request") { writer in
            writer.key("topic")
            writer.string(request.topic.text)
            writer.key("replyTo")
            writer.string(replyTo(request.replyTo))
            data(request.payload, variant, to: &writer)
            guard !request.user.isEmpty else { return }
            writer.key("user")
            writer.string(request.user)
        }
    }

    /// Encodes a reply for the requester: `{"type":"event","event":"reply","id"?,"topic","source","data","timestamp"}`.
    static func part(
        _ topic: TopicName, _ payload: [UInt8], _ source: String, _ time: WallTime, to reference: RequestReference,
        _ variant: LiveConversation.Variant
    ) -> [UInt8] {
        LiveNotices.frame("event") { writer in
            writer.key("event")
            writer.string("reply")
            if let id = reference.id {
                writer.key("id")
                writer.raw(id)
            }
            for (key, value): (StaticString, String) in [("topic", topic.text), ("source", source)] {
                writer.key(key)
                writer.string(value)
            }
            data(payload, variant, to: &writer)
            writer.key("timestamp")
            writer.string(Timestamp.text(time))
        }
    }

    /// Writes the `data` fields of the response to a request. The caller has already opened the JSON object.
    static func write(_ progress: RequestProgress, to writer: inout JSONWriter) {
        switch progress {
        case .part: break
        case .finished(let topic, let replies):
            writer.key("topicName")
            writer.string(topic.text)
            writer.key("replies")
            writer.integer(Int64(replies))
        case .replyTaken(let number):
            writer.key("replyTo")
            writer.string(replyTo(number))
        }
    }

    private static func replyTo(_ number: UInt64) -> String { String(number, radix: 36) }

    private static func data(_ payload: [UInt8], _ variant: LiveConversation.Variant, to writer: inout JSONWriter) {
        writer.key("data")
        switch variant {
        case .plain, .compact: writer.raw(payload)
        case .base64: writer.string(base64Encode(payload))
        }
    }
}
