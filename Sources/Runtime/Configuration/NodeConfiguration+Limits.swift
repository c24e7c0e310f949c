import Broker
import Model

extension NodeConfiguration {
    /// The limits for clients. The keys are in the section `limits`.
    package struct Limits: Sendable, Equatable {
        /// The maximum size of a message; default 1 MiB.
        package private(set) var messageBytes = 1 << 20
        /// The node's memory limit in bytes; nil for no limit. If the node exceeds this limit, it closes the
        /// connections that use the most memory. The default is three quarters of the memory available to the process.
        package private(set) var memoryBytes: Int? = Limits.defaultMemoryBytes
        /// Once only this percentage of the log's disk space is free, each user may write only a share of the rest;
        /// default 20; nil for no shares.
        package private(set) var diskHeadroomPercent: Int? = 20
        /// The maximum number of connections to the node; default 100,000.
        package private(set) var connections = 100_000
        /// The maximum number of connections from one address; default 10,000; nil for no limit.
        package private(set) var connectionsPerAddress: Int? = 10_000
        /// Addresses that are exempt from the per-address limit; by default, the loopback addresses.
        package private(set) var exemptAddresses = AddressBlock.loopback
        /// The maximum rate of WebSocket upgrades per second; default 5,000; nil for no limit.
        package private(set) var upgradesPerSecond: Int? = 5_000
        /// The maximum burst of WebSocket upgrades; default 10,000.
        package private(set) var upgradeBurst = 10_000
        /// The maximum number of subscriptions per connection; default 10,000.
        package private(set) var subscriptions = 10_000
        /// The maximum rate of requests per second on a connection; nil, the default, for no limit.
        package private(set) var requestsPerSecond: Int?
        /// The maximum burst of requests on a connection; defaults to one second's worth of requests.
        package private(set) var requestBurst: Int?
        /// How long a connection may exceed its request rate before it is closed; default 10 s.
        package private(set) var excess: Duration = .seconds(10)
        /// For how many seconds a user's messages to that user's own connections may delay other messages; default 5;
        /// nil for no limit.
        package private(set) var deliverySeconds: Int? = 5
        /// The maximum number of bytes queued for a connection; default 256 KiB. At this limit, the node pauses live
        /// delivery to the client, which then catches up from the log.
        package private(set) var outboundBytes = 262_144
        /// The maximum size of an HTTP request line plus headers, in bytes; default 16 KiB.
        package private(set) var headBytes = 16_384
        /// The maximum number of header fields of a request; default 100.
        package private(set) var headFields = 100
        /// The maximum depth of a GraphQL request; default 20.
        package private(set) var graphQLDepth = 20
        /// The maximum complexity of a GraphQL request, measured in fields; default 20,000.
        package private(set) var graphQLComplexity = 20_000
        /// How long a new connection may take to finish the TLS handshake and send the headers of its first HTTP
        /// request; default 10 s.
        package private(set) var head: Duration = .seconds(10)
        /// How long a client that connected without a token may take to authenticate; default 10 s.
        package private(set) var firstMessage: Duration = .seconds(10)
        /// The interval between pings; default 30 s.
        package private(set) var ping: Duration = .seconds(30)
        /// The timeout for the answer to a ping; default 60 s.
        package private(set) var pong: Duration = .seconds(60)
        /// The idle timeout of an HTTP connection; default 60 s.
        package private(set) var idle: Duration = .seconds(60)

        /// The timeout of an SQL query; default 60 s.
        package private(set) var queryTime: Duration = .seconds(60)
        /// The maximum number of rows in a query's result; default 1,000,000.
        package private(set) var queryRows = 1_000_000
        /// The maximum total size of the messages that a query reads; default 1 GiB.
        package private(set) var queryBytes = 1 << 30
        /// The maximum number of concurrent queries on the node; default 64, or fewer on a node with little memory.
        package private(set) var queries = 64

        package init() {}

        /// The highest value that can be configured for `messageBytes`. A message and its headers must fit into one
        /// frame of the protocol between nodes, and a frame holds 2 MiB.
        package static let largestMessage = 1_835_008
        private static let defaultMemoryBytes = usableMemory() / 4 * 3
        /// The upper bound of all timeouts: a day.
        private static let longestSeconds = 86_400

        /// Reads the section `limits`.
        init(_ reader: SettingReader) throws(ConfigurationError) {
            self.init()
            try readSizes(reader)
            try readRates(reader)
            try readTimes(reader)
        }

        private mutating func readSizes(_ reader: SettingReader) throws(ConfigurationError) {
            messageBytes = try reader.number(.messageBytes, in: 1_024...Self.largestMessage) ?? messageBytes
            memoryBytes = try reader.limit(.memoryBytes, in: (32 << 20)...(1 << 50)) ?? memoryBytes
            diskHeadroomPercent = try reader.limit(.diskHeadroomPercent, in: 1...100) ?? diskHeadroomPercent
            connections = try reader.number(.connections, in: 1...10_000_000) ?? connections
            connectionsPerAddress =
                try reader.limit(.connectionsPerAddress, in: 1...10_000_000) ?? connectionsPerAddress
            exemptAddresses = try reader.blocks(.exemptAddresses) ?? exemptAddresses
            subscriptions = try reader.number(.subscriptions, in: 1...1_000_000) ?? subscriptions
            outboundBytes = try reader.number(.outboundBytes, in: 16_384...67_108_864) ?? outboundBytes
            headBytes = try reader.number(.headBytes, in: 1_024...1_048_576) ?? headBytes
            graphQLDepth = try reader.number(.graphQLDepth, in: 1...60) ?? graphQLDepth
            graphQLComplexity = try reader.number(.graphQLComplexity, in: 100...10_000_000) ?? graphQLComplexity
            queryRows = try reader.number(.queryRows, in: 1...1_000_000_000) ?? queryRows
            queryBytes = try reader.number(.queryBytes, in: 1_024...(1 << 50)) ?? queryBytes
            if let memoryBytes { queries = MemoryShares.defaultQueries(bytes: memoryBytes) }
            queries = try reader.number(.queries, in: 1...10_000) ?? queries
            headFields = try reader.number(.headFields, in: 10...10_000) ?? headFields
        }

        private mutating func readRates(_ reader: SettingReader) throws(ConfigurationError) {
            let rates = 1...1_000_000
            upgradesPerSecond = try reader.limit(.upgradesPerSecond, in: rates) ?? upgradesPerSecond
            upgradeBurst = try reader.number(.upgradeBurst, in: rates) ?? upgradeBurst
            requestsPerSecond = try reader.limit(.requestsPerSecond, in: rates) ?? requestsPerSecond
            requestBurst = try reader.number(.requestBurst, in: rates)
        }

        private mutating func readTimes(_ reader: SettingReader) throws(ConfigurationError) {
            let times = 1...Self.longestSeconds
            excess = try reader.seconds(.excessSeconds, in: times) ?? excess
            deliverySeconds = try reader.limit(.deliverySeconds, in: times) ?? deliverySeconds
            head = try reader.seconds(.headSeconds, in: times) ?? head
            firstMessage = try reader.seconds(.firstMessageSeconds, in: times) ?? firstMessage
            ping = try reader.seconds(.pingSeconds, in: times) ?? ping
            pong = try reader.seconds(.pongSeconds, in: times) ?? pong
            queryTime = try reader.seconds(.querySeconds, in: times) ?? queryTime
            idle = try reader.seconds(.idleSeconds, in: times) ?? idle
            guard pong >= ping else {
                throw .invalid(
                    key: SettingKey.pongSeconds.rawValue, source: "the configuration",
                    value: "\(pong.components.seconds)",
                    expected: "at least the \(ping.components.seconds) of \(SettingKey.pingSeconds.rawValue)")
            }
        }
    }
}
