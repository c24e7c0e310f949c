import Broker
import Model

/// Sends messages from the broker to an MQTT client, and passes the client's acknowledgements back.
struct MQTTDeliveries {
    /// The maximum number of topic aliases that the node assigns to a client. Further topics are always sent with their
    /// full names.
    private static let aliasLimit: UInt32 = 64

    private let aliasCount: Int
    private var aliases: [TopicName: Int] = [:]
    /// Maps the packet id of each unacknowledged message to the type of packet that the client must send next. The
    /// limit on unacknowledged messages keeps this dictionary small.
    private var expected: [UInt16: MQTTPacket.Kind] = [:]

    /// - Parameter aliasMaximum: the client's Topic Alias Maximum.
    init(aliasMaximum: UInt32) { aliasCount = Int(min(aliasMaximum, Self.aliasLimit)) }

    /// Sends a delivery. If the message cannot be sent to this client, for example because it is too large, it is
    /// dropped and counts as delivered [MQTT-3.1.2-25].
    mutating func deliver(_ delivery: ConsumerDelivery, at now: WallTime, _ turn: inout MQTTTurn) {
        let isSent = send(delivery, at: now, &turn)
        guard delivery.guarantee > .unacknowledged else { return }
        guard isSent else { return turn.request(.consumer(.acknowledge(delivery.number))) }
        expectAcknowledgement(of: delivery)
    }

    /// Like ``deliver(_:at:_:)``, but returns the packet instead of sending it. The packet is split, so that
    /// receivers can share the payload and the publisher's properties.
    ///
    /// Returns nil and changes nothing in two cases:
    ///
    /// - The message comes from the store of retained messages (it has a `tag`).
    /// - The message cannot be sent to this client.
    mutating func parts(of delivery: ConsumerDelivery, at now: WallTime, _ encoder: MQTTEncoder) -> EventParts? {
        guard delivery.tag.isEmpty, let parts = split(delivery, at: now, encoder) else { return nil }
        if delivery.guarantee > .unacknowledged { expectAcknowledgement(of: delivery) }
        return parts
    }

    private mutating func split(_ delivery: ConsumerDelivery, at now: WallTime, _ encoder: MQTTEncoder) -> EventParts? {
        guard let message = delivery.item.record.message else { return nil }
        let head = encode(delivery, encoder, at: now, omitsHeaders: true) { encoder.head(of: $0, for: message) }
        return head.map { EventParts(delivery.item, head: $0, body: .mqttBody(encoder.version)) }
    }

    private mutating func expectAcknowledgement(of delivery: ConsumerDelivery) {
        expected[delivery.number] = delivery.guarantee == .atLeastOnce ? .puback : .pubrec
    }

    /// Handles PUBACK, PUBREC or PUBCOMP.
    mutating func acknowledged(
        _ kind: MQTTPacket.Kind, id: UInt16, isFailure: Bool, _ turn: inout MQTTTurn
    ) throws(MQTTFailure) {
        switch (kind, expected[id]) {
        case (.pubrec, .pubcomp): turn.send(.pubrel, id: id)
        case (_, let wanted?) where wanted != kind:
            throw .violation("packet \(id) needs \(wanted.name), not \(kind.name)")
        case (.pubrec, _) where !isFailure:
            turn.request(.consumer(.confirmReceipt(id)), for: .receipt, number: UInt32(id))
        case (_, nil): break
        default:
            expected[id] = nil
            turn.request(.consumer(.acknowledge(id)))
        }
    }

    /// Sends PUBREL, which tells the client that it may forget the packet id. Before calling this, make sure that no
    /// node will ever resend the message with this id.
    mutating func release(_ id: UInt16, _ turn: inout MQTTTurn) {
        expected[id] = .pubcomp
        turn.send(.pubrel, id: id)
    }

    /// Called when the broker refuses to record a client's PUBREC. A temporary refusal is thrown as an error. If the
    /// refusal is permanent and the packet id is unknown, sends PUBREL so that the client can forget the id.
    func receiptRefused(_ id: UInt16, _ refusal: Refusal, _ turn: inout MQTTTurn) throws(MQTTFailure) {
        guard !MQTTReason(refusal).isTemporary else { throw MQTTFailure(refusal) }
        if expected[id] == nil { turn.send(.pubrel, id: id) }
    }

    private mutating func send(_ delivery: ConsumerDelivery, at now: WallTime, _ turn: inout MQTTTurn) -> Bool {
        let encoder = turn.encoder
        if delivery.item.isLarge, delivery.tag.isEmpty {
            // Encode the body last. If the packet is too large for the client, that work is not needed.
            guard let parts = split(delivery, at: now, encoder) else { return false }
            return turn.send(parts.head + parts.body.encode(parts.item))
        }
        let packet = encode(delivery, encoder, at: now, omitsHeaders: false) { packet in
            let bytes = encoder.publish(packet)
            return bytes.count <= encoder.packetLimit ? bytes : nil
        }
        return packet.map { turn.send($0) } ?? false
    }

    /// Encodes a delivery, with a topic alias if possible. Returns nil if the message cannot be sent to this client.
    ///
    /// - Parameter bytes: encodes a packet; returns nil if the packet is too large.
    private mutating func encode(
        _ delivery: ConsumerDelivery, _ encoder: MQTTEncoder, at now: WallTime, omitsHeaders: Bool,
        with bytes: (MQTTPacket.Publish) -> [UInt8]?
    ) -> [UInt8]? {
        let isFromStore = !delivery.tag.isEmpty
        guard let message = isFromStore ? RetainedMessage(row: delivery.item)?.message : delivery.item.record.message
        else { return nil }
        let known = aliases[message.topic]
        guard
            var packet = MQTTPacket.Publish(
                message, for: encoder, at: now, omitsHeaders: omitsHeaders, hasAlias: known != nil)
        else { return nil }
        (packet.qos, packet.id) = (MQTTQoS(delivery.guarantee), delivery.number)
        packet.isDuplicate = delivery.isRedelivery && packet.qos > .atMostOnce
        packet.isRetained = isFromStore
        for stored in isFromStore ? [delivery.tag] : delivery.subscriptions.map(\.options) {
            let options = MQTTSubscription.Options(stored: stored)
            if let identifier = options.identifier { packet.properties.append(.subscriptionID, number: identifier) }
            if options.isRetainAsPublished, message.headers.contains(RetainedMessage.marker) {
                packet.isRetained = true
            }
        }
        if known != nil || aliases.count < aliasCount {
            let alias = known ?? aliases.count + 1
            var aliased = packet
            aliased.properties.append(.topicAlias, number: alias)
            if known != nil { aliased.topic = "" }
            if let encoded = bytes(aliased) {
                aliases[message.topic] = alias
                return encoded
            }
        }
        // A very short name can fit where an alias does not.
        return packet.topic.isEmpty ? nil : bytes(packet)
    }
}
