import DequeModule
import Model

/// Decides which connection may process its postponed input next.
///
/// Connections are grouped into classes by cost, which is the expected time to process their input. Every class gets
/// the same share of time, and the connections within a class take turns. So a cheap request does not wait for
/// thousands of costly ones, and costly ones still make progress.
package struct InputQueue<Connection> {
    /// Input that costs less than this time belongs to the cheapest class. The limit doubles from each class to the
    /// next. The last class has no limit.
    private static var lowestCost: Duration { .microseconds(64) }
    private static var classCount: Int { 16 }

    private struct CostClass {
        var waiting = Deque<Connection>()
        var timeUsed = Duration.zero
    }

    private var classes = Array(repeating: CostClass(), count: classCount)
    /// The class of the connection that ``next()`` returned last.
    private var current = 0
    /// The lowest `timeUsed` of any class that has waiting connections. ``next()`` updates it.
    private var baseline = Duration.zero

    package init() {}

    package var isEmpty: Bool { classes.allSatisfy(\.waiting.isEmpty) }

    package mutating func append(_ connection: Connection, cost: Duration) {
        let multiple = max(0, cost.nanoseconds / Self.lowestCost.nanoseconds)
        let index = min(multiple.bitWidth - multiple.leadingZeroBitCount, Self.classCount - 1)
        // An idle class of connections uses no time, so its `timeUsed` falls behind. Raise the value to the baseline.
        // Otherwise, the class would starve the other classes until it has caught up.
        if classes[index].waiting.isEmpty { classes[index].timeUsed = max(classes[index].timeUsed, baseline) }
        classes[index].waiting.append(connection)
    }

    /// Removes and returns the connection that runs next. Afterwards, call ``count(_:)`` with the time that it took.
    package mutating func next() -> Connection? {
        var best: Int?
        for index in classes.indices where !classes[index].waiting.isEmpty {
            if best.map({ classes[index].timeUsed < classes[$0].timeUsed }) ?? true { best = index }
        }
        guard let index = best else { return nil }
        (current, baseline) = (index, classes[index].timeUsed)
        return classes[index].waiting.popFirst()
    }

    package mutating func count(_ time: Duration) { classes[current].timeUsed += time }
}

/// The time that a connection has recently used for its input. The value halves every second.
struct RecentUsage {
    private var microseconds: UInt32 = 0
    private var second: UInt32 = 0

    func time(at now: MonotonicTime) -> Duration { .microseconds(microseconds >> (Self.second(of: now) &- second)) }

    mutating func add(_ time: Duration, at now: MonotonicTime) {
        microseconds = UInt32(clamping: (self.time(at: now) + time).nanoseconds / 1_000)
        second = Self.second(of: now)
    }

    private static func second(of time: MonotonicTime) -> UInt32 {
        UInt32(truncatingIfNeeded: time.nanoseconds / 1_000_000_000)
    }
}
