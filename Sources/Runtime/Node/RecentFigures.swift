import DequeModule
import Model
import Synchronization

/// Activity of the node in the last hour, in a ring buffer with one sample for every 10 s.
package struct RecentFigures: Sendable {
    /// The time that one sample covers.
    package static let interval: Duration = .seconds(10)
    /// The number of samples in one hour. Together they use about 15 KiB.
    package static let capacity = 360

    /// Average rates per second in the interval that ends at ``time``.
    package struct Sample: Sendable, Equatable {
        package let time: WallTime
        /// Messages per second that this node received, from its own clients or from peers.
        package let published: Double
        /// Messages per second that this node delivered to its subscribers.
        package let delivered: Double
        package let connections: Int
    }

    private var history = Deque<Sample>()
    private var last: (at: MonotonicTime, published: UInt64, delivered: UInt64)?

    package init() {}

    /// The samples, oldest first.
    package var samples: [Sample] { Array(history) }

    /// Whether it is time for the next sample.
    package func isDue(at now: MonotonicTime) -> Bool { last.map { now - $0.at >= Self.interval } ?? true }

    /// Records the current figures as a sample. `published` and `delivered` are running totals. The first call only
    /// stores these totals, because it takes two calls to compute a rate.
    package mutating func add(published: UInt64, delivered: UInt64, connections: Int, at now: Now) {
        defer { last = (now.monotonic, published, delivered) }
        guard let last, now.monotonic > last.at else { return }
        let seconds = (now.monotonic - last.at) / .seconds(1)
        func rate(_ count: UInt64, _ before: UInt64) -> Double { count > before ? Double(count - before) / seconds : 0 }
        let sample = Sample(
            time: now.wall, published: rate(published, last.published), delivered: rate(delivered, last.delivered),
            connections: connections)
        if history.count == Self.capacity { history.removeFirst() }
        history.append(sample)
    }
}
