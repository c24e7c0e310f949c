import Broker
import JSON
import Model

/// Encodes the messages that the node sends without a request.
enum LiveNotices {
    /// Encodes the first message on a new connection, which describes the session.
    static func opened(
        _ session: String, _ principal: Principal, on node: ConversationContext.Node,
        authenticateWithin limit: Duration?,
        _ variant: LiveConversation.Variant
    ) -> [UInt8] {
        func writeData(to writer: inout JSONWriter) {
            writer.beginObject()
            write(principal, to: &writer)
            writer.verbatim(#","sessionId":"#)
            writer.string(session)
            writer.raw(node.liveFields)
            if let limit {
                writer.key("authenticateWithinMs")
                writer.integer(limit.milliseconds)
            }
            writer.endObject()
        }
        var writer = JSONWriter(reservingCapacity: 256 + node.liveFields.count)
        writer.beginObject(verbatim: #"{"type":"session","status":"open","data":"#)
        switch variant {
        case .plain, .compact: writeData(to: &writer)
        case .base64:
            var data = JSONWriter()
            writeData(to: &data)
            writer.string(base64Encode(data.bytes))
        }
        writer.endObject()
        return writer.bytes
    }

    /// Every session starts with a greeting from the node. This function encodes the part of the greeting that is the
    /// same for all sessions. The result is a list of JSON fields without enclosing braces.
    static func fields(ofNode name: String, cluster: String, limits: SessionLimits?) -> [UInt8] {
        var writer = JSONWriter()
        writer.key("node")
        writer.string(name)
        writer.key("cluster")
        writer.string(cluster)
        if let limits {
            writer.verbatim(#","limits":{"messageBytes":"#)
            writer.integer(Int64(limits.messageBytes))
            writer.verbatim(#","subscriptions":"#)
            writer.integer(Int64(limits.subscriptions))
            writer.endObject()
        }
        return writer.bytes
    }

    static func text(_ notice: Notice, _ variant: LiveConversation.Variant) -> [UInt8]? {
        switch notice {
        case .opened: nil
        case .event(let item): LiveEvents.text(item, variant)
        case .gap(let topic, let gap): gapText(topic, gap)
        case .cursor(let topic, let cursor):
            frame("cursor") { writer in
                writer.key("topic")
                writer.string(topic.text)
                writer.key("cursor")
                LiveCursors.write(cursor, to: &writer)
            }
        case .subscriptionEnded(let topic, let refusal):
            frame("unsubscribed") { writer in
                for (key, value) in [("topic", topic.text), ("error", refusal.sentence), ("code", refusal.code)] {
                    writer.key(key)
                    writer.string(value)
                }
            }
        case .presence(let event): LivePresence.member(event)
        case .presenceCount(let topic, let count): LivePresence.count(topic, count)
        case .typing(let event): LivePresence.typing(event)
        case .work(let work): LiveGroups.text(work, variant)
        case .consumer(let notice): LiveConsumers.text(notice, variant)
        case .request(let request): LiveRequests.text(request, variant)
        case .refused(let refusal):
            frame("error") { writer in
                for (key, value) in [("error", refusal.sentence), ("code", refusal.code)] {
                    writer.key(key)
                    writer.string(value)
                }
            }
        case .tokenExpiring(let time):
            frame("auth") { writer in
                writer.key("status")
                writer.string("expiring")
                writer.key("data")
                writer.beginObject()
                writer.key("expires_at")
                writer.string(Timestamp.text(time))
                writer.endObject()
            }
        case .draining(let retryAfter, let nodes): draining(retryAfter, nodes)
        case .figures(let report):
            frame("figures") { writer in
                writer.key("data")
                writer.beginObject()
                LiveStatus.write(report, to: &writer)
                writer.endObject()
            }
        case .instruction: nil
        case .figuresEnded(let refusal):
            frame("error") { writer in
                for (key, value) in [("error", refusal.sentence), ("code", refusal.code)] {
                    writer.key(key)
                    writer.string(value)
                }
            }
        }
    }

    /// Writes `user` and `groups`, and `expires_at` if the token expires.
    static func write(_ principal: Principal, to writer: inout JSONWriter) {
        user(principal, to: &writer)
        guard let expiry = principal.expiry else { return }
        writer.key("expires_at")
        writer.string(Timestamp.text(expiry))
    }

    private static func user(_ principal: Principal, to writer: inout JSONWriter) {
        writer.key("user")
        writer.string(principal.user)
        writer.verbatim(#","groups":"#)
        writer.beginArray()
        for group in principal.groups { writer.string(group) }
        writer.endArray()
    }

    private static func gapText(_ topic: TopicName, _ gap: Gap) -> [UInt8] {
        frame("gap") { writer in
            writer.key("topic")
            writer.string(topic.text)
            writer.key("partition")
            writer.string(gap.partition.description)
            writer.key("from")
            writer.unsigned(gap.from)
            writer.key("to")
            writer.unsigned(gap.to)
            writer.key("reason")
            writer.string(gap.reason.rawValue)
        }
    }

    private static func draining(_ retryAfter: Duration, _ nodes: [String]) -> [UInt8] {
        frame("drain") { writer in
            writer.key("data")
            writer.beginObject()
            writer.key("retryAfterMs")
            writer.integer(retryAfter.milliseconds)
            writer.key("nodes")
            writer.beginArray()
            for node in nodes { writer.string(node) }
            writer.endArray()
            writer.endObject()
        }
    }

    static func frame(_ type: String, _ body: (inout JSONWriter) -> Void) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        writer.key("type")
        writer.string(type)
        body(&writer)
        writer.endObject()
        return writer.bytes
    }
}
