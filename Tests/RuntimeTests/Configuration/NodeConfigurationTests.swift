import Broker
import Model
import Runtime
import Testing

@Suite("A node's configuration")
struct NodeConfigurationTests {
    private func configuration(
        flags: [SettingKey: [String]] = [:], environment: [String: String] = [:], yaml: String = ""
    ) throws(ConfigurationError) -> NodeConfiguration {
        let layers = [
            SettingLayer(source: "the command line", values: flags), try SettingLayer(environment: environment),
            try SettingLayer(yaml: yaml, path: "roost.yaml"),
        ]
        return try NodeConfiguration(layers, hostName: "here", cores: 2)
    }

    @Test("defaults to a single node on loopback without authentication")
    func defaults() throws {
        let configuration = try configuration()
        #expect(configuration.nodeName == "here" && configuration.cluster == "roost" && configuration.loops == 2)
        let sources = [configuration.listen, configuration.gossip, configuration.bus].map(\.description)
        #expect(sources == ["127.0.0.1:6336", "127.0.0.1:7336", "127.0.0.1:8336"])
        #expect(configuration.anonymousRole == AccessPolicy.admin && configuration.isOpenToAll)
        #expect(configuration.join.isEmpty && configuration.limits.messageBytes == 1 << 20)
    }

    @Test("accepts host names without a dot only if other machines can connect", arguments: ["127.0.0.1", "0.0.0.0"])
    func localNames(address: String) throws {
        let flags: [SettingKey: [String]] = [.listen: ["\(address):6336"], .insecureBind: ["true"]]
        let authentication = try Authentication.load(try configuration(flags: flags))
        switch authentication.principal(for: Credentials(host: "printer:6336"), at: WallTime(milliseconds: 0)) {
        case .success: #expect(address == "0.0.0.0")
        case .failure: #expect(address == "127.0.0.1")
        }
    }

    @Test("allows a small node fewer queries, unless their number is configured")
    func fewerQueries() throws {
        #expect(try configuration(yaml: "limits: {memory-bytes: 160000000}").limits.queries == 16)
        #expect(try configuration(yaml: "limits: {memory-bytes: 2000000000}").limits.queries == 64)
        #expect(try configuration(yaml: "limits: {memory-bytes: 160000000, queries: 64}").limits.queries == 64)
    }

    @Test("gives the event loops of a small node smaller queues")
    func smallQueues() throws {
        let settings = FrontSettings(try configuration(flags: [.memoryBytes: ["160000000"]]))
        #expect(settings.queueBytes == 10_000_000)
        let shard = ShardSettings(try configuration(flags: [.memoryBytes: ["160000000"]]))
        #expect(shard.requests.bytesPerLoop == 10_000_000)
        #expect(shard.waitingWriteBytes == 10_000_000)
        #expect(shard.peerOrderBytes == 10_000_000)
        #expect(shard.reads.totalRecentBytes == 5_000_000)
    }

    @Test("prefers flags to the environment, and the environment to the file")
    func layers() throws {
        let yaml = "node-name: file\ncluster: file\ndata: file\nlimits:\n  message-bytes: 2048\njoin: [a:1, 'b:2']\n"
        let configuration = try configuration(
            flags: [.nodeName: ["flag"]],
            environment: [
                "ROOST_NODE_NAME": "env", "ROOST_CLUSTER": "env", "ROOST_LIMITS_CONNECTIONS": "7", "PATH": "/",
            ],
            yaml: yaml)
        #expect(
            configuration.nodeName == "flag" && configuration.cluster == "env" && configuration.dataDirectory == "file")
        #expect(configuration.limits.messageBytes == 2_048 && configuration.limits.connections == 7)
        #expect(configuration.join == [HostPort(host: "a", port: 1), HostPort(host: "b", port: 2)])
    }

    @Test("refuses unknown keys and suggests the most similar one")
    func unknown() {
        #expect(throws: ConfigurationError.unknownKey("listn", source: "roost.yaml", nearest: "listen")) {
            try configuration(yaml: "listn: 127.0.0.1:1")
        }
        #expect(
            throws: ConfigurationError.unknownKey(
                "limits.mesage-bytes", source: "roost.yaml", nearest: "limits.message-bytes")
        ) { try configuration(yaml: "limits: {mesage-bytes: 1}") }
        #expect(
            throws: ConfigurationError.unknownKey("ROOST_LISTN", source: "the environment", nearest: "ROOST_LISTEN")
        ) {
            try configuration(environment: ["ROOST_LISTN": "x"])
        }
        #expect(throws: ConfigurationError.unknownKey("roles.r.raed", source: "roost.yaml", nearest: "read")) {
            try configuration(yaml: "roles: {r: {raed: ['#']}}")
        }
    }

    @Test("ignores environment variables of client commands and Kubernetes")
    func foreignVariables() throws {
        _ = try configuration(environment: [
            "ROOST_URL": "http://x", "ROOST_TOKEN": "t", "ROOST_SERVICE_HOST": "10.0.0.1",
            "ROOST_PORT": "tcp://10.0.0.1:6336", "ROOST_PORT_6336_TCP_ADDR": "10.0.0.1",
        ])
    }

    @Test(
        "refuses invalid values and names the key",
        arguments: [
            ("listen", "127.0.0.1"), ("gossip", "127.0.0.1:0"), ("bus", "host:99999"), ("log-level", "loud"),
            ("log-format", "xml"), ("replicas", "0"), ("loops", "two"), ("permission", "nobody"),
            ("anonymous", "ghost"),
            ("node-name", "a b"), ("insecure-bind", "maybe"), ("test-endpoints", "perhaps"), ("join", "node"),
            ("batched-sends", "true"),
        ])
    func values(key: String, value: String) throws {
        let error = #expect(throws: ConfigurationError.self) { try configuration(yaml: "\(key): '\(value)'") }
        let sentence = try #require(error).description
        #expect(sentence.contains(key) && sentence.contains(value))
    }

    @Test(
        "reads every limit from file, environment and flags, and refuses invalid values",
        arguments: [
            (SettingKey.messageBytes, "2048", "1023"),
            (.connections, "7", "0"), (.connectionsPerAddress, "7", "-1"),
            (.exemptAddresses, "10.0.0.0/8", "10.0.0.0/33"),
            (.upgradesPerSecond, "7", "1000001"), (.upgradeBurst, "7", "0"),
            (.subscriptions, "7", "0"), (.requestsPerSecond, "7", "x"),
            (.requestBurst, "7", "0"), (.excessSeconds, "7", "0"), (.deliverySeconds, "7", "-1"),
            (.outboundBytes, "16384", "16383"), (.headBytes, "2048", "1023"),
            (.headFields, "10", "9"), (.headSeconds, "7", "0"),
            (.firstMessageSeconds, "7", "0"), (.pingSeconds, "7", "61"),
            (.graphQLDepth, "7", "61"), (.graphQLComplexity, "500", "99"), (.pongSeconds, "31", "29"),
            (.idleSeconds, "7", "86401"), (.memoryBytes, "100000000", "1000"),
        ])
    func limits(key: SettingKey, good: String, bad: String) throws {
        let name = key.rawValue.dropFirst("limits.".count)
        let file = try configuration(yaml: "limits: {\(name): '\(good)'}").limits
        #expect(file != NodeConfiguration.Limits())
        #expect(try configuration(environment: [key.variable: good]).limits == file)
        #expect(try configuration(flags: [key: [good]]).limits == file)
        let error = #expect(throws: ConfigurationError.self) { try configuration(flags: [key: [bad]]) }
        // The ping interval must not be longer than the pong timeout. The error names both keys.
        #expect(try #require(error).description.contains(key.rawValue))
    }

    @Test("uses io_uring if it is faster, unless configured otherwise", arguments: SendBatching.allCases)
    func batching(_ choice: SendBatching) throws {
        #expect(try configuration().batchedSends == .automatic)
        #expect(try configuration(yaml: "batched-sends: \(choice.rawValue)").batchedSends == choice)
    }

    @Test("treats 0 as no limit for optional limits")
    func unlimited() throws {
        let yaml = "limits: {connections-per-address: 0, upgrades-per-second: 0, requests-per-second: 0}"
        let limits = try configuration(yaml: yaml).limits
        #expect(limits.connectionsPerAddress == nil && limits.upgradesPerSecond == nil)
        #expect(limits.requestsPerSecond == nil)
    }

    @Test("reads trusted proxies as addresses and blocks")
    func proxies() throws {
        let given = try configuration(environment: ["ROOST_TRUSTED_PROXIES": "10.0.0.1,2001:db8::/32"]).trustedProxies
        #expect(given == ["10.0.0.1", "2001:db8::/32"].map { AddressBlock($0) })
        #expect(throws: ConfigurationError.self) { try configuration(yaml: "trusted-proxies: [proxy.example]") }
    }

    @Test(
        "refuses YAML with the wrong structure",
        arguments: ["- a\n- b\n", "listen: [a, b]\n", "listen: {a: b}\n", "roles: admin\n", "limits: 5\n", "a: [\n"])
    func shapes(yaml: String) {
        #expect(throws: ConfigurationError.self) { try configuration(yaml: yaml) }
    }

    @Test("refuses non-loopback addresses without authentication or a cluster key, unless insecure-bind is set")
    func protection() throws {
        let wide = "127.0.0.1:1"
        for yaml in [
            "listen: 0.0.0.0:1", "listen: '[::]:1'", "gossip: 10.0.0.1:1", "bus: 10.0.0.1:1", "listen: example.org:1",
        ] {
            let error = #expect(throws: ConfigurationError.self) { try configuration(yaml: yaml) }
            guard case .unprotected = error else { Issue.record("\(yaml): \(String(describing: error))"); continue }
            _ = try configuration(yaml: yaml + "\ninsecure-bind: true")
        }
        _ = try configuration(yaml: "listen: 0.0.0.0:1\nauth-secret-file: s")
        _ = try configuration(yaml: "gossip: 10.0.0.1:1\nbus: 10.0.0.1:2\ncluster-key-file: k")
        _ = try configuration(yaml: "listen: \(wide)\ntls-listen: '[::1]:2'\ntls-certificate-file: c\ntls-key-file: k")
        #expect(throws: ConfigurationError.self) {
            try configuration(yaml: "listen: 0.0.0.0:1\nanonymous: user")
        }
    }

    @Test("enables test endpoints only on loopback addresses")
    func testEndpoints() throws {
        #expect(try configuration().testEndpoints == false)
        let here = "test-endpoints: true\ntls-certificate-file: c\ntls-key-file: k\nauth-secret-file: s\n"
        #expect(try configuration(yaml: here + "tls-listen: '[::1]:2'").testEndpoints)
        for beyond in ["listen: 0.0.0.0:1", "tls-listen: 10.0.0.1:1", "listen: 0.0.0.0:1\ninsecure-bind: true"] {
            let error = #expect(throws: ConfigurationError.self) { try configuration(yaml: here + beyond) }
            #expect(try #require(error).description.contains("test-endpoints"))
        }
    }

    @Test("refuses anonymous clients if authentication is configured, unless they have a role")
    func anonymous() throws {
        #expect(try configuration(yaml: "auth-secret-file: s").anonymousRole == nil)
        #expect(try configuration(yaml: "auth-secret-file: s\nanonymous: user").anonymousRole == "user")
    }

    @Test("reads the rules for new topics, and explains errors in them")
    func topicRules() throws {
        let yaml = """
            topics:
              notify/#: {create-on-use: true, durability: memory, owner: root}
              chat/#:
                retention: {messages: 100, seconds: 60}
                permission: owner
            """
        let rules = try configuration(yaml: yaml).access.topicRules
        #expect(rules.map(\.filter.text) == ["notify/#", "chat/#"])
        #expect(rules[0].isCreatedOnUse && rules[0].durability == .memory && rules[0].owner == "root")
        #expect(rules[1].retention == Retention(messages: 100, seconds: 60) && rules[1].permission == .ownerOnly)
        for (yaml, words) in [
            ("topics: {a: {create: true}}", "topics.a.create"), ("topics: {a: {durability: ram}}", "disk or memory"),
            ("topics: {'#/a': {}}", "a topic filter"), ("topics: [a]", "mapping"),
            ("topics: {a: {retention: {messages: 0}}}", "topics.a.retention.messages"),
        ] {
            let error = #expect(throws: ConfigurationError.self) { try configuration(yaml: yaml) }
            #expect(error?.description.contains(words) == true, "\(yaml): \(error?.description ?? "")")
        }
    }

    @Test("reads roles, and requires the settings on which others depend")
    func relations() throws {
        let roles = try configuration(yaml: "roles: {writer: {write: ['chat/#', news], read: '#'}}").access.roles
        #expect(
            roles["writer"] == [
                Grant([.read], on: [.everything]),
                Grant([.write], on: [try TopicFilter("chat/#"), try TopicFilter("news")]),
            ])
        #expect(roles["user"] != nil)
        for yaml in ["tls-listen: 127.0.0.1:1", "users-file: u", "gossip: 0.0.0.0:1\ncluster-key-file: k"] {
            let error = #expect(throws: ConfigurationError.self) { try configuration(yaml: yaml) }
            guard case .missing = error else { Issue.record("\(yaml): \(String(describing: error))"); continue }
        }
    }
}
