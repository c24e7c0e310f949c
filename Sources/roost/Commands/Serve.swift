import ArgumentParser
import Model
import Runtime

/// `roost serve`: runs a node until it is stopped.
struct Serve: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Run a node.",
        discussion: """
            Without any settings, this starts a single node that only this machine can reach. Flags such as --listen \
            override environment variables such as ROOST_LISTEN, and these override the configuration file.

            When the node is ready for clients, it prints one line: ready node=NAME listen=HOST:PORT. SIGHUP reloads \
            certificates, users and roles. SIGTERM and SIGINT stop the node gracefully.
            """)

    @Option(help: "The configuration file. (default: roost.yaml, if there is one)")
    private var config: String?

    @Option(help: "The name of the node. (default: the host name)")
    private var nodeName: String?

    @Option(help: "The data directory. (default: ./roost-data)")
    private var data: String?

    @Option(help: ArgumentHelp("The address for clients. (default: 127.0.0.1:6336)", valueName: "host:port"))
    private var listen: String?

    @Option(help: ArgumentHelp("The address for clients that use TLS. (default: none)", valueName: "host:port"))
    private var tlsListen: String?

    @Option(help: ArgumentHelp("The TLS certificate chain, in PEM.", valueName: "file"))
    private var tlsCertificateFile: String?

    @Option(help: ArgumentHelp("The private key of the TLS certificate, in PEM.", valueName: "file"))
    private var tlsKeyFile: String?

    @Option(help: ArgumentHelp("The certificate authorities for client certificates, in PEM.", valueName: "file"))
    private var tlsClientCaFile: String?

    @Option(help: "Whether clients must present a certificate: none, optional or required. (default: none)")
    private var tlsClientAuth: String?

    @Option(help: "The lowest TLS version that the node accepts: 1.2 or 1.3. (default: 1.2)")
    private var tlsMinVersion: String?

    @Option(
        help: ArgumentHelp("The address for MQTT, or off. (default: port 1883, if it is free)", valueName: "host:port"))
    private var mqttListen: String?

    @Option(
        help: ArgumentHelp(
            "The address for MQTT with TLS, or off. (default: port 8883, if --tls-listen is set)",
            valueName: "host:port"))
    private var mqttTlsListen: String?

    @Option(
        help: ArgumentHelp(
            "The UDP address for gossip between nodes. (default: 127.0.0.1:7336)", valueName: "host:port"))
    private var gossip: String?

    @Option(
        help: ArgumentHelp(
            "The TCP address for replication between nodes. (default: 127.0.0.1:8336)", valueName: "host:port"))
    private var bus: String?

    @Option(
        help: ArgumentHelp(
            "The host at which other nodes reach this node. (default: the host of each address)", valueName: "host"))
    private var advertise: String?

    @Option(
        help: ArgumentHelp("The gossip address of another node; may be given several times.", valueName: "host:port"))
    private var join: [String] = []

    @Option(help: "The name of the cluster, the same on every node. (default: roost)")
    private var cluster: String?

    @Option(help: ArgumentHelp("A file with the cluster key; up to three, the current key first.", valueName: "file"))
    private var clusterKeyFile: [String] = []

    @Option(help: ArgumentHelp("The file with the secret that signs tokens, at least 32 bytes.", valueName: "file"))
    private var authSecretFile: String?

    @Option(help: ArgumentHelp("The file of users who may log in. roost user add writes it.", valueName: "file"))
    private var usersFile: String?

    @Option(help: ArgumentHelp("A configuration file of Centrifugo, for its clients.", valueName: "file"))
    private var centrifugoConfig: String?

    @Option(help: ArgumentHelp("The role of clients without a token.", valueName: "role"))
    private var anonymous: String?

    @Option(
        help: ArgumentHelp(
            "A host name that clients without a token may use for this node; may be given several times.",
            valueName: "name"))
    private var hosts: [String] = []

    @Option(
        help: ArgumentHelp(
            "A proxy whose X-Forwarded-For header the node trusts; may be given several times.", valueName: "block"))
    private var trustedProxies: [String] = []

    @Flag(help: "Allow addresses that other machines can reach without authentication or a cluster key.")
    private var insecureBind = false

    @Flag(help: .hidden)
    private var testEndpoints = false

    @Option(help: "The log level: trace, debug, info, notice, warning, error or critical. (default: info)")
    private var logLevel: String?

    @Option(help: "The log format: text or json. (default: text)")
    private var logFormat: String?

    @OptionGroup(title: "Limits")
    private var limits: LimitFlags

    /// The settings that were given as command-line flags.
    private var flags: SettingLayer {
        var values = limits.values
        let single: [(SettingKey, String?)] = [
            (.nodeName, nodeName), (.data, data), (.listen, listen), (.tlsListen, tlsListen),
            (.tlsCertificateFile, tlsCertificateFile), (.tlsKeyFile, tlsKeyFile), (.tlsClientCAFile, tlsClientCaFile),
            (.tlsClientAuth, tlsClientAuth), (.tlsMinVersion, tlsMinVersion), (.gossip, gossip), (.bus, bus),
            (.mqttListen, mqttListen), (.mqttTLSListen, mqttTlsListen),
            (.advertise, advertise), (.cluster, cluster), (.authSecretFile, authSecretFile), (.usersFile, usersFile),
            (.centrifugoConfig, centrifugoConfig),
            (.anonymous, anonymous), (.logLevel, logLevel), (.logFormat, logFormat),
            (.insecureBind, insecureBind ? "true" : nil), (.testEndpoints, testEndpoints ? "true" : nil),
        ]
        for (key, value) in single { if let value { values[key] = [value] } }
        if !join.isEmpty { values[.join] = join }
        if !hosts.isEmpty { values[.hosts] = hosts }
        if !trustedProxies.isEmpty { values[.trustedProxies] = trustedProxies }
        if !clusterKeyFile.isEmpty { values[.clusterKeyFile] = clusterKeyFile }
        return SettingLayer(source: "the command line", values: values)
    }

    func run() async throws {
        let settings: NodeConfiguration
        do throws(ConfigurationError) {
            settings = try NodeConfiguration.load(flags: flags, file: config)
        } catch {
            throw CommandFailure.configuration("\(error)")
        }
        do {
            let (flags, config) = (flags, config)
            try await Node.run(settings) { () throws(ConfigurationError) in
                try NodeConfiguration.load(flags: flags, file: config)
            }
        } catch let failure as NodeFailure {
            switch failure.cause {
            case .configuration: throw CommandFailure.configuration(failure.sentence)
            case .portInUse: throw CommandFailure.temporary(failure.sentence)
            case .other: throw CommandFailure.broken(failure.sentence)
            }
        }
    }
}
