import Broker
import JSON
import Model

/// Reads and writes the messages of queue groups.
enum LiveGroups {
    /// Parses `group`, `ack` and `ackTimeout` of a subscription. Returns `nil` if there is no group.
    static func membership(
        group: JSONView?, ack: JSONView?, ackTimeout: JSONView?, of attributes: LiveAttributes
    ) throws(Refusal) -> Command.GroupOptions? {
        let acknowledges = try attributes.bool(ack, named: "ack") ?? false
        let timeout = try attributes.integer(ackTimeout, named: "ackTimeout", in: 100...600_000)
        guard let name = try attributes.string(group, named: "group") else {
            guard !acknowledges, timeout == nil else {
                throw .invalidMessage("\"ack\" and \"ackTimeout\" need a \"group\"")
            }
            return nil
        }
        guard acknowledges || timeout == nil else {
            throw .invalidMessage("\"ackTimeout\" needs \"ack\": true")
        }
        var membership = Command.GroupOptions(name: name, acknowledges: acknowledges)
        if let timeout { membership.timeout = .milliseconds(timeout) }
        return membership
    }

    /// Parses `{"ackId"}`.
    static func acknowledgement(_ attributes: LiveAttributes) throws(Refusal) -> Command {
        guard let text = try attributes.string("ackId") else {
            throw .invalidMessage("\"ackId\" is missing; it must be the \"ackId\" of the event to acknowledge")
        }
        // Treat a malformed id as 0, which the broker refuses. The client gets the same error as for an id that was
        // already acknowledged, so the error does not help it to guess valid ids.
        return .acknowledge(UInt64(text, radix: 36) ?? 0)
    }

    /// Encodes a message for a member of a queue group. The event has the field `group`. If the member must acknowledge
    /// the message, the event also has `attempt` and `ackId`.
    static func text(_ work: DeliveryNotice, _ variant: LiveConversation.Variant) -> [UInt8] {
        guard let message = work.item.record.message else {
            preconditionFailure("only messages are delivered to groups")
        }
        var writer = JSONWriter(reservingCapacity: message.payload.count + 384)
        LiveEvents.write(message, of: work.item.record, variant, to: &writer) { writeFields(of: work, to: &$0) }
        return writer.bytes
    }

    /// Writes the extra fields of an event that is delivered to a queue group.
    static func writeFields(of work: DeliveryNotice, to writer: inout JSONWriter) {
        writer.key("group")
        writer.string(work.group)
        guard let number = work.acknowledgementID else { return }
        writer.key("attempt")
        writer.integer(Int64(work.attempt))
        writer.key("ackId")
        writer.string(String(number, radix: 36))
    }

    /// Writes the `data` fields of the response to `ack`. The caller has already opened the JSON object.
    static func write(acknowledged number: UInt64, to writer: inout JSONWriter) {
        writer.key("ackId")
        writer.string(String(number, radix: 36))
    }
}
