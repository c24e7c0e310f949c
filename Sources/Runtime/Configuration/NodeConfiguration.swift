import Broker
import Dialects
import Logging
import Model

/// The configuration of a node. It is read and checked once, at startup.
package struct NodeConfiguration: Sendable {
    /// The node's name, at most 64 bytes; defaults to the host name.
    package let nodeName: String
    /// The data directory; default `./roost-data`.
    package let dataDirectory: String
    /// The address for clients without TLS; default 127.0.0.1:6336. Port 0 lets the system choose.
    package let listen: HostPort
    /// The address for clients with TLS; nil, the default, for none.
    package let tlsListen: HostPort?
    /// Whether `listen` and `tlsListen` are loopback addresses, which other machines cannot reach.
    let listensOnlyOnLoopback: Bool
    package let tlsCertificateFile: String?
    package let tlsKeyFile: String?
    /// The CA certificates that sign the clients' certificates.
    package let tlsClientCAFile: String?
    /// Whether clients need a certificate; by default, they do not.
    package let tlsClientAuth: SecuritySettings.ClientAuthentication
    /// The minimum TLS version; default 1.2.
    package let tlsMinVersion: SecuritySettings.MinimumVersion
    package let mqtt: MQTT
    /// The UDP address for gossip between nodes; default 127.0.0.1:7336.
    package let gossip: HostPort
    /// The TCP address for replication between nodes; default 127.0.0.1:8336.
    package let bus: HostPort
    /// The host name or IP address under which other nodes and clients reach this node. By default, the node announces
    /// the addresses that it listens on.
    package let advertise: String?
    /// The gossip addresses of nodes to join.
    package let join: [HostPort]
    /// The cluster's name; default `roost`.
    package let cluster: String
    /// One to three key files, the current key first. If empty, the node creates a key in its data directory.
    package let clusterKeyFiles: [String]
    /// The replication factor; default 3. It decides how many nodes must store a `replicated` publish before the
    /// publish is acknowledged: more than half of this number. So a factor of 3 requires 2 nodes. If the cluster has
    /// fewer nodes than the factor, more than half of its nodes are enough.
    ///
    /// The factor does not limit the number of copies. Every node stores every topic.
    package let replicas: Int
    package let authSecretFile: String?
    /// Files with public keys: PEM or JSON Web Key Sets.
    package let authKeyFiles: [String]
    package let usersFile: String?
    /// The role that a client without a token gets; nil if the node refuses such clients.
    package private(set) var anonymousRole: String?
    /// The role for tokens that have no `roles` claim; default `user`.
    package let tokenRole: String
    /// The audience and the issuer that tokens must name.
    package let tokenParties: TokenParties
    /// The origins of trusted web pages. These pages may log in with the token cookie, or send requests without a
    /// token.
    package let origins: [String]
    /// The host names that clients without a token may use to reach the node. IP addresses and this machine's own names
    /// are always allowed.
    package let hosts: [String]
    /// The name of the cookie with the token; default `token`.
    package let cookieName: String
    /// Proxies whose `X-Forwarded-For` is trusted; default none.
    package let trustedProxies: [AddressBlock]
    /// How long a login's token is valid; default 12 h.
    package let loginLifetime: Duration
    package private(set) var centrifugo: CentrifugoConfiguration
    /// The number of event loops for clients; defaults to the number of cores that the process may use.
    package let loops: Int
    /// When the node stops, it disconnects its clients gradually over this period; default 5 s.
    package let drainWindow: Duration
    /// How fast the background check for disk damage reads the log's closed segments, in bytes per second; default 4
    /// MiB. 0 disables the check.
    package let scrubBytesPerSecond: Int
    /// The minimum interval between the starts of two background checks of the log for disk damage; default 1 h.
    package let scrubInterval: Duration
    /// How long the name of a deleted private topic is held for its owner; default 1 h.
    package let nameHold: Duration
    package let logLevel: Logger.Level
    package let logFormat: LogFormat
    /// The default permission mask for new topics.
    package let defaultPermission: PermissionMask
    /// The default retention for new topics.
    package let defaultRetention: Retention
    /// Whether the node serves the endpoints that conformance test suites use; default false. This is allowed only if
    /// the node listens on loopback addresses.
    package let testEndpoints: Bool
    /// The wire format versions to use between nodes. Normally these are all supported versions; tests can choose a
    /// single version.
    package let wireVersions: WireVersions
    package let limits: Limits
    /// Whether anybody may read `/metrics`, even without the right to monitor. If nil, the metrics are public only
    /// while the node has no authentication.
    package let publicMetrics: Bool?
    /// Whether WebSocket messages are compressed if the client supports it; default true.
    package let compression: Bool
    /// The minimum size in bytes at which a message is compressed; default 256.
    package let compressionThreshold: Int
    /// Whether the node uses io_uring to send a message to many clients at once. The default, `automatic`, uses
    /// io_uring only where it is faster.
    package let batchedSends: SendBatching
    package private(set) var access: AccessPolicy
    /// The Pusher apps. If the file defines no apps and the node has no authentication, the node uses a built-in app
    /// for development.
    package private(set) var pusherApps: [PusherApp.Settings] = []
    /// This machine's host name, and the hosts from `listen`, `tlsListen` and `advertise`.
    let ownHosts: [String]
    /// The unparsed text of each setting that was set explicitly.
    private let given: [SettingKey: [String]]

    /// The settings that differ from another configuration, in the order of ``SettingKey``.
    package func changes(since other: NodeConfiguration) -> [SettingKey] {
        SettingKey.allCases.filter { given[$0] != other.given[$0] }
    }

    /// The TLS settings; nil if the certificate or its key is missing.
    package var security: SecuritySettings? {
        guard let tlsCertificateFile, let tlsKeyFile else { return nil }
        var settings = SecuritySettings(certificateFile: tlsCertificateFile, keyFile: tlsKeyFile)
        settings.clientAuthorityFile = tlsClientCAFile
        settings.clientAuthentication = tlsClientAuth
        settings.minimumVersion = tlsMinVersion
        return settings
    }

    /// Whether the node runs without authentication. If so, it must log a warning at startup.
    package var isOpenToAll: Bool { authSecretFile == nil && authKeyFiles.isEmpty && usersFile == nil }

    /// The names of all roles, sorted.
    package var roleNames: [String] { Set(access.roles.keys).union([AccessPolicy.admin]).sorted() }

    /// The format of log lines.
    package enum LogFormat: String, Sendable {
        case text
        case json
    }

    /// Reads the settings, fills in defaults and validates everything. Each layer is one source of settings, such as
    /// the command line or a file. If several layers have the same setting, the first one wins.
    package init(_ layers: [SettingLayer], hostName: String, cores: Int) throws(ConfigurationError) {
        let reader = SettingReader(layers: layers)
        given = Dictionary(
            uniqueKeysWithValues: SettingKey.allCases.compactMap { key in reader.values(key).map { (key, $0.texts) } })
        nodeName =
            try reader.value(.nodeName, expected: "1 to 64 bytes without spaces", Self.name)
            ?? Self.name(hostName) ?? "node"
        dataDirectory = reader.text(.data) ?? "./roost-data"
        listen = try reader.hostPort(.listen, allowsAnyPort: true) ?? HostPort(host: "127.0.0.1", port: 6336)
        tlsListen = try reader.hostPort(.tlsListen, allowsAnyPort: true)
        tlsCertificateFile = reader.text(.tlsCertificateFile)
        tlsKeyFile = reader.text(.tlsKeyFile)
        tlsClientCAFile = reader.text(.tlsClientCAFile)
        tlsClientAuth =
            try reader.value(.tlsClientAuth, expected: "none, optional or required") {
                SecuritySettings.ClientAuthentication(rawValue: $0)
            } ?? .none
        tlsMinVersion =
            try reader.value(.tlsMinVersion, expected: "1.2 or 1.3") { SecuritySettings.MinimumVersion(rawValue: $0) }
            ?? .tls12
        mqtt = try MQTT(reader, listen: listen, tlsListen: tlsListen)
        gossip = try reader.hostPort(.gossip) ?? HostPort(host: "127.0.0.1", port: 7336)
        bus = try reader.hostPort(.bus) ?? HostPort(host: "127.0.0.1", port: 8336)
        advertise = reader.text(.advertise)
        join = try reader.hostPorts(.join)
        cluster = try reader.value(.cluster, expected: "1 to 64 bytes without spaces", Self.name) ?? "roost"
        clusterKeyFiles = reader.list(.clusterKeyFile)
        replicas = try reader.number(.replicas, in: 1...64) ?? 3
        authSecretFile = reader.text(.authSecretFile)
        authKeyFiles = reader.list(.authKeyFiles)
        usersFile = reader.text(.usersFile)
        origins = reader.list(.origins)
        hosts = reader.list(.hosts)
        ownHosts = [hostName, listen.host] + [tlsListen?.host, advertise].compactMap { $0 }
        cookieName = reader.text(.cookie) ?? "token"
        trustedProxies = try reader.blocks(.trustedProxies) ?? []
        loginLifetime = .seconds(3_600 * (try reader.number(.loginHours, in: 1...8_760) ?? 12))
        listensOnlyOnLoopback = [listen, tlsListen].allSatisfy { $0?.isLoopback ?? true }
        let isTrusted = try reader.flag(.insecureBind) ?? false
        centrifugo = try CentrifugoConfiguration(reader, allowsWeakSecrets: listensOnlyOnLoopback || isTrusted)
        loops = try reader.number(.loops, in: 1...1_024) ?? cores
        drainWindow = .seconds(try reader.number(.drainSeconds, in: FrontSettings.drainSeconds) ?? 5)
        scrubBytesPerSecond = try reader.number(.scrubBytesPerSecond, in: 0...1 << 32) ?? 4 << 20
        scrubInterval = .seconds(try reader.number(.scrubIntervalSeconds, in: 0...31_536_000) ?? 3_600)
        nameHold = .seconds(try reader.number(.nameHoldSeconds, in: 0...31_536_000) ?? 3_600)
        logLevel =
            try reader.value(
                .logLevel, expected: "one of " + Logger.Level.allCases.map(\.rawValue).joined(separator: ", ")
            ) { Logger.Level(rawValue: $0) } ?? .info
        logFormat = try reader.value(.logFormat, expected: "text or json") { LogFormat(rawValue: $0) } ?? .text
        defaultPermission =
            try reader.value(
                .permission, expected: "everybody, owner, or a number of 21 bits", Self.permission) ?? .standard
        defaultRetention = Retention(
            messages: try reader.number(.retentionMessages, in: 1...Int.max).map { UInt64($0) },
            bytes: try reader.number(.retentionBytes, in: 1...Int.max).map { UInt64($0) },
            seconds: try reader.number(.retentionSeconds, in: 1...Int.max).map { UInt64($0) })
        testEndpoints = try reader.flag(.testEndpoints) ?? false
        let known = WireVersions.spoken
        let version = try reader.number(.testWireVersion, in: Int(known.lowest)...Int(known.highest))
        wireVersions = version.map { WireVersions(UInt8($0)...UInt8($0)) } ?? known
        limits = try Limits(reader)
        publicMetrics = try reader.flag(.publicMetrics)
        compression = try reader.flag(.compression) ?? true
        compressionThreshold = try reader.number(.compressionThreshold, in: 1...1_048_576) ?? 256
        batchedSends =
            try reader.value(.batchedSends, expected: "auto, always or never") { SendBatching(rawValue: $0) }
            ?? .automatic
        access = AccessPolicy(roles: try Self.roles(layers), topicRules: try Self.topicRules(layers))
        anonymousRole = reader.text(.anonymous)
        tokenRole = reader.text(.tokenRole) ?? TokenVerifier.defaultRole
        tokenParties = TokenParties(audience: reader.text(.tokenAudience), issuer: reader.text(.tokenIssuer))
        if anonymousRole == nil, isOpenToAll { anonymousRole = AccessPolicy.admin }
        pusherApps = try PusherAppReader.apps(in: layers)
        if pusherApps.isEmpty, isOpenToAll, anonymousRole == AccessPolicy.admin { pusherApps = [.development] }
        for index in pusherApps.indices { pusherApps[index].guestRights = defaultPermission.guest }
        centrifugo.reserveTopics(of: pusherApps)
        access.reservations = pusherApps.flatMap(\.reservations) + centrifugo.settings.reservations
        access.restrictedChannels = centrifugo.settings.restrictedChannels
        try validate(isInsecureAllowed: try reader.flag(.insecureBind) ?? false)
    }

    private static func name(_ text: String) -> String? {
        let isPlain = text.unicodeScalars.allSatisfy { $0.value > 0x20 && $0.value != 0x7F }
        return isPlain && (1...64).contains(text.utf8.count) ? text : nil
    }

    private static func permission(_ text: String) -> PermissionMask? {
        switch text {
        case "everybody": .standard
        case "owner": .ownerOnly
        default: UInt32(text).flatMap(PermissionMask.init(rawValue:))
        }
    }

    /// The built-in roles and those from files. A role in a file replaces a built-in role with the same name.
    private static func roles(_ layers: [SettingLayer]) throws(ConfigurationError) -> [String: [Grant]] {
        var roles = AccessPolicy.standard.roles
        for layer in layers.reversed() {
            for (role, actions) in layer.roles.sorted(by: { $0.key < $1.key }) {
                roles[role] = try grants(of: role, actions, layer.source)
            }
        }
        return roles
    }

    private static func grants(
        of role: String, _ actions: [String: [String]], _ source: String
    ) throws(ConfigurationError) -> [Grant] {
        var grants: [Grant] = []
        for (name, texts) in actions.sorted(by: { $0.key < $1.key }) {
            guard let action = AccessAction(rawValue: name) else {
                let known = AccessAction.allCases.map(\.rawValue)
                throw .unknownKey("roles.\(role).\(name)", source: source, nearest: nearest(to: name, in: known))
            }
            var filters: [TopicFilter] = []
            var personal: [PersonalFilter] = []
            for text in texts {
                if RestrictedChannels.isMalformed(roleFilter: text) {
                    throw .invalid(
                        key: "roles.\(role).\(name)", source: source, value: text,
                        expected: "$centrifugo for all restricted channels, or $centrifugo/NAMESPACE")
                }
                do {
                    if let filter = try PersonalFilter(text) {
                        personal.append(filter)
                    } else {
                        filters.append(try TopicFilter(text))
                    }
                } catch {
                    throw .invalid(
                        key: "roles.\(role).\(name)", source: source, value: text, expected: "a topic filter: \(error)")
                }
            }
            grants.append(Grant([action], on: filters, personal: personal))
        }
        return grants
    }

    /// The topic rules from all files, in file order.
    private static func topicRules(_ layers: [SettingLayer]) throws(ConfigurationError) -> [TopicRule] {
        var rules: [TopicRule] = []
        for layer in layers {
            for (text, settings) in layer.topics { rules.append(try topicRule(text, settings, layer.source)) }
        }
        return rules
    }

    private static func topicRule(
        _ text: String, _ settings: [String: String], _ source: String
    ) throws(ConfigurationError) -> TopicRule {
        let known = [
            "create-on-use", "durability", "owner", "permission", "require-readers", "retention.bytes",
            "retention.messages", "retention.seconds",
        ]
        let section = try SectionReader(settings, at: "\(SettingKey.topics).\(text)", in: source, keys: known)
        func limit(_ key: String) throws(ConfigurationError) -> UInt64? {
            try section.value(key, expected: "a whole number from 1") { UInt64($0).flatMap { $0 > 0 ? $0 : nil } }
        }
        guard !text.contains("{sub}") else {
            throw .invalid(
                key: SettingKey.topics, source: source, value: text,
                expected: "a filter with + in place of {sub}, which works only in roles")
        }
        let filter: TopicFilter
        do { filter = try TopicFilter(text) } catch {
            throw .invalid(key: SettingKey.topics, source: source, value: text, expected: "a topic filter: \(error)")
        }
        var rule = TopicRule(filter)
        rule.isCreatedOnUse = try section.flag("create-on-use") ?? false
        rule.requiresReaders = try section.flag("require-readers") ?? false
        rule.durability =
            try section.value("durability", expected: "disk or memory") {
                ["disk": TopicDefinition.Durability.disk, "memory": .memory][$0]
            } ?? .disk
        rule.owner = settings["owner"]
        rule.permission = try section.value(
            "permission", expected: "everybody, owner, or a number of 21 bits", permission)
        let retention = Retention(
            messages: try limit("retention.messages"), bytes: try limit("retention.bytes"),
            seconds: try limit("retention.seconds"))
        rule.retention = retention == .unlimited ? nil : retention
        return rule
    }
}
