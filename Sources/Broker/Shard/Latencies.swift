import Model

/// The latencies that an event loop measures. Each has its own histogram.
package enum Latency: Int, CaseIterable, Sendable {
    /// The time from a publish on this node until the message is written to the sockets of live subscribers.
    case ownDelivery
    /// How long a message that was published on another node takes to reach the sockets of live subscribers on this
    /// node. The time includes any difference between the two nodes' clocks.
    case peerDelivery
    /// The time from when a published message arrives until the node acknowledges it. There is one case for each
    /// acknowledgement level.
    case accepted, stored, replicated
}

/// A histogram of durations.
package struct LatencyHistogram: Equatable, Sendable {
    /// The upper bounds of the buckets, in milliseconds. An extra, last bucket counts all longer durations.
    package static let bounds: [Int64] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000]

    /// The number of durations in each bucket. The counts are not cumulative.
    package private(set) var counts = [UInt64](repeating: 0, count: bounds.count + 1)
    /// The sum of all durations, in seconds.
    package private(set) var sum = 0.0

    package init() {}

    /// Adds the same duration `count` times. A negative duration counts as 0.
    package mutating func add(_ duration: Duration, count: UInt64 = 1) {
        let nanoseconds = max(0, duration.nanoseconds)
        let bucket = Self.bounds.firstIndex { nanoseconds <= $0 * 1_000_000 } ?? Self.bounds.count
        counts[bucket] += count
        sum += Double(nanoseconds) / 1e9 * Double(count)
    }

    /// Adds the counts of another histogram.
    package mutating func add(_ other: LatencyHistogram) {
        for bucket in counts.indices { counts[bucket] += other.counts[bucket] }
        sum += other.sum
    }
}

/// Measures latencies, but reads the clock only once for each iteration of the event loop.
///
/// During an iteration, this type collects the start time of each message. Messages with the same start time share an
/// entry. At the end of the iteration, the messages are written to the sockets, and they all get the same end time.
package struct Latencies: Equatable, Sendable {
    private var histograms = [LatencyHistogram](repeating: LatencyHistogram(), count: Latency.allCases.count)
    private var pending: [Pending] = []

    /// The maximum number of entries in `pending`. When the list is full, a new measurement is added to the newest
    /// entry of the same kind. The measurement then uses that entry's start time instead of its own.
    package static let pendingLimit = 1_024

    private struct Pending: Equatable {
        let latency: Latency
        /// When the measurement began, in nanoseconds. This is wall-clock time for a delivery, and monotonic time for
        /// an acknowledgement.
        let startTime: Int64
        var count: UInt64
    }

    package init() {}

    package subscript(latency: Latency) -> LatencyHistogram { histograms[latency.rawValue] }

    /// Whether any measurements have started but not finished. ``sent(at:)`` finishes them.
    package var isPending: Bool { !pending.isEmpty }

    /// Starts timing how long a message takes to reach `count` subscribers.
    package mutating func noteDelivery(of record: Record, isOwn: Bool, to count: UInt64) {
        guard count > 0 else { return }
        let startTime = record.time.wall.milliseconds.multipliedWithSaturation(by: 1_000_000)
        note(isOwn ? .ownDelivery : .peerDelivery, startTime, count)
    }

    /// Starts to measure how long it takes to acknowledge a publish. `startTime` is when the publish arrived.
    package mutating func noteAcknowledgement(_ level: Acknowledgement, since startTime: MonotonicTime) {
        switch level {
        case .none: break
        case .accepted: note(.accepted, startTime.nanoseconds, 1)
        case .stored: note(.stored, startTime.nanoseconds, 1)
        case .replicated: note(.replicated, startTime.nanoseconds, 1)
        }
    }

    private mutating func note(_ latency: Latency, _ startTime: Int64, _ count: UInt64) {
        // Merge with an entry that has the same kind and start time. Only the last two entries are checked, because a
        // batch of publishes normally adds just two: one for deliveries and one for acknowledgements.
        for index in pending.indices.suffix(2)
        where pending[index].latency == latency && pending[index].startTime == startTime {
            pending[index].count += count
            return
        }
        if pending.count < Self.pendingLimit {
            pending.append(Pending(latency: latency, startTime: startTime, count: count))
        } else if let index = pending.lastIndex(where: { $0.latency == latency }) {
            pending[index].count += count
        }
    }

    /// Ends all running latency measurements and adds them to the histograms. Call it after the event loop has written
    /// its output to the sockets.
    package mutating func sent(at now: Now) {
        let wall = now.wall.milliseconds.multipliedWithSaturation(by: 1_000_000)
        for each in pending {
            let end = each.latency == .ownDelivery || each.latency == .peerDelivery ? wall : now.monotonic.nanoseconds
            let duration = Duration.nanoseconds(end.subtractingWithSaturation(each.startTime))
            histograms[each.latency.rawValue].add(duration, count: each.count)
        }
        pending.removeAll(keepingCapacity: true)
    }

    /// Adds the measurements of another event loop.
    package mutating func add(_ other: Latencies) {
        for index in histograms.indices { histograms[index].add(other.histograms[index]) }
    }
}
