/// The settings of a node, with their names in `roost.yaml`. A dot separates the section from the rest of the name.
///
/// For example, the setting `limits.message-bytes` can also be set with the flag `--limits-message-bytes` and the
/// environment variable `ROOST_LIMITS_MESSAGE_BYTES`. In the file, a list is a YAML sequence. In an environment
/// variable, its items are separated by commas. Roles can be defined only in the file.
package enum SettingKey: String, CaseIterable, Sendable {
    case nodeName = "node-name"
    case data
    case listen
    case tlsListen = "tls-listen"
    case tlsCertificateFile = "tls-certificate-file"
    case tlsKeyFile = "tls-key-file"
    case tlsClientCAFile = "tls-client-ca-file"
    case tlsClientAuth = "tls-client-auth"
    case tlsMinVersion = "tls-min-version"
    case mqttListen = "mqtt.listen"
    case mqttTLSListen = "mqtt.tls-listen"
    case mqttSessionExpirySeconds = "mqtt.session-expiry-seconds"
    case mqttKeepAliveSeconds = "mqtt.keep-alive-seconds"
    case gossip
    case bus
    case advertise
    case join
    case cluster
    case clusterKeyFile = "cluster-key-file"
    case replicas
    case authSecretFile = "auth-secret-file"
    case authKeyFiles = "auth-key-files"
    case usersFile = "users-file"
    case anonymous
    case tokenRole = "token-role"
    case tokenAudience = "token-audience"
    case tokenIssuer = "token-issuer"
    case origins
    case hosts
    case cookie
    case trustedProxies = "trusted-proxies"
    case loginHours = "login-hours"
    case publicMetrics = "public-metrics"
    case centrifugoConfig = "centrifugo.config"
    case centrifugoAck = "centrifugo.ack"
    case insecureBind = "insecure-bind"
    case testEndpoints = "test-endpoints"
    case testWireVersion = "test-wire-version"
    case loops
    case scrubBytesPerSecond = "scrub.bytes-per-second"
    case scrubIntervalSeconds = "scrub.interval-seconds"
    case drainSeconds = "drain-seconds"
    case nameHoldSeconds = "name-hold-seconds"
    case logLevel = "log-level"
    case logFormat = "log-format"
    case permission
    case retentionMessages = "retention.messages"
    case retentionBytes = "retention.bytes"
    case retentionSeconds = "retention.seconds"
    case messageBytes = "limits.message-bytes"
    case connections = "limits.connections"
    case subscriptions = "limits.subscriptions"
    case requestsPerSecond = "limits.requests-per-second"
    case requestBurst = "limits.request-burst"
    case excessSeconds = "limits.excess-seconds"
    case deliverySeconds = "limits.delivery-seconds"
    case outboundBytes = "limits.outbound-bytes"
    case compression
    case compressionThreshold = "compression-threshold"
    case batchedSends = "batched-sends"
    case memoryBytes = "limits.memory-bytes"
    case diskHeadroomPercent = "limits.disk-headroom-percent"
    case connectionsPerAddress = "limits.connections-per-address"
    case exemptAddresses = "limits.exempt-addresses"
    case upgradesPerSecond = "limits.upgrades-per-second"
    case upgradeBurst = "limits.upgrade-burst"
    case headBytes = "limits.head-bytes"
    case headFields = "limits.head-fields"
    case graphQLDepth = "limits.graphql-depth"
    case graphQLComplexity = "limits.graphql-complexity"
    case headSeconds = "limits.head-seconds"
    case firstMessageSeconds = "limits.first-message-seconds"
    case pingSeconds = "limits.ping-seconds"
    case pongSeconds = "limits.pong-seconds"
    case idleSeconds = "limits.idle-seconds"
    case querySeconds = "limits.query-seconds"
    case queryRows = "limits.query-rows"
    case queryBytes = "limits.query-bytes"
    case queries = "limits.queries"

    /// The section of the file that defines roles. Its keys are the names of the roles.
    package static let roles = "roles"
    /// The section of the file with the rules for new topics. Its keys are topic filters.
    package static let topics = "topics"
    /// The section of the file that defines Pusher apps, by id.
    package static let pusher = "pusher"

    /// The name of the environment variable.
    package var variable: String {
        "ROOST_" + String(rawValue.uppercased().map { $0 == "-" || $0 == "." ? "_" : $0 })
    }

    /// The name on the command line.
    package var flag: String { "--" + String(rawValue.map { $0 == "." ? "-" : $0 }) }
}

/// The candidate that is most similar to a misspelled name; nil if none is similar enough.
func nearest(to name: String, in candidates: some Sequence<String>) -> String? {
    var best: (name: String, distance: Int)?
    for candidate in candidates {
        let distance = editDistance(Array(name.utf8), Array(candidate.utf8))
        if distance < best?.distance ?? .max { best = (candidate, distance) }
    }
    guard let best, best.distance <= max(2, name.utf8.count / 3) else { return nil }
    return best.name
}

/// The number of bytes to add, remove or change to turn one text into the other (Wagner and Fischer, "The
/// String-to-String Correction Problem", 1974).
private func editDistance(_ left: [UInt8], _ right: [UInt8]) -> Int {
    var row = Array(0...right.count)
    for (index, byte) in left.enumerated() {
        var diagonal = row[0]
        row[0] = index + 1
        for column in right.indices {
            let changed = diagonal + (byte == right[column] ? 0 : 1)
            diagonal = row[column + 1]
            row[column + 1] = min(changed, diagonal + 1, row[column] + 1)
        }
    }
    return row[right.count]
}
