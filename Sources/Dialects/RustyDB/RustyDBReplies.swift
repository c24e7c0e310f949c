import Broker
import JSON
import Model

/// Encodes the server's messages as `{"type","payload","timestamp","id"?}`.
struct RustyDBReplies {
    /// Returns the current time, for `timestamp`.
    let clock: @Sendable () -> WallTime

    /// Encodes a message. `body` writes the fields of its payload.
    func message(_ type: StaticString, id: [UInt8]?, _ body: (inout JSONWriter) -> Void) -> [UInt8] {
        envelope(type, id: id) { writer in
            writer.key("payload")
            writer.beginObject()
            body(&writer)
            writer.endObject()
        }
    }

    private func envelope(_ type: StaticString, id: [UInt8]?, _ content: (inout JSONWriter) -> Void) -> [UInt8] {
        var writer = JSONWriter(reservingCapacity: 256)
        writer.beginObject()
        writer.key("type")
        writer.string("\(type)")
        content(&writer)
        writer.key("timestamp")
        writer.string(Timestamp.text(clock()))
        if let id {
            writer.key("id")
            writer.raw(id)
        }
        writer.endObject()
        return writer.bytes
    }

    /// Encodes a message of the type `data`. Its payload has the field `status`, followed by the fields that `body`
    /// writes.
    func data(_ status: String, id: [UInt8]?, _ body: (inout JSONWriter) -> Void) -> [UInt8] {
        message("data", id: id) { writer in
            writer.key("status")
            writer.string(status)
            body(&writer)
        }
    }

    /// Encodes a `data` or `error` message with a payload that is already encoded.
    func message(isError: Bool, _ payload: [UInt8], id: [UInt8]?) -> [UInt8] {
        envelope(isError ? "error" : "data", id: id) { writer in
            writer.key("payload")
            writer.raw(payload)
        }
    }

    /// Encodes the answer to a batch.
    func batch(_ results: [[UInt8]], id: [UInt8]?) -> [UInt8] {
        message("data", id: id) { writer in
            writer.key("results")
            writer.beginArray()
            for result in results { writer.raw(result) }
            writer.endArray()
        }
    }

    func refusal(_ refusal: Refusal, id: [UInt8]?, type: StaticString = "error") -> [UInt8] {
        message(type, id: id) { Self.refusal(refusal, to: &$0) }
    }

    static func refusal(_ refusal: Refusal, to writer: inout JSONWriter) {
        for (key, value): (StaticString, String) in [
            ("status", "error"), ("message", refusal.sentence), ("code", refusal.code),
        ] {
            writer.key(key)
            writer.string(value)
        }
        writer.key("details")
        writer.beginObject()
        if let topic = refusal.topic {
            writer.key("topic")
            writer.string(topic)
        }
        writer.endObject()
    }

    /// Encodes the reply to a request that is neither a query nor a subscription.
    func text(_ reply: Reply, to reference: RequestReference) -> [UInt8] {
        let id = reference.id
        return switch reply {
        case .pong:
            // In RustyDB's documentation, `pong` has no payload.
            envelope("pong", id: id) { _ in }
        case .authenticated(let principal):
            message("auth_success", id: id) { Self.authenticated(principal, to: &$0) }
        case .refused(let refusal) where reference.method == "auth":
            self.refusal(refusal, id: id, type: "auth_error")
        case .refused(let refusal): self.refusal(refusal, id: id)
        case .published(_, let receipt, let level):
            data("success", id: id) { writer in
                LiveEvents.writePosition(receipt.partition, receipt.offset, receipt.time, to: &writer)
                writer.key("ack")
                writer.string(level.rawValue)
            }
        case .subscribed, .unsubscribed, .topicCreated, .topicChanged, .topicDestroyed, .topics, .topic, .permission,
            .history, .row, .rows, .queriesCancelled, .presence, .presenceSet, .typingNoted, .requested, .acknowledged,
            .consumer, .retained, .cluster, .figures, .followingFigures, .traced, .numbered, .instructed, .census:
            self.refusal(.internal("the broker sent an unexpected reply"), id: id)
        }
    }

    private static func authenticated(_ principal: Principal, to writer: inout JSONWriter) {
        writer.key("status")
        writer.string("success")
        LiveNotices.write(principal, to: &writer)
        writer.key("roles")
        writer.beginArray()
        for role in principal.roles { writer.string(role) }
        writer.endArray()
    }

    /// Encodes the confirmation of a subscription, with the start cursor for each topic.
    func subscribed(_ topics: [TopicFilter], _ cursors: [(topic: TopicName, cursor: Cursor)], id: [UInt8]?) -> [UInt8] {
        data("subscribed", id: id) { writer in
            writer.key("topics")
            writer.beginArray()
            for topic in topics { writer.string(topic.text) }
            writer.endArray()
            writer.key("cursor")
            writer.beginObject()
            for (topic, cursor) in cursors {
                writer.key(topic.text)
                LiveCursors.write(cursor, to: &writer)
            }
            writer.endObject()
        }
    }

    func unsubscribed(id: [UInt8]?) -> [UInt8] { data("unsubscribed", id: id) { _ in } }

    func gap(_ topic: TopicName, _ gap: Gap, id: [UInt8]?) -> [UInt8] {
        data("gap", id: id) { writer in
            for (key, value): (StaticString, String) in [
                ("topic", topic.text), ("partition", gap.partition.description), ("reason", gap.reason.rawValue),
            ] {
                writer.key(key)
                writer.string(value)
            }
            writer.key("from")
            writer.unsigned(gap.from)
            writer.key("to")
            writer.unsigned(gap.to)
        }
    }

    func cursor(_ topic: TopicName, _ cursor: Cursor, id: [UInt8]?) -> [UInt8] {
        data("cursor", id: id) { writer in
            writer.key("topic")
            writer.string(topic.text)
            writer.key("cursor")
            LiveCursors.write(cursor, to: &writer)
        }
    }

    func figures(_ report: StatusReport, id: [UInt8]?) -> [UInt8] {
        data("metrics", id: id) { writer in
            let figures = report.figures
            writer.key("node")
            writer.string(figures.node)
            writer.key("cpu")
            writer.double(figures.cpu)
            let counts: [(StaticString, UInt64)] = [
                ("memory", figures.memory), ("connections", figures.connections),
                ("subscriptions", figures.subscriptions), ("messages_in", figures.messagesIn),
                ("messages_out", figures.messagesOut), ("topics", figures.topics),
            ]
            for (key, value) in counts {
                writer.key(key)
                writer.unsigned(value)
            }
            writer.key("cluster")
            writer.beginObject()
            writer.key("name")
            writer.string(report.cluster.cluster)
            writer.key("members")
            writer.unsigned(UInt64(report.cluster.members.count))
            writer.key("alive")
            writer.unsigned(UInt64(report.cluster.members.count { $0.state == "alive" }))
            writer.key("lag")
            writer.unsigned(report.cluster.members.reduce(0) { max($0, $1.lag ?? 0) })
            writer.endObject()
        }
    }

    func expiring(_ time: WallTime) -> [UInt8] {
        message("data", id: nil) { writer in
            writer.key("status")
            writer.string("auth_expiring")
            writer.key("expires_at")
            writer.string(Timestamp.text(time))
        }
    }

    func draining(_ retryAfter: Duration, _ nodes: [String]) -> [UInt8] {
        message("data", id: nil) { writer in
            writer.key("status")
            writer.string("draining")
            writer.key("retry_after_ms")
            writer.integer(retryAfter.milliseconds)
            writer.key("nodes")
            writer.beginArray()
            for node in nodes { writer.string(node) }
            writer.endArray()
        }
    }
}

/// Encodes events as `data` messages. Each event is encoded once for all subscriptions, and each subscription then
/// appends its own id.
enum RustyDBEvents {
    static func form(id: [UInt8]?) -> BranchForm {
        let tail = id.map { Array(#","id":"#.utf8) + $0 + Array("}".utf8) } ?? Array("}".utf8)
        return BranchForm(body: body, tail: tail)
    }

    private static let body = EventEncoding(id: 60) { item in
        guard let message = item.record.message else { preconditionFailure("only messages are delivered") }
        var writer = JSONWriter(reservingCapacity: message.payload.count + 384)
        writer.beginObject()
        writer.key("type")
        writer.string("data")
        writer.key("payload")
        writer.beginObject()
        for (key, value): (StaticString, String) in [
            ("status", "event"), ("topic", message.topic.text), ("event", message.event), ("source", message.source),
        ] {
            writer.key(key)
            writer.string(value)
        }
        writer.content(of: message)
        LiveEvents.writePosition(item.record.partition(of: message), message.offset, item.record.time, to: &writer)
        let optional: [(StaticString, String?)] = [
            ("key", message.key), ("user", message.publisher.isEmpty ? nil : message.publisher),
            ("message_id", message.messageID),
        ]
        for case (let key, let value?) in optional {
            writer.key(key)
            writer.string(value)
        }
        writer.endObject()
        writer.key("timestamp")
        writer.string(Timestamp.text(item.record.time.wall))
        // Leave the JSON object open. Each subscription appends its own id and the closing brace (see ``BranchForm``).
        return writer.bytes
    }
}

extension Refusal {
    /// The topic that the refusal names, or `nil` if it names none.
    fileprivate var topic: String? {
        switch self {
        case .permissionDenied(_, let topic): topic
        case .tableUnknown(let name): name
        case .topicUnknown(let name), .topicExists(let name), .cursorTooOld(let name, _), .rowUnknown(let name, _),
            .notATable(let name):
            name.text
        case .groupLimit(let name, _, _): name?.text
        case .authenticationRequired, .authenticationFailed, .authenticationExpired, .invalidMessage, .notSupported,
            .notReplicated, .rateLimited, .connectionLimit, .addressLimit, .connectRateLimit, .originForbidden,
            .subscriptionLimit, .queryWrong, .traceLimit, .queryLimit, .queryShare, .queryQueueLimit, .presenceLimit,
            .requestFailed, .draining, .unavailable, .memberUnknown, .memberNeeded, .scheduleUnknown, .scheduleLimit,
            .backupUnderWay, .consumerGroupLimit, .diskShareUsedUp, .internal:
            nil
        }
    }
}
