import Dialects
import Foundation
import Model

extension NodeConfiguration {
    /// The configuration file to read if none is specified. It does not have to exist.
    package static let defaultFile = "roost.yaml"

    /// Loads the configuration of this machine. Flags override the environment, and the environment overrides the file.
    ///
    /// - Parameter file: the path of the configuration file, which must exist. If nil, the path comes from
    ///   `ROOST_CONFIG`. If that variable is not set, ``defaultFile`` is read if it exists.
    package static func load(
        flags: SettingLayer, file: String?, environment: [String: String] = ProcessInfo.processInfo.environment
    ) throws(ConfigurationError) -> NodeConfiguration {
        var layers = [flags, try SettingLayer(environment: environment)]
        if let path = file ?? environment["ROOST_CONFIG"] {
            layers.append(try read(path))
        } else if FileManager.default.fileExists(atPath: defaultFile) {
            layers.append(try read(defaultFile))
        }
        return try NodeConfiguration(
            layers, hostName: ProcessInfo.processInfo.hostName, cores: usableCores())
    }

    private static func read(_ path: String) throws(ConfigurationError) -> SettingLayer {
        try SettingLayer(yaml: text(ofFile: path), path: path)
    }

    static func text(ofFile path: String) throws(ConfigurationError) -> String {
        do {
            return try String(contentsOfFile: path, encoding: .utf8)
        } catch {
            throw .fileUnreadable(path: path, reason: (error as NSError).localizedDescription)
        }
    }
}

extension Authentication {
    /// Loads the keys and users from the files in the configuration.
    package static func load(_ configuration: NodeConfiguration) throws(AccessFileError) -> Authentication {
        var keys: [TokenKey] = []
        var minter: TokenMinter?
        if let path = configuration.authSecretFile {
            let secret = try TokenKey.secret(file: path)
            keys.append(secret)
            minter = TokenMinter(key: secret, parties: configuration.tokenParties)
        }
        for path in configuration.authKeyFiles { keys += try TokenKey.publicKeys(file: path) }
        var users = UserFile()
        if let path = configuration.usersFile { users = try UserFile(path: path) }
        return Authentication(
            verifier: TokenVerifier(
                keys: keys, defaultRole: configuration.tokenRole, parties: configuration.tokenParties),
            minter: minter, users: users,
            anonymousRole: configuration.anonymousRole, origins: configuration.origins,
            hosts: HostNames(
                configuration.hosts + configuration.ownHosts + configuration.origins,
                acceptsLocalNames: !configuration.listensOnlyOnLoopback),
            loginLifetime: configuration.loginLifetime)
    }
}

extension FrontSettings {
    /// Creates the settings from a configuration.
    package init(_ configuration: NodeConfiguration) {
        self.init()
        let limits = configuration.limits
        messageLimit = limits.messageBytes
        admission.connectionLimit = limits.connections
        admission.connectionsPerAddress = limits.connectionsPerAddress
        admission.exemptAddresses = limits.exemptAddresses
        admission.trustedProxies = configuration.trustedProxies
        admission.upgradesPerSecond = limits.upgradesPerSecond
        admission.upgradeBurst = limits.upgradeBurst
        requestsPerSecond = limits.requestsPerSecond
        requestBurst = limits.requestBurst
        memoryLimit = limits.memoryBytes
        if let shares = configuration.memoryShares {
            queueBytes = shares.loopQueueBytes
            // A response must have room for the largest message, even if its encoding doubles its size.
            collectedBytes = min(collectedBytes, max(shares.collectedBytes, 4 * limits.messageBytes))
            graphQL.resultBytes = collectedBytes / 2
        }
        output.socketBytes = configuration.memoryShares?.socketBytes
        output.lingeringBytes = configuration.memoryShares?.lingeringBytes ?? .max
        output.highWatermark = limits.outboundBytes
        output.lowWatermark = limits.outboundBytes / 4
        admission.headLimit = limits.headBytes
        admission.headFieldLimit = limits.headFields
        mqtt = configuration.mqtt.settings
        mqtt.connectLimit = limits.firstMessage
        graphQL.depth = limits.graphQLDepth
        graphQL.complexity = limits.graphQLComplexity
        centrifugo = configuration.centrifugo
        timeouts.head = limits.head
        timeouts.pingInterval = limits.ping
        timeouts.pong = limits.pong
        timeouts.idle = limits.idle
        cookieName = configuration.cookieName
        pusherApps = configuration.pusherApps.map(PusherApp.init)
        testEndpoints = configuration.testEndpoints
        publicMetrics = configuration.publicMetrics
        output.compresses = configuration.compression
        output.compressionThreshold = configuration.compressionThreshold
        output.sendBatching = configuration.batchedSends
    }
}
