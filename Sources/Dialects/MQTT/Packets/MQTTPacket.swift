/// A packet from a client. Section numbers in this folder refer to the OASIS standard MQTT 5.0.
package enum MQTTPacket: Equatable {
    indirect case connect(Connect)
    case publish(Publish)
    /// PUBACK, PUBREC, PUBREL or PUBCOMP.
    case acknowledgement(Kind, id: UInt16, isFailure: Bool)
    case subscribe(id: UInt16, [MQTTSubscription])
    case unsubscribe(id: UInt16, filters: [String])
    case ping
    case disconnect(keepsWill: Bool, sessionExpiry: UInt32?)

    /// The packet types (§2.1.2).
    package enum Kind: UInt8 {
        case connect = 1
        case connack, publish, puback, pubrec, pubrel, pubcomp, subscribe, suback, unsubscribe, unsuback
        case pingreq, pingresp, disconnect, auth

        /// The first byte of the packet: its type and its flags (§2.1.3). The flags are fixed for all types except
        /// PUBLISH.
        var firstByte: UInt8 { rawValue << 4 | (self == .pubrel || self == .subscribe || self == .unsubscribe ? 2 : 0) }

        var name: String { "\(self)".uppercased() }
    }

    /// CONNECT (§3.1).
    package struct Connect: Equatable {
        var isCleanStart = false
        /// In seconds; 0 disables the keep-alive.
        var keepAlive: UInt16 = 0
        var properties = MQTTProperties()
        var clientID = ""
        var will: Publish?
        var user: String?
        var password: [UInt8]?
    }

    /// PUBLISH in either direction (§3.3), or the will in a CONNECT.
    package struct Publish: Equatable {
        /// The topic name. Empty if the packet identifies the topic by an alias instead.
        var topic: String
        var qos = MQTTQoS.atMostOnce
        var isRetained = false
        var isDuplicate = false
        /// The packet identifier; unused at QoS 0.
        var id: UInt16 = 0
        var properties = MQTTProperties()
        var payload: [UInt8] = []
    }
}

/// The MQTT versions. Each raw value is the protocol level in CONNECT.
package enum MQTTVersion: UInt8, Sendable {
    case v31 = 3
    case v311 = 4
    case v5 = 5
}

/// The quality of service of a message or a subscription (§4.3).
enum MQTTQoS: UInt8, Comparable {
    case atMostOnce, atLeastOnce, exactlyOnce

    static func < (left: MQTTQoS, right: MQTTQoS) -> Bool { left.rawValue < right.rawValue }
}

/// The reason codes that the node sends (§2.4).
package enum MQTTReason: UInt8, Sendable {
    case success = 0x00
    case noSubscriptionExisted = 0x11
    case unspecified = 0x80
    case malformedPacket = 0x81
    case protocolError = 0x82
    case implementationSpecific = 0x83
    case unsupportedVersion = 0x84
    case invalidClientID = 0x85
    case badCredentials = 0x86
    case notAuthorized = 0x87
    case serverUnavailable = 0x88
    case serverBusy = 0x89
    case badAuthenticationMethod = 0x8C
    case keepAliveTimeout = 0x8D
    case sessionTakenOver = 0x8E
    case invalidFilter = 0x8F
    case receiveMaximumExceeded = 0x93
    case invalidTopicAlias = 0x94
    case packetTooLarge = 0x95
    case rateTooHigh = 0x96
    case quotaExceeded = 0x97
    case administrativeAction = 0x98
    case useAnotherServer = 0x9C

    /// The equivalent CONNACK return code in MQTT 3.1 and 3.1.1; nil if there is none.
    var returnCode: UInt8? {
        switch self {
        case .success: 0
        case .unsupportedVersion: 1
        case .invalidClientID: 2
        case .serverUnavailable, .serverBusy, .quotaExceeded, .useAnotherServer, .implementationSpecific: 3
        case .badCredentials: 4
        case .notAuthorized: 5
        default: nil
        }
    }
}

/// An error that ends a connection. Where the standard allows several reason codes, Roost uses the same one as
/// mosquitto.
package struct MQTTFailure: Error, Equatable {
    /// The reason code to send. If it is nil, the node closes the connection without a CONNACK or DISCONNECT.
    package let reason: MQTTReason?
    package let sentence: String

    init(_ reason: MQTTReason?, _ sentence: String) {
        self.reason = reason
        self.sentence = sentence
    }

    static func malformed(_ sentence: String) -> MQTTFailure { MQTTFailure(.malformedPacket, sentence) }
    static func violation(_ sentence: String) -> MQTTFailure { MQTTFailure(.protocolError, sentence) }
    static func silent(_ sentence: String) -> MQTTFailure { MQTTFailure(nil, sentence) }
}
