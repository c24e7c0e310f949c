import ArgumentParser
import Runtime

/// The `roost serve` flags that override the `limits` section of the configuration.
struct LimitFlags: ParsableArguments {
    @Option(help: ArgumentHelp("Maximum size of a message. (default: 1048576)", valueName: "bytes"))
    private var limitsMessageBytes: String?

    @Option(
        help: ArgumentHelp(
            "Above this much memory, close the connections that use the most; 0 for no limit. "
                + "(default: 3/4 of the memory of the machine or container)", valueName: "bytes"))
    private var limitsMemoryBytes: String?

    @Option(
        help: ArgumentHelp(
            "Once only this much of the disk is free, limit how much each user may write; 0 for no limit. "
                + "(default: 20)", valueName: "percent"))
    private var limitsDiskHeadroomPercent: String?

    @Option(help: ArgumentHelp("Maximum number of connections to the node. (default: 100000)", valueName: "n"))
    private var limitsConnections: String?

    @Option(
        help: ArgumentHelp(
            "Maximum number of connections from one address; 0 for no limit. (default: 10000)", valueName: "n"))
    private var limitsConnectionsPerAddress: String?

    @Option(
        help: ArgumentHelp(
            "Addresses without this limit; may be given several times. (default: loopback)", valueName: "block"))
    private var limitsExemptAddresses: [String] = []

    @Option(
        help: ArgumentHelp("New WebSockets per second on the node; 0 for no limit. (default: 5000)", valueName: "n"))
    private var limitsUpgradesPerSecond: String?

    @Option(help: ArgumentHelp("New WebSockets that may exceed this rate at once. (default: 10000)", valueName: "n"))
    private var limitsUpgradeBurst: String?

    @Option(help: ArgumentHelp("Maximum number of subscriptions of a connection. (default: 10000)", valueName: "n"))
    private var limitsSubscriptions: String?

    @Option(help: ArgumentHelp("Requests per second on a connection; 0 for no limit. (default: 0)", valueName: "n"))
    private var limitsRequestsPerSecond: String?

    @Option(
        help: ArgumentHelp(
            "Requests that may exceed this rate at once. (default: one second of requests)", valueName: "n"))
    private var limitsRequestBurst: String?

    @Option(
        help: ArgumentHelp(
            "How long a client may stay over this rate before it is disconnected. (default: 10)", valueName: "seconds"))
    private var limitsExcessSeconds: String?

    @Option(
        help: ArgumentHelp(
            "Disconnect a user whose messages to its own connections delay others for this long; 0 for no limit. "
                + "(default: 5)", valueName: "seconds"))
    private var limitsDeliverySeconds: String?

    @Option(
        help: ArgumentHelp(
            "How much data may wait for a slow client before it reads from the log. (default: 262144)",
            valueName: "bytes"))
    private var limitsOutboundBytes: String?

    @Option(help: ArgumentHelp("Maximum size of a request head. (default: 16384)", valueName: "bytes"))
    private var limitsHeadBytes: String?

    @Option(help: ArgumentHelp("Maximum number of header lines in a request. (default: 100)", valueName: "n"))
    private var limitsHeadFields: String?

    @Option(help: ArgumentHelp("Maximum depth of a GraphQL query. (default: 20)", valueName: "n"))
    private var limitsGraphqlDepth: String?

    @Option(help: ArgumentHelp("Maximum complexity of a GraphQL query, in fields. (default: 20000)", valueName: "n"))
    private var limitsGraphqlComplexity: String?

    @Option(
        help: ArgumentHelp(
            "How long a new connection may take to send its first request head. (default: 10)", valueName: "seconds"))
    private var limitsHeadSeconds: String?

    @Option(
        help: ArgumentHelp(
            "How long a client that connected without a token may take to send one. (default: 10)", valueName: "seconds"
        ))
    private var limitsFirstMessageSeconds: String?

    @Option(help: ArgumentHelp("Time between two pings to a client. (default: 30)", valueName: "seconds"))
    private var limitsPingSeconds: String?

    @Option(
        help: ArgumentHelp(
            "How long a client may be silent before it is disconnected. (default: 60)", valueName: "seconds"))
    private var limitsPongSeconds: String?

    @Option(
        help: ArgumentHelp(
            "How long an HTTP connection may be idle before it is closed. (default: 60)", valueName: "seconds"))
    private var limitsIdleSeconds: String?

    @Option(help: ArgumentHelp("How long an SQL query may run. (default: 60)", valueName: "seconds"))
    private var limitsQuerySeconds: String?

    @Option(help: ArgumentHelp("Maximum number of rows in the result of a query. (default: 1000000)", valueName: "n"))
    private var limitsQueryRows: String?

    @Option(
        help: ArgumentHelp("Maximum size of the messages that a query reads. (default: 1073741824)", valueName: "bytes")
    )
    private var limitsQueryBytes: String?

    @Option(
        help: ArgumentHelp(
            "Maximum number of queries that the node runs at the same time. (default: up to 64)", valueName: "n"))
    private var limitsQueries: String?

    /// The limits that were set.
    var values: [SettingKey: [String]] {
        let single: [(SettingKey, String?)] = [
            (.messageBytes, limitsMessageBytes), (.connections, limitsConnections),
            (.connectionsPerAddress, limitsConnectionsPerAddress), (.upgradesPerSecond, limitsUpgradesPerSecond),
            (.upgradeBurst, limitsUpgradeBurst), (.subscriptions, limitsSubscriptions),
            (.requestsPerSecond, limitsRequestsPerSecond), (.requestBurst, limitsRequestBurst),
            (.excessSeconds, limitsExcessSeconds), (.deliverySeconds, limitsDeliverySeconds),
            (.outboundBytes, limitsOutboundBytes),
            (.graphQLDepth, limitsGraphqlDepth), (.graphQLComplexity, limitsGraphqlComplexity),
            (.headBytes, limitsHeadBytes), (.headFields, limitsHeadFields), (.headSeconds, limitsHeadSeconds),
            (.firstMessageSeconds, limitsFirstMessageSeconds), (.pingSeconds, limitsPingSeconds),
            (.pongSeconds, limitsPongSeconds), (.idleSeconds, limitsIdleSeconds),
            (.querySeconds, limitsQuerySeconds), (.queryRows, limitsQueryRows), (.queryBytes, limitsQueryBytes),
            (.queries, limitsQueries), (.memoryBytes, limitsMemoryBytes),
            (.diskHeadroomPercent, limitsDiskHeadroomPercent),
        ]
        var values: [SettingKey: [String]] = [:]
        for (key, value) in single { if let value { values[key] = [value] } }
        if !limitsExemptAddresses.isEmpty { values[.exemptAddresses] = limitsExemptAddresses }
        return values
    }
}
