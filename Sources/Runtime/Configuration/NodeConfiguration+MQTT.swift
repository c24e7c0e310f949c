import Dialects
import Model

extension NodeConfiguration {
    /// Whether any port uses TLS.
    var usesTLS: Bool { tlsListen != nil || mqtt.listeners.contains(where: \.isSecure) }

    /// The section `mqtt`.
    package struct MQTT: Sendable {
        /// The ports that are only for MQTT. The node's main ports accept MQTT too.
        private(set) var listeners: [Listener] = []
        private(set) var settings = MQTTSettings()

        struct Listener {
            let key: SettingKey
            let address: HostPort
            /// True if the address was not configured explicitly. If listening on such an address fails, the node
            /// starts without this listener.
            let isDefault: Bool

            var isSecure: Bool { key == .mqttTLSListen }
        }

        /// By default, MQTT uses port 1883 and the same host as `listen`. If `tlsListen` is set, MQTT over TLS uses
        /// port 8883 and the same host as `tlsListen`.
        init(_ reader: SettingReader, listen: HostPort, tlsListen: HostPort?) throws(ConfigurationError) {
            let defaults: [(SettingKey, String?, UInt16)] = [
                (.mqttListen, listen.host, 1883), (.mqttTLSListen, tlsListen?.host, 8883),
            ]
            for (key, host, port) in defaults where reader.text(key) != "off" {
                let given = try reader.hostPort(key)
                guard let address = given ?? host.map({ HostPort(host: $0, port: port) }) else { continue }
                listeners.append(Listener(key: key, address: address, isDefault: given == nil))
            }
            settings.sessionExpiry =
                try reader.seconds(.mqttSessionExpirySeconds, in: 1...31_536_000) ?? settings.sessionExpiry
            settings.keepAlive = try reader.seconds(.mqttKeepAliveSeconds, in: 1...65_535) ?? settings.keepAlive
        }
    }
}
