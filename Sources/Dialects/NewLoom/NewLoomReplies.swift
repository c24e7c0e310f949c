import Broker
import JSON
import Model

/// Encodes errors, heartbeats and notices.
enum NewLoomReplies {
    static let heartbeat = Array(#"{"type":"heartbeat"}"#.utf8)

    /// Encodes `{"type":"error","code","message"}`, with the id of the chat or stream that caused the error.
    static func error(
        _ refusal: Refusal, about topic: TopicName? = nil, _ endpoint: NewLoomConversation.Endpoint = .chat
    ) -> [UInt8] {
        let (code, text) = self.code(of: refusal)
        return NewLoomEvents.object("error") { writer in
            for (key, value) in [("code", code), ("message", "\(text): \(refusal.sentence)")] {
                writer.key(key)
                writer.string(value)
            }
            guard let topic else { return }
            writer.key(endpoint.idKey)
            writer.raw(NewLoomEvents.id(of: topic, endpoint, in: nil))
        }
    }

    /// Returns one of the three error codes in NewLoom's documentation, with its text.
    static func code(of refusal: Refusal) -> (code: String, text: String) {
        switch refusal {
        case .authenticationRequired, .authenticationFailed, .authenticationExpired, .originForbidden:
            ("connection_error", "Authentication failed")
        case .permissionDenied: ("permission_denied", "Not authorized for this chat")
        case .invalidMessage, .notSupported, .topicUnknown, .topicExists, .cursorTooOld, .queryWrong, .tableUnknown,
            .rowUnknown, .notATable, .memberUnknown, .memberNeeded, .scheduleUnknown, .backupUnderWay:
            ("invalid_format", "Invalid message format")
        case .notReplicated, .unavailable, .internal: ("connection_error", "Internal server error")
        case .draining: ("connection_error", "This node is stopping")
        case .rateLimited, .connectionLimit, .addressLimit, .connectRateLimit, .subscriptionLimit, .presenceLimit,
            .groupLimit, .consumerGroupLimit, .traceLimit, .queryLimit, .queryShare, .queryQueueLimit, .scheduleLimit,
            .requestFailed, .diskShareUsedUp:
            ("connection_error", "Limit reached")
        }
    }

    static func gap(_ topic: TopicName, _ gap: Gap, _ endpoint: NewLoomConversation.Endpoint) -> [UInt8] {
        NewLoomEvents.object("gap") { writer in
            writer.key(endpoint.idKey)
            writer.raw(NewLoomEvents.id(of: topic, endpoint, in: nil))
            writer.key("messages")
            writer.unsigned(gap.to - gap.from + 1)
            writer.key("reason")
            writer.string(gap.reason.rawValue)
        }
    }

    static func expiring(_ time: WallTime) -> [UInt8] {
        NewLoomEvents.object("auth") { writer in
            for (key, value) in [("status", "expiring"), ("expires_at", Timestamp.text(time))] {
                writer.key(key)
                writer.string(value)
            }
        }
    }

    static func draining(_ delay: Duration) -> [UInt8] {
        NewLoomEvents.object("error") { writer in
            let text = "This node is shutting down: reconnect in \(delay.milliseconds) ms"
            for (key, value) in [("code", "connection_error"), ("message", text)] {
                writer.key(key)
                writer.string(value)
            }
        }
    }
}
