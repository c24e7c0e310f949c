import Broker

/// The counters and gauges of one or more event loops.
package struct FrontFigures: Sendable, Equatable {
    package var counters = FrontCounters()
    package var shard = ShardCounters()

    package var connections: Int { Int(clamping: counters[.openConnections]) }
    package var subscriptions: Int { Int(clamping: counters[.activeSubscriptions]) }

    /// Asks each of the loops for its figures, and adds them up.
    static func sum(of ports: [FrontPort]) async -> FrontFigures {
        var sum = FrontFigures()
        for port in ports {
            let figures = await port.figures()
            sum.counters.add(figures.counters)
            sum.shard.add(figures.shard)
        }
        return sum
    }
}
