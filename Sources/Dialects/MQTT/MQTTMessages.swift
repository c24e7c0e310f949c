import Broker
import Model

/// The names of the reserved message headers that store MQTT-specific fields.
enum MQTTHeader {
    /// The message's QoS, as one byte. Messages from other protocols lack this header, and are delivered with the
    /// subscription's QoS.
    static let qos = ":mqtt-qos"
    /// The header for the MQTT properties that are passed on to subscribers (``MQTTProperty/forwarded``). They are
    /// encoded as in an MQTT packet.
    static let properties = ":mqtt-properties"
    /// MQTT user properties are stored as message headers, and header names that start with `:` are reserved. So if a
    /// property's name starts with `:`, the node puts this prefix before the name.
    static let userPrefix = ":mqtt-user"
    /// The original MQTT topic name. A message has this header only if the name was too long and had to be shortened.
    static let name = ":name"
}

extension Command.Publish {
    /// Converts a client's PUBLISH or will message to a publish command for the broker.
    ///
    /// - Parameter topic: the broker's name for the packet's topic. If it is nil, the name is derived from the packet.
    init(_ packet: MQTTPacket.Publish, to topic: TopicName? = nil, _ settings: MQTTSettings) throws(Refusal) {
        let name: TopicName
        do { name = if let topic { topic } else { try TopicName(escaping: packet.topic) } } catch {
            throw .invalidMessage(error.description)
        }
        guard !name.isSystem else { throw .permissionDenied(action: AccessAction.write.rawValue, topic: name.text) }
        self.init(
            topic: name, payload: packet.payload, acknowledgement: packet.qos == .atMostOnce ? .none : .replicated,
            timeToLive: packet.properties.number(.messageExpiry).map { .seconds(max(1, $0)) })
        contentType = ContentType(detecting: payload)
        createsTopic = settings.topicDefaults
        acceptsMemoryTopic = true
        if !name.text.hasSameBytes(as: packet.topic), let literal = TopicName(anySpelling: packet.topic) {
            twin = literal
        }
        headers = [MessageHeader(name: MQTTHeader.qos, value: [packet.qos.rawValue])]
        if packet.isRetained { headers.append(RetainedMessage.marker) }
        if name.isShortened { headers.append(MessageHeader(name: MQTTHeader.name, value: Array(packet.topic.utf8))) }
        var forwarded = MQTTProperties()
        for entry in packet.properties.entries {
            if case .pair(let key, let value) = entry.value {
                let prefix = key.first == UInt8(ascii: ":") ? MQTTHeader.userPrefix : ""
                headers.append(MessageHeader(name: prefix + String(decoding: key, as: UTF8.self), value: value))
            } else if MQTTProperty.forwarded.contains(entry.property) {
                forwarded.append(entry.property, entry.value)
            }
        }
        guard !forwarded.entries.isEmpty else { return }
        var writer = ByteWriter()
        forwarded.write(to: &writer)
        headers.append(MessageHeader(name: MQTTHeader.properties, value: writer.bytes))
    }
}

extension MQTTPacket.Publish {
    /// Translates a message for a subscriber, at QoS 0. Returns nil if MQTT cannot express the topic's name, or if the
    /// message is clearly too large for the subscriber. The caller must still check the size of the encoded packet.
    ///
    /// - Parameters:
    ///   - omitsHeaders: whether to leave out the properties that come from the message's headers. Set it if
    ///     ``EventEncoding/mqttBody(_:)`` supplies them.
    ///   - hasAlias: whether the subscriber knows an alias for the topic. If so, a long name is left empty.
    init?(
        _ message: Message, for encoder: MQTTEncoder, at now: WallTime, omitsHeaders: Bool = false,
        hasAlias: Bool = false
    ) {
        let fullName = message.header(MQTTHeader.name)
        // Only MQTT clients can publish very long names. Those were validated on arrival, which is slow.
        var longName: [UInt8]? = fullName != nil && message.header(MQTTHeader.qos) != nil ? fullName : nil
        if hasAlias, longName != nil { longName = [] }
        // A packet that is dropped causes no backpressure, so it must not cost much.
        if message.size > encoder.packetLimit {
            let propertyBytes = encoder.version == .v5 ? message.sharedMQTTPropertyBytes : 0
            let nameBytes = longName?.count ?? 0
            guard nameBytes + propertyBytes + message.payload.count <= encoder.packetLimit else { return nil }
        }
        let decoded: String? = longName.map { String(decoding: $0, as: UTF8.self) }
        guard let name = decoded ?? message.topic.mqttName(from: fullName), name.utf8.count <= UInt16.max else {
            return nil
        }
        self.init(topic: name, payload: message.payload)
        guard encoder.version == .v5 else { return }
        if !omitsHeaders { properties.appendForwarded(of: message) }
        if let expiry = message.expiry {
            let milliseconds = max(expiry, now).milliseconds &- now.milliseconds
            properties.append(.messageExpiry, number: (max(1, milliseconds) - 1) / 1_000 + 1)
        }
        if !omitsHeaders { properties.appendUserProperties(of: message) }
    }
}

extension MQTTProperties {
    fileprivate mutating func appendForwarded(of message: Message) {
        guard let stored = message.header(MQTTHeader.properties) else { return }
        var reader = MQTTFieldReader(stored[...])
        // The properties may come from a newer version of Roost. If this node cannot parse them, it delivers the
        // message without them.
        let forwarded = try? MQTTProperties(from: &reader, allowing: MQTTProperty.forwarded, hasValidText: true)
        for entry in forwarded?.entries ?? [] { append(entry.property, entry.value) }
    }

    fileprivate mutating func appendUserProperties(of message: Message) {
        // Validating the headers' text is slow, and is repeated for each subscriber that reads the message from the
        // log. Skip the validation if the message has the QoS header. Such a message came from an MQTT client, so it
        // was already validated on arrival.
        let hasValidText = message.header(MQTTHeader.qos) != nil
        func isValid(_ text: [UInt8]) -> Bool { hasValidText ? text.count <= UInt16.max : String(mqtt: text) != nil }
        for header in message.headers {
            let prefix = header.isReserved ? MQTTHeader.userPrefix.utf8 : "".utf8
            guard header.name.utf8.starts(with: prefix) else { continue }
            let key = Array(Array(header.name.utf8).dropFirst(prefix.count))
            if isValid(key), isValid(header.value) { append(.user, .pair(key, header.value)) }
        }
    }
}

extension TopicName {
    /// Validates and returns the topic's name; nil if MQTT cannot express it.
    ///
    /// - Parameter fullName: the header ``MQTTHeader/name``, if the message has it.
    fileprivate func mqttName(from fullName: [UInt8]?) -> String? {
        let original = fullName ?? Array(unescaped.utf8)
        // Other protocols allow topic names that are invalid in MQTT. Deliver such a name in its escaped form.
        let name = String(mqtt: original).flatMap { $0.hasMQTTWildcard ? nil : $0 }
        return name ?? String(mqtt: text.utf8)
    }
}

extension Message {
    /// The encoded MQTT 5 properties that come from the message's headers. They are the same for all subscribers.
    fileprivate var sharedMQTTProperties: [UInt8] {
        var properties = MQTTProperties()
        properties.appendForwarded(of: self)
        properties.appendUserProperties(of: self)
        return properties.encodedEntries
    }

    /// The size of the properties in ``EventEncoding/mqttBody(_:)`` for MQTT 5, in bytes.
    var sharedMQTTPropertyBytes: Int { metadata?.mqttPropertyBytes { sharedMQTTProperties.count } ?? 0 }
}

extension EventEncoding {
    /// Encodes an event as a QoS 0 PUBLISH for the broker's fan-out (see ``MQTTSubscriptions``). Subscribers with the
    /// same MQTT version share the encoded bytes.
    static func mqtt(_ version: MQTTVersion) -> EventEncoding {
        EventEncoding(id: version == .v5 ? 41 : 40, isBinary: true) { item in
            let encoder = MQTTEncoder(version)
            let packet = item.record.message.flatMap { MQTTPacket.Publish($0, for: encoder, at: item.record.time.wall) }
            return packet.map(encoder.publish) ?? []
        }
    }

    /// The end of a PUBLISH, which is the same for all subscribers: the properties that come from the message's headers
    /// (only in MQTT 5), and then the payload. ``MQTTEncoder/head(of:for:)`` encodes the start.
    static func mqttBody(_ version: MQTTVersion) -> EventEncoding {
        version == .v5 ? mqttPropertiesAndPayload : mqttPayload
    }

    private static let mqttPayload = EventEncoding(id: 42, isBinary: true) { $0.record.message?.payload ?? [] }
    private static let mqttPropertiesAndPayload = EventEncoding(id: 43, isBinary: true) { item in
        guard let message = item.record.message else { return [] }
        return message.sharedMQTTProperties + message.payload
    }
}

extension MQTTQoS {
    init(_ guarantee: DeliveryGuarantee) {
        switch guarantee {
        case .unacknowledged: self = .atMostOnce
        case .atLeastOnce: self = .atLeastOnce
        case .exactlyOnce: self = .exactlyOnce
        }
    }

    var guarantee: DeliveryGuarantee {
        switch self {
        case .atMostOnce: .unacknowledged
        case .atLeastOnce: .atLeastOnce
        case .exactlyOnce: .exactlyOnce
        }
    }
}

extension MQTTReason {
    init(_ refusal: Refusal) {
        switch refusal {
        case .authenticationFailed, .authenticationExpired: self = .badCredentials
        // Treat `topicUnknown` as a permission error too. The broker normally creates a missing topic, so this refusal
        // means that the client is not allowed to create it.
        case .authenticationRequired, .permissionDenied, .originForbidden, .topicUnknown: self = .notAuthorized
        case .rateLimited, .connectRateLimit, .connectionLimit: self = .serverBusy
        case .notReplicated, .draining, .unavailable, .internal: self = .serverUnavailable
        case .addressLimit, .subscriptionLimit, .presenceLimit, .groupLimit, .consumerGroupLimit, .traceLimit,
            .queryLimit, .queryShare,
            .queryQueueLimit, .scheduleLimit, .diskShareUsedUp:
            self = .quotaExceeded
        case .invalidMessage, .topicExists, .rowUnknown, .notATable, .notSupported, .cursorTooOld, .queryWrong,
            .tableUnknown, .requestFailed, .memberUnknown, .memberNeeded, .backupUnderWay, .scheduleUnknown:
            self = .implementationSpecific
        }
    }

    /// Whether the same request may succeed on a new connection. This includes `badCredentials`, because the client can
    /// reconnect with a new token.
    var isTemporary: Bool { self == .serverBusy || self == .serverUnavailable || self == .badCredentials }
}

extension MQTTFailure {
    init(_ refusal: Refusal) { self.init(MQTTReason(refusal), refusal.sentence) }
}
