import Broker
import Model

/// The settings for MQTT clients.
package struct MQTTSettings: Sendable {
    /// The longest time that a session is kept without a connection; default 7 days.
    package var sessionExpiry: Duration = .seconds(7 * 86_400)
    /// The keep-alive that the node asks an MQTT 5 client to use, in CONNACK, if the client requested a longer one;
    /// default 60 s. Some clients ignore this, so the node's timeout is still based on the client's own value.
    package var keepAlive: Duration = .seconds(60)
    /// The time limit from opening a connection until the node sends CONNACK; default 10 s.
    package var connectLimit: Duration = .seconds(10)

    package init() {}

    /// The default settings for a topic that an MQTT client creates.
    ///
    /// Unless the operator has configured a retention, the topic keeps each message for ``sessionExpiry``. That is the
    /// longest time that a disconnected client's session lasts. No MQTT client needs older messages, because MQTT has
    /// no way to read history.
    var topicDefaults: TopicDefaults {
        var defaults = TopicDefaults()
        defaults.fallbackRetention = Retention(seconds: UInt64(clamping: sessionExpiry.components.seconds))
        return defaults
    }
}

extension ConversationContext.Node {
    /// The size limit of a client's packet in bytes: the message size limit, plus room for the longest topic name.
    var mqttPacketLimit: Int { (limits?.messageBytes ?? ShardSettings().messageBytes) + 65_536 }
}

/// Handles a client's CONNECT in two steps: it authenticates the client, and then opens the consumer that stores the
/// client's session.
final class MQTTHandshake {
    /// The maximum length of a client id in bytes.
    private static let clientIDLimit = 1_000
    /// The maximum number of unacknowledged deliveries to a client whose CONNECT has no Receive Maximum.
    private static let defaultWindow = 256

    let connect: MQTTPacket.Connect
    /// The broker's name for the connection. It is unique in the cluster.
    let connectionName: String
    /// How long the session is kept without a connection.
    let expiry: Duration
    /// Whether authentication is done and the handshake is now opening the client's session.
    private(set) var isOpening = false
    private let settings: MQTTSettings

    init(
        _ connect: MQTTPacket.Connect, _ version: MQTTVersion, connectionName: String, _ settings: MQTTSettings
    ) throws(MQTTFailure) {
        guard connect.properties[.authenticationMethod] == nil else {
            throw MQTTFailure(.badAuthenticationMethod, "there are no authentication methods: send a password or token")
        }
        guard connect.properties[.authenticationData] == nil else {
            throw .violation("authentication data needs an authentication method")
        }
        let mayBeEmpty = version == .v5 || (version == .v311 && connect.isCleanStart)
        guard ((mayBeEmpty ? 0 : 1)...Self.clientIDLimit).contains(connect.clientID.utf8.count) else {
            throw MQTTFailure(.invalidClientID, "the client id must have 1 to \(Self.clientIDLimit) bytes")
        }
        self.connect = connect
        self.settings = settings
        self.connectionName = connectionName
        let seconds = connect.properties.number(.sessionExpiry) ?? (version == .v5 || connect.isCleanStart ? 0 : .max)
        expiry = min(.seconds(seconds), settings.sessionExpiry)
    }

    private var clientID: String { connect.clientID.isEmpty ? connectionName : connect.clientID }

    /// The approximate memory of the CONNECT packet, in bytes.
    var heldBytes: Int {
        var bytes = connect.properties.heldBytes
        bytes += connect.user?.utf8.count ?? 0
        bytes += connect.password?.count ?? 0
        if let will = connect.will { bytes += will.topic.utf8.count + will.payload.count + will.properties.heldBytes }
        return bytes
    }

    /// Authenticates the client with the password or token in CONNECT. If there is none, the client keeps the identity
    /// that its connection already has.
    func authenticate(_ turn: inout MQTTTurn) throws(MQTTFailure) {
        guard let bytes = connect.password, !bytes.isEmpty else { return try openConsumer(&turn) }
        let password = String(decoding: bytes, as: UTF8.self)
        if Self.isToken(bytes) {
            turn.request(.authenticate(token: password), for: .connect)
        } else {
            turn.perform(.logIn(user: connect.user ?? "", password: password, MQTTTurn.Purpose.connect.reference()))
        }
    }

    /// Whether the bytes look like a JSON Web Token: three parts separated by dots, with a base64url JSON object first.
    private static func isToken(_ bytes: [UInt8]) -> Bool {
        let parts = bytes.split(separator: UInt8(ascii: "."), maxSplits: 3, omittingEmptySubsequences: false)
        guard parts.count == 3, let header = base64URLDecode(parts[0]) else { return false }
        return header.first == UInt8(ascii: "{") && header.contains(UInt8(ascii: "}"))
    }

    func openConsumer(_ turn: inout MQTTTurn) throws(MQTTFailure) {
        var options = ConsumerOptions(
            name: "mqtt:" + clientID, resumes: !connect.isCleanStart, expiry: expiry,
            window: connect.properties.number(.receiveMaximum).map { Int($0) } ?? Self.defaultWindow)
        options.guaranteeHeader = MQTTHeader.qos
        options.queuesUnacknowledged = false
        if let will = connect.will {
            let delay = Duration.seconds(will.properties.number(.willDelay) ?? 0)
            do { options.will = LastWill(try Command.Publish(will, settings), delay: min(delay, expiry)) } catch {
                throw MQTTFailure(error)
            }
        }
        isOpening = true
        turn.request(.consumer(.open(options)), for: .connect)
    }

    /// The properties of the CONNACK that accepts the client.
    func grantedProperties(_ node: ConversationContext.Node) -> MQTTProperties {
        var properties = MQTTProperties()
        properties.append(.topicAliasMaximum, number: MQTTPublisher.aliasMaximum)
        properties.append(.maximumPacketSize, number: node.mqttPacketLimit)
        properties.append(.receiveMaximum, number: MQTTPublisher.receiveMaximum)
        if connect.clientID.isEmpty { properties.append(.assignedClientID, text: clientID) }
        if expiry < .seconds(connect.properties.number(.sessionExpiry) ?? 0) {
            properties.append(.sessionExpiry, number: expiry.components.seconds)
        }
        if node.mqtt.keepAlive < .seconds(connect.keepAlive) {
            properties.append(.serverKeepAlive, number: node.mqtt.keepAlive.components.seconds)
        }
        return properties
    }
}

/// Detects a client that is silent for one and a half times its keep-alive [MQTT-3.1.2-22]. It counts timer ticks, so
/// that it need not read the clock for each packet.
struct MQTTKeepAlive {
    private let seconds: UInt16
    private var silentTicks: UInt8 = 0

    /// Returns nil for 0, which disables the keep-alive.
    init?(seconds: UInt16) {
        guard seconds > 0 else { return nil }
        self.seconds = seconds
    }

    /// The timer's interval: a quarter of the keep-alive.
    var tick: Duration { .milliseconds(Int(seconds) * 250) }

    mutating func reset() { silentTicks = 0 }

    mutating func advance(_ turn: inout MQTTTurn) throws(MQTTFailure) {
        // The client may be silent for 1.5 keep-alive intervals. The timer ticks four times per interval, so that is
        // the length of six ticks. The first tick can come right after a packet, so disconnect only at the seventh.
        silentTicks += 1
        guard silentTicks <= 6 else {
            throw MQTTFailure(.keepAliveTimeout, "no packet within 1.5 times the keep-alive interval")
        }
        turn.perform(.wake(after: tick))
    }
}
