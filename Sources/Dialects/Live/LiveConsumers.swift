import Broker
import JSON
import Model

/// Parses and encodes the protocol messages that concern durable consumers.
enum LiveConsumers {
    private static let defaultExpiry: Duration = .seconds(86_400)
    private static let defaultAckTimeout: Duration = .seconds(30)
    private static let defaultWindow = 64
    /// The longest expiry or delay: one year, in milliseconds.
    private static let durationLimit: Int64 = 365 * 86_400_000

    // MARK: Requests

    /// Parses `{"consumer", "reset"?, "expiry"?, "window"?, "ackTimeout"?, "will"?}`.
    static func open(_ attributes: LiveAttributes) throws(Refusal) -> ConsumerCommand {
        guard let name = try attributes.string("consumer") else {
            throw .invalidMessage("\"consumer\" is missing; it must be the consumer's name")
        }
        var options = ConsumerOptions(
            name: name, resumes: try !attributes.bool("reset"),
            expiry: try duration("expiry", attributes) ?? defaultExpiry,
            window: try attributes.integer("window", in: 1...1_000).map(Int.init) ?? defaultWindow)
        options.ackTimeout =
            try attributes.integer("ackTimeout", in: 100...600_000).map { .milliseconds($0) } ?? defaultAckTimeout
        options.will = try will(attributes)
        return .open(options)
    }

    private static func will(_ attributes: LiveAttributes) throws(Refusal) -> LastWill? {
        guard let value = try attributes.value("will") else { return nil }
        let fields = LiveAttributes(view: value)
        let commands = value.kind == .object ? try LiveCommands.publish(fields, hasID: false) : []
        guard commands.count == 1, case .publish(let message) = commands[0] else {
            throw attributes.wrong("will", value, "an object with one \"topicName\" and a \"message\"")
        }
        return LastWill(message, delay: try duration("delay", fields) ?? .zero)
    }

    /// Parses `{"topicName", "group"?, "guarantee"?}`.
    static func subscribe(_ attributes: LiveAttributes) throws(Refusal) -> ConsumerCommand {
        let id = try subscription(attributes)
        let text = try attributes.string("guarantee") ?? name(of: .atLeastOnce)
        let allowed: [DeliveryGuarantee] = [.unacknowledged, .atLeastOnce] + (id.group == nil ? [.exactlyOnce] : [])
        guard let guarantee = allowed.first(where: { name(of: $0) == text }) else {
            throw .invalidMessage(
                "\"guarantee\" is \"\(text.excerpt(40))\"; \(id.group == nil ? "" : "in a group, ")it must be one of "
                    + allowed.map(name).joined(separator: ", "))
        }
        return .subscribe([ConsumerSubscription(id, guarantee: guarantee)])
    }

    /// Parses `{"topicName", "group"?}`.
    static func subscription(_ attributes: LiveAttributes) throws(Refusal) -> ConsumerSubscription.ID {
        let filter = try LiveAttributes.filter(try attributes.topicTexts(upTo: 1).joined())
        return ConsumerSubscription.ID(filter, group: try attributes.string("group"))
    }

    /// Parses `{"delivery"}`.
    static func number(_ attributes: LiveAttributes) throws(Refusal) -> UInt16 {
        guard let number = try attributes.integer("delivery", in: 1...Int64(UInt16.max)) else {
            throw .invalidMessage("\"delivery\" is missing; it must be the \"delivery\" of an event")
        }
        return UInt16(number)
    }

    /// Parses `{"expiry"?}`.
    static func close(_ attributes: LiveAttributes) throws(Refusal) -> ConsumerCommand {
        .close(expiry: try duration("expiry", attributes), keepsWill: false)
    }

    private static func duration(_ name: StaticString, _ attributes: LiveAttributes) throws(Refusal) -> Duration? {
        try attributes.integer(name, in: 0...durationLimit).map { .milliseconds($0) }
    }

    private static func name(of guarantee: DeliveryGuarantee) -> String {
        switch guarantee {
        case .unacknowledged: "none"
        case .atLeastOnce: "at-least-once"
        case .exactlyOnce: "exactly-once"
        }
    }

    // MARK: Replies and notices

    /// Writes the `data` fields of a successful response. The caller has already opened the JSON object.
    static func write(_ reply: ConsumerReply, to writer: inout JSONWriter) {
        switch reply {
        case .opened(let consumer):
            writer.key("resumed")
            writer.bool(consumer.isResumed)
            writer.key("subscriptions")
            writer.beginArray()
            for subscription in consumer.subscriptions {
                writer.beginObject()
                writer.key("topic")
                writer.string(subscription.id.filter.text)
                write(subscription.guarantee, group: subscription.id.group, to: &writer)
                writer.endObject()
            }
            writer.endArray()
        case .subscribed(let results):
            writer.key("created")
            writer.bool(results == [.success(true)])
        case .unsubscribed(let results):
            writer.key("removed")
            writer.bool(results == [true])
        case .done: break
        }
    }

    static func text(_ notice: ConsumerNotice, _ variant: LiveConversation.Variant) -> [UInt8]? {
        switch notice {
        case .delivery(let delivery): text(delivery, variant)
        case .released(let number):
            LiveNotices.frame("released") { writer in
                writer.key("delivery")
                writer.unsigned(UInt64(number))
            }
        case .withdrawn: nil
        case .takenOver: LiveNotices.frame("taken-over") { _ in }
        }
    }

    private static func text(_ delivery: ConsumerDelivery, _ variant: LiveConversation.Variant) -> [UInt8] {
        guard let message = delivery.item.record.message else { preconditionFailure("only messages are delivered") }
        var writer = JSONWriter(reservingCapacity: message.payload.count + 384)
        LiveEvents.write(message, of: delivery.item.record, variant, to: &writer) { writeFields(of: delivery, to: &$0) }
        return writer.bytes
    }

    /// Writes the extra fields of an event that is delivered to a durable consumer.
    static func writeFields(of delivery: ConsumerDelivery, to writer: inout JSONWriter) {
        write(delivery.guarantee, group: delivery.subscriptions.first?.id.group, to: &writer)
        guard delivery.guarantee != .unacknowledged else { return }
        writer.key("delivery")
        writer.unsigned(UInt64(delivery.number))
        writer.key("redelivered")
        writer.bool(delivery.isRedelivery)
    }

    private static func write(_ guarantee: DeliveryGuarantee, group: String?, to writer: inout JSONWriter) {
        writer.key("guarantee")
        writer.string(name(of: guarantee))
        guard let group else { return }
        writer.key("group")
        writer.string(group)
    }
}
