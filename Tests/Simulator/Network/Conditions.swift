import Model

/// The quality of the network and the speed of the disks.
package struct Conditions: Sendable {
    /// The fraction of packets that are lost on the bus (the TCP connections between nodes).
    package var busLoss = 0.0
    /// The share of gossip packets that are lost.
    package var gossipLoss = 0.0
    /// The share of gossip packets that are duplicated.
    package var gossipDuplication = 0.0
    /// The delay of a packet. Gossip packets can overtake each other; bus packets stay in order.
    package var delay: ClosedRange<Duration> = .microseconds(200)...(.milliseconds(2))
    /// The time until the log thread appends a batch.
    package var appendDelay: ClosedRange<Duration> = .zero...(.milliseconds(2))
    /// The duration of a sync.
    package var syncTime: ClosedRange<Duration> = .milliseconds(1)...(.milliseconds(15))
    /// The duration of a read from the log.
    package var readTime: ClosedRange<Duration> = .microseconds(50)...(.milliseconds(3))
    /// The time until an event loop reads its mailbox.
    package var wakeTime: ClosedRange<Duration> = .zero...(.milliseconds(1))

    package init() {}

    /// A tenth of all packets is lost, gossip is duplicated and reordered, and delays are long.
    package static let poor: Conditions = {
        var conditions = Conditions()
        conditions.busLoss = 0.1
        conditions.gossipLoss = 0.1
        conditions.gossipDuplication = 0.1
        conditions.delay = .microseconds(200)...(.milliseconds(30))
        return conditions
    }()
}

extension RandomSource {
    /// A random duration in a range.
    mutating func duration(in range: ClosedRange<Duration>) -> Duration {
        .nanoseconds(Int64.random(in: range.lowerBound.nanoseconds...range.upperBound.nanoseconds, using: &self))
    }

    /// Returns true with the given probability.
    package mutating func chance(_ probability: Double) -> Bool {
        probability > 0 && Double.random(in: 0..<1, using: &self) < probability
    }
}
