import Dialects
import Model
import NIOCore
import WebSocket

/// Limits and other settings for client connections.
package struct FrontSettings: Sendable {
    /// Maximum size of a client's message in bytes. Larger ones close the connection with 1009. Default 1 MiB.
    package var messageLimit = 1 << 20
    /// How many bytes a request or an HTTP body may need for fields other than the message itself.
    package static let envelopeLimit = 65_536
    /// Whether to accept permessage-deflate if a client offers it. Default true.
    package var compresses = true
    /// The minimum size in bytes at which messages to clients are compressed. Compressing smaller messages saves little
    /// and costs the receivers time. Default 256.
    package var compressionThreshold = 256
    /// Whether to send a message to many sockets with one system call (io_uring). By default, the node uses io_uring
    /// only if it is faster than one call per socket.
    package var sendBatching = SendBatching.automatic
    /// Maximum number of connections. Further upgrades are refused with 503. Default 100,000.
    package var connectionLimit = 100_000
    /// How many connections above a connection limit are accepted only to send them an error response. Any further
    /// connection is closed at once. Default 1,024.
    package var connectionMargin = 1_024
    /// Maximum number of connections per address. Further upgrades are refused with 503. nil means no limit. Default
    /// 10,000.
    package var connectionsPerAddress: Int? = 10_000
    /// Addresses exempt from the per-address limit. Default: loopback.
    package var exemptAddresses = AddressBlock.loopback
    /// Proxies whose `X-Forwarded-For` is trusted. Default none.
    package var trustedProxies: [AddressBlock] = []
    /// Maximum rate of upgrades. Further ones are refused with 503 and a retry delay. nil means no limit. Default 5,000
    /// per second.
    package var upgradesPerSecond: Int? = 5_000
    /// How many upgrades the node accepts in a burst. Default 10,000.
    package var upgradeBurst = 10_000
    /// Maximum requests per second on an HTTP connection. Further ones are refused with 429. nil means no limit.
    /// Default nil.
    package var requestsPerSecond: Int?
    /// How many HTTP requests are accepted in a burst. nil means one second's worth of requests. Default nil.
    package var requestBurst: Int?
    /// High watermark of a connection's output in bytes. Above it, live deliveries stop, and the client later catches
    /// up from the log. Default 256 KiB.
    package var outboundHighMark = 262_144
    /// Low watermark of a connection's output in bytes. Below it, deliveries continue. Default 64 KiB.
    package var outboundLowMark = 65_536
    /// How many bytes of replies may be queued for a congested connection before the node stops reading from it.
    /// Default 256 KiB.
    package var unreadReplyLimit = 262_144
    /// Maximum size of a request head in bytes. Larger ones are answered with 431. Default 16 KiB.
    package var headLimit = RequestHead.defaultLimit
    /// Maximum number of header lines of a request. Requests with more lines are answered with 431. Default 100.
    package var headFieldLimit = 100
    /// Timeout for the first request head of a connection, including the TLS handshake. Default 10 s.
    package var headTimeout: Duration = .seconds(10)
    /// Interval between pings. Default 30 s.
    package var pingInterval: Duration = .seconds(30)
    /// A connection that stays silent for this long after a ping is closed with 1008. Rounded to whole ping intervals.
    /// Default 60 s.
    package var pongTimeout: Duration = .seconds(60)
    /// Timeout for the peer's answer to a close frame. Default 5 s.
    package var closeTimeout: Duration = .seconds(5)
    /// If a client closes its side of the connection during an SQL query or a trace, the node continues the HTTP
    /// response for at most this long. Default 5 s.
    package var halfClosedLimit: Duration = .seconds(5)
    /// Timeout for idle HTTP connections. Default 60 s.
    package var idleTimeout: Duration = .seconds(60)
    /// When the node is drained, it moves its clients to other nodes gradually over this period. The operator can
    /// specify a different period. Default 5 s.
    package var drainWindow: Duration = .seconds(5)
    /// The allowed lengths of a drain, in seconds.
    static let drainSeconds = 0...3_600
    /// The settings for MQTT clients.
    package var mqtt = MQTTSettings()
    /// Name of the cookie from which a browser's token is read. Default `token`.
    package var cookieName = "token"
    package var centrifugo = CentrifugoConfiguration()
    /// The applications that Pusher clients can use. Default none.
    package var pusherApps: [PusherApp] = []
    /// Limits of a GraphQL request.
    package var graphQL = GraphQLLimits()
    /// Whether the endpoints for conformance tests are enabled. Default false.
    package var testEndpoints = false
    /// Reads the monotonic clock and the wall clock.
    package var clock: @Sendable () -> Now = systemClock

    package init() {}

    /// Checks that the settings are consistent.
    func validate() {
        precondition(outboundLowMark < outboundHighMark, "the low watermark must be below the high watermark")
        precondition(compressionThreshold >= 1, "the compression threshold must be at least 1")
        precondition(pongTimeout >= pingInterval, "the pong timeout must be at least one ping interval")
        precondition(messageLimit > 0 && connectionLimit > 0, "limits must be positive")
    }
}

/// Reads the system's monotonic clock, and the wall time from ``SystemCalendar``.
@Sendable package func systemClock() -> Now {
    Now(
        monotonic: MonotonicTime(nanoseconds: nanoseconds(of: .monotonic)),
        wall: SystemCalendar.shared.wall)
}

extension Duration {
    var timeAmount: TimeAmount { .nanoseconds(nanoseconds) }
}
