import Dialects
import Model
import NIOCore
import WebSocket

/// Limits and other settings for client connections.
package struct FrontSettings: Sendable {
    /// Maximum size of a client's message in bytes. Larger ones close the connection with 1009. Default 1 MiB.
    package var messageLimit = 1 << 20
    /// The extra bytes allowed on top of `messageLimit` in a request or an HTTP body. They leave room for the fields
    /// around the message.
    package static let envelopeLimit = 65_536
    /// Maximum requests per second on an HTTP connection. Further ones are refused with 429. The default, nil, means no
    /// limit.
    package var requestsPerSecond: Int?
    /// How many HTTP requests are accepted in a burst. The default, nil, means one second's worth of requests.
    package var requestBurst: Int?
    /// The memory limit of the process in bytes: see ``BufferGuard``. Default nil, which means no limit.
    package var memoryLimit: Int?
    /// How many bytes of requests, replies and group messages may wait for one event loop. Default 64 MiB. The limits
    /// of the loop's other queues are derived from this value.
    package var queueBytes = FrontSettings.defaultQueueBytes
    /// The value of ``queueBytes`` on a node with enough memory.
    static let defaultQueueBytes = 64 << 20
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
    /// How many bytes of results a connection may collect for batches and unstreamed queries. Default 16 MiB.
    package var collectedBytes = ConversationContext.defaultCollectedBytes
    /// Limits of a GraphQL request.
    package var graphQL = GraphQLLimits()
    /// Whether the endpoints for conformance tests are enabled. Default false.
    package var testEndpoints = false
    /// Whether anybody may read `/metrics`, even without the right to monitor. If nil, the metrics are public only
    /// while the node has no authentication. Default true.
    package var publicMetrics: Bool? = true
    /// Reads the monotonic clock and the wall clock.
    package var clock: @Sendable () -> Now = systemClock

    package var admission = AdmissionSettings()
    package var output = OutputSettings()
    package var timeouts = TimeoutSettings()

    package init() {}

    /// Which connections and request heads the node accepts.
    package struct AdmissionSettings: Sendable {
        /// Maximum number of connections. Further upgrades are refused with 503. Default 100,000.
        package var connectionLimit = 100_000
        /// When a connection limit is reached, the node still accepts this many extra connections, only to send them an
        /// error response. Any further connection is closed at once, without a response. Default 1,024.
        package var connectionMargin = 1_024
        /// Maximum number of connections per address, or nil for no limit. Further upgrades are refused with 503.
        /// Default 10,000.
        package var connectionsPerAddress: Int? = 10_000
        /// Addresses exempt from the per-address limit. Default: loopback.
        package var exemptAddresses = AddressBlock.loopback
        /// Proxies whose `X-Forwarded-For` is trusted. Default none.
        package var trustedProxies: [AddressBlock] = []
        /// Maximum number of WebSocket upgrades per second, or nil for no limit. New event streams and MQTT connections
        /// count too. Further upgrades are refused with 503 and a retry delay. Default 5,000.
        package var upgradesPerSecond: Int? = 5_000
        /// How many upgrades the node accepts in a burst. Default 10,000.
        package var upgradeBurst = 10_000
        /// Maximum size of a request head in bytes. Larger ones are answered with 431. Default 16 KiB.
        package var headLimit = RequestHead.defaultLimit
        /// Maximum number of header lines of a request. Requests with more lines are answered with 431. Default 100.
        package var headFieldLimit = 100
    }

    /// How the node compresses, sends and queues the data for a client.
    package struct OutputSettings: Sendable {
        /// Whether to accept permessage-deflate if a client offers it. Default true.
        package var compresses = true
        /// Messages to clients are compressed if they have at least this many bytes. For smaller ones, the saving is
        /// not worth the receiver's CPU time. Default 256.
        package var compressionThreshold = 256
        /// Whether to send a message to many sockets with one system call (io_uring). By default, the node uses
        /// io_uring only if it is faster than one call per socket.
        package var sendBatching = SendBatching.automatic
        /// How many bytes of unsent output a connection may have before the node stops sending it live messages. The
        /// client later catches up from the log. Default 256 KiB.
        package var highWatermark = 262_144
        /// Low watermark of a connection's output in bytes. Below it, deliveries continue. Default 64 KiB.
        package var lowWatermark = 65_536
        /// How many unsent bytes the kernel accepts for one socket (`TCP_NOTSENT_LOWAT`). Bytes in flight do not count,
        /// so this does not limit the throughput. Default nil, which keeps the system's setting.
        package var socketBytes: Int?
        /// How many closed connections may still be sending their output (``LingeringSockets``). Default 4,096.
        package var lingeringSockets = 4_096
        /// How much memory the output of these connections may use, in bytes. Default no limit.
        package var lingeringBytes = Int.max
        /// How many bytes of unread replies a congested connection may have before the node stops reading from the
        /// client. Default 256 KiB.
        package let unreadReplyLimit = 262_144
    }

    /// How long the node waits for a client.
    package struct TimeoutSettings: Sendable {
        /// How long a new connection may take to finish the TLS handshake and send its first request head. Default 10
        /// s.
        package var head: Duration = .seconds(10)
        /// Interval between pings. Default 30 s.
        package var pingInterval: Duration = .seconds(30)
        /// How long a client may stay silent after a ping before its connection is closed with 1008. The value is
        /// rounded up to a multiple of `pingInterval`. Default 60 s.
        package var pong: Duration = .seconds(60)
        /// How long the node waits for the client to answer a close frame. Default 5 s.
        package var close: Duration = .seconds(5)
        /// How long a streamed HTTP response (an SQL result or a trace) may continue after the client has half-closed
        /// the connection. Default 5 s.
        package var halfClosed: Duration = .seconds(5)
        /// Timeout for idle HTTP connections. Default 60 s.
        package var idle: Duration = .seconds(60)
    }

    /// Checks that the settings are consistent.
    func validate() {
        precondition(output.lowWatermark < output.highWatermark, "the low watermark must be below the high watermark")
        precondition(output.compressionThreshold >= 1, "the compression threshold must be at least 1")
        precondition(timeouts.pong >= timeouts.pingInterval, "the pong timeout must be at least one ping interval")
        precondition(messageLimit > 0 && admission.connectionLimit > 0, "limits must be positive")
    }
}

/// Reads the system's monotonic clock, and the wall time from ``SystemCalendar``.
@Sendable package func systemClock() -> Now {
    Now(
        monotonic: MonotonicTime(nanoseconds: nanoseconds(of: .monotonic)),
        wall: SystemCalendar.shared.wall)
}
