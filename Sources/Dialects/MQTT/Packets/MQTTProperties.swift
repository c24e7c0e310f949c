import Model

/// The properties of an MQTT 5 packet, in their order on the wire (§2.2.2).
struct MQTTProperties: Equatable {
    /// The maximum number of properties in a client's packet. A client that sends more is disconnected.
    static let limit = 1_024

    struct Entry: Equatable {
        let property: MQTTProperty
        let value: Value
    }

    enum Value: Equatable {
        case number(UInt32)
        /// A string or binary data, of at most 65,535 bytes.
        case bytes([UInt8])
        /// The name and the value of a user property, as UTF-8. Each has at most 65,535 bytes.
        case pair([UInt8], [UInt8])
    }

    private(set) var entries: [Entry] = []

    init() {}

    /// The approximate memory of the properties, in bytes.
    var heldBytes: Int {
        var total = entries.count * 96
        for entry in entries {
            switch entry.value {
            case .number: break
            case .bytes(let bytes): total += bytes.count
            case .pair(let name, let value): total += name.count + value.count
            }
        }
        return total
    }

    /// Reads the total length of the properties, and then the properties themselves.
    ///
    /// - Parameters:
    ///   - allowed: the properties that the packet may have, in addition to user properties.
    ///   - otherwise: the reason code to fail with if the packet has any other property.
    ///   - hasValidText: whether a node has already checked the strings, so that they need no second check.
    init(
        from reader: inout MQTTFieldReader, allowing allowed: [MQTTProperty], otherwise: MQTTReason = .protocolError,
        hasValidText: Bool = false
    ) throws(MQTTFailure) {
        var fields = MQTTFieldReader(try reader.bytes(Int(try reader.varint())))
        while !fields.isAtEnd {
            guard entries.count < Self.limit else {
                throw MQTTFailure(.quotaExceeded, "a packet may have at most \(Self.limit) properties")
            }
            let id = try fields.u8()
            guard let property = MQTTProperty(rawValue: id) else { throw .malformed("there is no property \(id)") }
            append(property, try property.read(from: &fields, hasValidText: hasValidText))
        }
        var seen: Set<MQTTProperty> = []
        for entry in entries where entry.property != .user {
            guard allowed.contains(entry.property) else {
                throw MQTTFailure(otherwise, "the property \(entry.property) is not allowed in this packet")
            }
            guard seen.insert(entry.property).inserted else {
                throw .violation("the property \(entry.property) may occur only once")
            }
            try entry.property.validate(entry.value)
        }
    }

    subscript(property: MQTTProperty) -> Value? { entries.first { $0.property == property }?.value }

    func number(_ property: MQTTProperty) -> UInt32? {
        if case .number(let number) = self[property] { number } else { nil }
    }

    mutating func append(_ property: MQTTProperty, _ value: Value) {
        entries.append(Entry(property: property, value: value))
    }

    mutating func append(_ property: MQTTProperty, number: some BinaryInteger) {
        append(property, .number(UInt32(clamping: number)))
    }

    /// Appends a string property. Does nothing if `text` is not a valid MQTT string.
    mutating func append(_ property: MQTTProperty, text: String) {
        if String(mqtt: text.utf8) != nil { append(property, .bytes(Array(text.utf8))) }
    }

    /// Writes the length and the properties.
    func write(to writer: inout ByteWriter) {
        writer.lengthPrefixed(encodedEntries)
    }

    /// The properties as they appear in a packet, without their total length.
    var encodedEntries: [UInt8] {
        guard !entries.isEmpty else { return [] }
        var fields = ByteWriter()
        for entry in entries {
            fields.u8(entry.property.rawValue)
            switch (entry.value, entry.property.format) {
            case (.number(let number), .flag): fields.u8(UInt8(clamping: number))
            case (.number(let number), .twoBytes): fields.u16(UInt16(clamping: number))
            case (.number(let number), .fourBytes): fields.u32(number)
            case (.number(let number), _): fields.varint(UInt64(number))
            case (.bytes(let bytes), _): fields.mqttField(bytes)
            case (.pair(let name, let value), _):
                fields.mqttField(name)
                fields.mqttField(value)
            }
        }
        return fields.bytes
    }
}

/// The identifiers of properties (§2.2.2.2).
enum MQTTProperty: UInt8 {
    case payloadFormat = 0x01
    case messageExpiry = 0x02
    case contentType = 0x03
    case responseTopic = 0x08
    case correlationData = 0x09
    case subscriptionID = 0x0B
    case sessionExpiry = 0x11
    case assignedClientID = 0x12
    case serverKeepAlive = 0x13
    case authenticationMethod = 0x15
    case authenticationData = 0x16
    case requestProblemInformation = 0x17
    case willDelay = 0x18
    case requestResponseInformation = 0x19
    case responseInformation = 0x1A
    case serverReference = 0x1C
    case reasonString = 0x1F
    case receiveMaximum = 0x21
    case topicAliasMaximum = 0x22
    case topicAlias = 0x23
    case maximumQoS = 0x24
    case retainAvailable = 0x25
    case user = 0x26
    case maximumPacketSize = 0x27
    case wildcardsAvailable = 0x28
    case subscriptionIDsAvailable = 0x29
    case sharedSubscriptionsAvailable = 0x2A

    /// The properties that the node copies unchanged from a publisher's packet to its subscribers. User properties are
    /// forwarded separately.
    static let forwarded: [MQTTProperty] = [.payloadFormat, .contentType, .responseTopic, .correlationData]
    static let ofPublish = forwarded + [.messageExpiry, .topicAlias]
    static let ofWill = forwarded + [.messageExpiry, .willDelay]
    static let ofConnect: [MQTTProperty] = [
        .sessionExpiry, .authenticationMethod, .authenticationData, .requestProblemInformation,
        .requestResponseInformation, .receiveMaximum, .topicAliasMaximum, .maximumPacketSize,
    ]

    fileprivate enum Format {
        case flag, twoBytes, fourBytes, varint, string, binary, pair
    }

    fileprivate var format: Format {
        switch self {
        case .payloadFormat, .requestProblemInformation, .requestResponseInformation, .maximumQoS, .retainAvailable,
            .wildcardsAvailable, .subscriptionIDsAvailable, .sharedSubscriptionsAvailable:
            .flag
        case .serverKeepAlive, .receiveMaximum, .topicAliasMaximum, .topicAlias: .twoBytes
        case .messageExpiry, .sessionExpiry, .willDelay, .maximumPacketSize: .fourBytes
        case .subscriptionID: .varint
        case .contentType, .responseTopic, .assignedClientID, .authenticationMethod, .responseInformation,
            .serverReference, .reasonString:
            .string
        case .correlationData, .authenticationData: .binary
        case .user: .pair
        }
    }

    fileprivate func read(
        from reader: inout MQTTFieldReader, hasValidText: Bool
    ) throws(MQTTFailure) -> MQTTProperties.Value {
        switch format {
        case .flag: .number(try reader.integer(width: 1))
        case .twoBytes: .number(try reader.integer(width: 2))
        case .fourBytes: .number(try reader.integer(width: 4))
        case .varint: .number(try reader.varint())
        case .string: .bytes(try reader.utf8(isKnownValid: hasValidText))
        case .binary: .bytes(try reader.binary())
        case .pair: .pair(try reader.utf8(isKnownValid: hasValidText), try reader.utf8(isKnownValid: hasValidText))
        }
    }

    fileprivate func validate(_ value: MQTTProperties.Value) throws(MQTTFailure) {
        switch (self, value) {
        case (_, .number(2...)) where format == .flag: throw .violation("the property \(self) must be 0 or 1")
        case (.receiveMaximum, .number(0)), (.maximumPacketSize, .number(0)), (.subscriptionID, .number(0)):
            throw .violation("the property \(self) must be 1 or more")
        case (.responseTopic, .bytes(let name))
        where name.isEmpty || String(decoding: name, as: UTF8.self).hasMQTTWildcard:
            throw .violation("a response topic must be a topic name without wildcards")
        default: break
        }
    }
}
