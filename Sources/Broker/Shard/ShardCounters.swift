/// Counters of one shard, for metrics.
package struct ShardCounters: Equatable, Sendable {
    package enum Counter: Int, CaseIterable {
        /// Published messages that this node has accepted and given an offset.
        case published
        /// Requests that were refused.
        case refused
        /// Delivered messages, counted once for each receiver.
        case delivered
        /// Pages that were read from the log for subscribers.
        case pages
        /// How often a connection was too slow for the live stream.
        case congestions
        /// How often a subscriber was switched to the log because the event loop was far behind (``DeliveryLag``).
        case postponements
        /// How many connections were closed because their user delayed the event loop (``DelayLimiter``).
        case delayingConnections
        /// How many times subscribers were told that they had missed messages. A report that is broadcast to many
        /// subscribers counts once.
        case gaps
        /// Subscriptions that were refused because their connection has too many.
        case subscriptionsRefused
        /// How often reading from a connection was paused because it exceeded its request rate.
        case holds
        /// How often a publish had to wait because of a write backlog. Each retry counts.
        case postponedPublishes
        /// Connections that were closed because they kept exceeding their request rate.
        case excesses
        /// Connections closed because they did not authenticate.
        case unauthenticated
        /// How often a consumer group was suspended because its cursors needed too much memory. A group is suspended
        /// only when all of its users have used up their memory quotas.
        case groupSuspensions
        /// Messages that a queue group skipped, because the topic no longer had them.
        case skippedByQueueGroups
    }

    private var counts = Counter.allCases.map { _ in UInt64(0) }
    /// How long deliveries and acknowledgements took.
    package var latencies = Latencies()

    package init() {}

    package subscript(counter: Counter) -> UInt64 {
        get { counts[counter.rawValue] }
        set { counts[counter.rawValue] = newValue }
    }

    /// Adds the counters of another loop.
    package mutating func add(_ other: ShardCounters) {
        counts = zip(counts, other.counts).map(+)
        latencies.add(other.latencies)
    }
}
