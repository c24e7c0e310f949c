/// Traffic counters of one loop, for metrics.
package struct FrontCounters: Equatable, Sendable {
    package enum Counter: Int, CaseIterable {
        /// Accepted connections, HTTP and WebSocket.
        case accepted
        /// Connections upgraded to WebSocket.
        case upgraded
        /// Connections that became event streams over HTTP.
        case streams
        /// Connections that were closed without a response. This happens when a connection limit is exceeded by more
        /// than ``FrontSettings/AdmissionSettings/connectionMargin``.
        case turnedAway
        /// HTTP requests whose header section was too large or had too many lines.
        case largeHeads
        /// Connections that did not finish sending their HTTP request headers in time.
        case silent
        /// Messages from clients.
        case messagesReceived
        /// Bytes received from clients. For a WebSocket, the payload of its messages after decompression.
        case bytesReceived
        /// Frames sent to clients. They carry events, replies and notices.
        case framesSent
        /// Bytes sent to clients, counted before compression (``WireBytes``).
        case bytesSent
        /// How many times a message was encoded. A result that several receivers share counts once.
        case encodings
        /// Connections closed because the client violated the protocol.
        case violations
        /// Connections closed because a message was too large. Also counted in `violations`.
        case largeMessages
        /// HTTP requests refused because their connection exceeded its rate limit.
        case throttled
        /// HTTP connections closed because they were idle.
        case idle
        /// Connections closed because the client did not respond.
        case unanswered
        /// Connections closed because the node was short of memory.
        case evicted
        /// Connections that negotiated compression.
        case compressing
        /// How many times a message was compressed. A result that several receivers share counts once.
        case compressions
        /// The original size in bytes of the messages that were compressed.
        case bytesBeforeCompression
        /// Connections closed because a compressed message was invalid or too large when inflated.
        case inflateRefusals
        /// Webhook events that the receiving server accepted.
        case webhooksDelivered
        /// Webhook events that were dropped without being delivered.
        case webhooksDropped
        /// Webhook requests that failed.
        case webhookFailures
        /// Messages that were returned to their consumer group undelivered, because this loop's ``GroupInbox`` was
        /// full.
        case groupMessagesDeclined
        /// How many answers (such as acks) this loop dropped because its ``GroupInbox`` was full. The answers come from
        /// the members of consumer groups.
        case groupAnswersDropped
        /// The current numbers of connections and subscriptions. Unlike the other counters, these are set only when
        /// ``FrontPort/figures()`` takes a snapshot.
        case openConnections, activeSubscriptions
    }

    private var counts = Counter.allCases.map { _ in UInt64(0) }
    /// The number of refused WebSocket upgrades, event streams and plain TCP connections (such as MQTT), by reason.
    package var refused = Tally<UpgradeRefusalReason>()

    package init() {}

    package subscript(counter: Counter) -> UInt64 {
        get { counts[counter.rawValue] }
        set { counts[counter.rawValue] = newValue }
    }

    /// Adds the counters of another loop.
    package mutating func add(_ other: FrontCounters) {
        counts = zip(counts, other.counts).map(+)
        refused.add(other.refused)
    }
}
