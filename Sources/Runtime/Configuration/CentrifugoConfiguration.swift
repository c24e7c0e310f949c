import Broker
import Dialects
import Model

/// The settings for Centrifugo's clients and server API. Most are read from a Centrifugo 6 configuration file.
package struct CentrifugoConfiguration: Sendable {
    private(set) var path: String?
    private(set) var settings = CentrifugoSettings()
    private(set) var connectionTokens = TokenRules()
    private(set) var subscriptionTokens = TokenRules()
    /// The key for the server API; nil if the API uses the node's own authentication.
    private(set) var apiKey: String?
    /// Whether the server API always reports errors with an HTTP error status. If false, errors have status 200 by
    /// default, and a client can ask for an error status with the header `X-Centrifugo-Error-Mode: transport`.
    private(set) var usesErrorStatus = false

    /// What makes a token valid.
    struct TokenRules {
        /// The keys that verify tokens. If the list is empty, the node's own keys are used.
        var keys: [TokenKey] = []
        var parties = TokenParties()
    }

    package init() {}

    /// - Parameter allowsWeakSecrets: whether to accept secrets that are so short that an attacker could guess them.
    init(_ reader: SettingReader, allowsWeakSecrets: Bool) throws(ConfigurationError) {
        let level = try reader.value(.centrifugoAck, expected: "accepted, stored or replicated") { text in
            text == "none" ? nil : Acknowledgement(rawValue: text)
        }
        settings.acknowledgement = level ?? settings.acknowledgement
        guard let path = reader.text(.centrifugoConfig) else { return }
        self.path = path
        var file = try CentrifugoFile(path: path)
        try readClient(&file)
        try readChannels(&file)
        connectionTokens = try Self.tokenRules("client.token", &file, allowsWeakSecrets)
        let separate = try Self.tokenRules("client.subscription_token", &file, allowsWeakSecrets)
        subscriptionTokens = try file.flag("client.subscription_token.enabled") ? separate : connectionTokens
        apiKey = try file.flag("http_api.insecure") ? nil : file.text("http_api.key")
        usesErrorStatus = file.text("http_api.error_mode") == "transport"
        try file.refuseUnsupported()
    }

    /// Reserves the topic prefix of each Pusher app, so that Centrifugo clients cannot reach the app's topics through a
    /// namespace. If an app has no prefix, its topics stay open to all clients.
    mutating func reserveTopics(of apps: [PusherApp.Settings]) {
        guard !settings.usesRoles else { return }
        let prefixes: [String] = apps.flatMap { [$0.namespace.publicPrefix, $0.namespace.privatePrefix] }
        settings.reservedPrefixes = prefixes.filter { !$0.isEmpty }
    }

    private mutating func readClient(_ file: inout CentrifugoFile) throws(ConfigurationError) {
        settings.allowsAnonymous = try file.flag("client.allow_anonymous_connect_without_token")
        settings.requiresUser = try file.flag("client.disallow_anonymous_connection_tokens")
        settings.channelLimit = try file.number("client.channel_limit") ?? settings.channelLimit
        settings.connectionGrace = try file.duration("client.expired_close_delay") ?? settings.connectionGrace
        settings.subscriptionGrace = try file.duration("client.expired_sub_close_delay") ?? settings.subscriptionGrace
        settings.pingInterval = try file.duration("client.ping_interval") ?? settings.pingInterval
        settings.pongTimeout = try file.duration("client.pong_timeout") ?? settings.pongTimeout
        guard settings.pingInterval >= .seconds(1), settings.pingInterval > settings.pongTimeout else {
            throw file.invalid("client.ping_interval must be at least 1s, and longer than client.pong_timeout")
        }
    }

    private mutating func readChannels(_ file: inout CentrifugoFile) throws(ConfigurationError) {
        settings.privatePrefix = file.text("channel.private_prefix") ?? settings.privatePrefix
        var namespaces = ["": try Self.namespace("channel.without_namespace", &file)]
        while let name = file.text("channel.namespaces.\(namespaces.count - 1).name") {
            guard namespaces[name] == nil else { throw file.invalid("the namespace \"\(name)\" is defined twice") }
            namespaces[name] = try Self.namespace("channel.namespaces.\(namespaces.count - 1)", &file)
        }
        if try file.flag("client.insecure") {
            settings.allowsAnonymous = true
            for name in namespaces.keys { namespaces[name]?.options.formUnion(CentrifugoNamespace.Option.permissions) }
        }
        settings.namespaces = namespaces
        let section = "client.subscribe_to_user_personal_channel"
        let personal = file.text("\(section).personal_channel_namespace")
        guard try file.flag("\(section).enabled") else { return }
        guard namespaces[personal ?? ""] != nil else { throw file.invalid("\(section) names an unknown namespace") }
        settings.personalPrefix = personal.map { "\($0):#" } ?? "#"
    }

    private static func namespace(
        _ section: String, _ file: inout CentrifugoFile
    ) throws(ConfigurationError) -> CentrifugoNamespace {
        var namespace = CentrifugoNamespace()
        for option in CentrifugoNamespace.Option.allCases where try file.flag("\(section).\(option.rawValue)") {
            namespace.options.insert(option)
        }
        switch (try file.number("\(section).history_size"), try file.duration("\(section).history_ttl")) {
        case (let size?, let age?):
            namespace.history = Retention(messages: UInt64(size), seconds: UInt64(max(1, age.components.seconds)))
        case (nil, nil): break
        default: throw file.invalid("\(section) needs both history_size and history_ttl, or neither")
        }
        let mode = try file.value("\(section).force_recovery_mode", expected: "stream or cache") {
            ["stream": false, "cache": true][$0]
        }
        namespace.recoversNewestOnly = mode ?? false
        return namespace
    }

    private static func tokenRules(
        _ section: String, _ file: inout CentrifugoFile, _ allowsWeakSecrets: Bool
    ) throws(ConfigurationError) -> TokenRules {
        var rules = TokenRules()
        rules.parties = TokenParties(audience: file.text("\(section).audience"), issuer: file.text("\(section).issuer"))
        if let secret = file.text("\(section).hmac_secret_key") {
            guard allowsWeakSecrets || secret.utf8.count >= TokenKey.minimumSecretBytes else {
                throw file.invalid(
                    "\(section).hmac_secret_key needs at least \(TokenKey.minimumSecretBytes) bytes, "
                        + "because other machines can reach this node")
            }
            rules.keys.append(TokenKey(secretOfAnyLength: Array(secret.utf8)))
        }
        for name in ["rsa_public_key", "ecdsa_public_key"] {
            guard let pem = file.text("\(section).\(name)") else { continue }
            guard let key = TokenKey(pem: pem) else {
                throw file.invalid("\(section).\(name) must be an RSA or ECDSA public key in PEM")
            }
            rules.keys.append(key)
        }
        return rules
    }
}
