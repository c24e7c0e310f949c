/// Traffic counters of one loop, for metrics.
package struct FrontCounters: Equatable, Sendable {
    package enum Counter: Int, CaseIterable {
        /// Accepted connections, HTTP and WebSocket.
        case accepted
        /// Connections upgraded to WebSocket.
        case upgraded
        /// Connections that became event streams over HTTP.
        case streams
        /// Connections that were closed without an error response, because a connection limit was exceeded by more than
        /// ``FrontSettings/connectionMargin``.
        case turnedAway
        /// Request heads that were too large or had too many lines.
        case largeHeads
        /// Connections that sent no complete request head within the timeout.
        case silent
        /// Messages from clients.
        case messagesReceived
        /// Bytes received from clients. For a WebSocket, the payload of its messages after decompression.
        case bytesReceived
        /// Frames sent to clients. They carry events, replies and notices.
        case framesSent
        /// Bytes sent to clients, counted before compression (``WireBytes``).
        case bytesSent
        /// How many times a message was encoded. If several receivers share the encoded bytes, that counts as one time.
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
        /// Messages that this loop could not deliver to a consumer group member because the loop's ``GroupInbox`` was
        /// full. The loop returned them to the group.
        case groupMessagesDeclined
        /// Answers from consumer group members, such as acks, that this loop dropped because its ``GroupInbox`` was
        /// full.
        case groupAnswersDropped
        /// The connections and the subscriptions that exist at present. The loop does not update these two values.
        /// ``FrontPort/figures()`` fills them in.
        case openConnections, activeSubscriptions
    }

    private var counts = Counter.allCases.map { _ in UInt64(0) }
    /// Refused upgrades and streams.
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
