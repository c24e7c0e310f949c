import Broker
import Model

extension NodeConfiguration {
    /// Checks settings that depend on each other.
    func validate(isInsecureAllowed: Bool) throws(ConfigurationError) {
        if usesTLS {
            let reason = "tls-listen needs a certificate and its key"
            if tlsCertificateFile == nil {
                throw .missing(key: SettingKey.tlsCertificateFile.rawValue, because: reason)
            }
            if tlsKeyFile == nil { throw .missing(key: SettingKey.tlsKeyFile.rawValue, because: reason) }
        }
        if tlsClientAuth != .none, tlsClientCAFile == nil {
            throw .missing(
                key: SettingKey.tlsClientCAFile.rawValue,
                because: "tls-client-auth is \(tlsClientAuth.rawValue), which needs the CA of client certificates")
        }
        if usersFile != nil, authSecretFile == nil {
            throw .missing(
                key: SettingKey.authSecretFile.rawValue,
                because: "users-file needs it to sign the tokens of users who log in")
        }
        if clusterKeyFiles.count > Self.maximumClusterKeys {
            throw .invalid(
                key: SettingKey.clusterKeyFile.rawValue, source: "the configuration",
                value: "\(clusterKeyFiles.count) files",
                expected: "at most \(Self.maximumClusterKeys), the current key first")
        }
        if let anonymousRole, anonymousRole != AccessPolicy.admin, access.roles[anonymousRole] == nil {
            let known = ([AccessPolicy.admin] + access.roles.keys).sorted().joined(separator: ", ")
            throw .invalid(
                key: SettingKey.anonymous.rawValue, source: "the configuration", value: anonymousRole,
                expected: "a role: \(known)")
        }
        for (key, hostPort) in [(SettingKey.gossip, gossip), (.bus, bus)] where advertise == nil && hostPort.isWildcard
        {
            throw .missing(
                key: SettingKey.advertise.rawValue,
                because: "\(key.rawValue) is \(hostPort), so other nodes do not know this node's address")
        }
        for (key, hostPort) in [(SettingKey.listen, listen), (.tlsListen, tlsListen ?? listen)]
        where testEndpoints && !hostPort.isLoopback {
            throw .invalid(
                key: key.rawValue, source: "the configuration", value: "\(hostPort)",
                expected: "a loopback address such as 127.0.0.1:6336, because test-endpoints is on")
        }
        if !isInsecureAllowed { try requireProtection() }
    }

    /// The maximum number of cluster keys: the current key, the previous key and the next key.
    package static let maximumClusterKeys = 3

    /// Throws if other machines could reach an unprotected address. Client addresses need authentication, and the
    /// gossip and bus addresses need a cluster key.
    private func requireProtection() throws(ConfigurationError) {
        if isOpenToAll {
            let ofMQTT = mqtt.listeners.map { ($0.key, $0.address) }
            for (key, hostPort) in [(SettingKey.listen, listen), (.tlsListen, tlsListen ?? listen)] + ofMQTT
            where !hostPort.isLoopback {
                throw .unprotected(
                    key: key.rawValue, address: "\(hostPort)",
                    missing: "authentication (auth-secret-file, auth-key-files or users-file)")
            }
        }
        guard clusterKeyFiles.isEmpty else { return }
        for (key, hostPort) in [(SettingKey.gossip, gossip), (.bus, bus)] where !hostPort.isLoopback {
            throw .unprotected(key: key.rawValue, address: "\(hostPort)", missing: "cluster key (cluster-key-file)")
        }
    }

    /// Returns the address to announce to other nodes and to clients. This is `hostPort`, but the setting `advertise`
    /// overrides the host.
    package func advertised(_ hostPort: HostPort) -> HostPort {
        HostPort(host: advertise ?? hostPort.host, port: hostPort.port)
    }
}

extension HostPort {
    /// Whether this is a wildcard address, which stands for all addresses of the machine.
    var isWildcard: Bool { host == "0.0.0.0" || host == "::" }
}
