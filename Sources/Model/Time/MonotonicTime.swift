/// The time of a monotonic clock, in nanoseconds since an arbitrary start.
///
/// Arithmetic saturates: a result outside the range is the earliest or the latest possible time.
package struct MonotonicTime: Comparable, Hashable, Sendable {
    package let nanoseconds: Int64

    package init(nanoseconds: Int64) {
        self.nanoseconds = nanoseconds
    }

    package static let zero = MonotonicTime(nanoseconds: 0)

    /// The latest possible time.
    package static let distantFuture = MonotonicTime(nanoseconds: .max)

    package static func < (left: MonotonicTime, right: MonotonicTime) -> Bool { left.nanoseconds < right.nanoseconds }

    package static func + (time: MonotonicTime, duration: Duration) -> MonotonicTime {
        MonotonicTime(nanoseconds: time.nanoseconds.addingWithSaturation(duration.nanoseconds))
    }

    package static func - (later: MonotonicTime, earlier: MonotonicTime) -> Duration {
        let nanoseconds = later.nanoseconds.subtractingWithSaturation(earlier.nanoseconds)
        return Duration(attoseconds: Int128(nanoseconds) * 1_000_000_000)
    }
}

extension Duration {
    /// The duration in nanoseconds, limited to about 292 years.
    package var nanoseconds: Int64 {
        // Avoid `components`, which does a slow 128-bit division. Up to about 9 s, the attoseconds fit into 64 bits.
        if let short = Int64(exactly: attoseconds) { return short / 1_000_000_000 }
        let (seconds, attoseconds) = components
        return seconds.multipliedWithSaturation(by: 1_000_000_000).addingWithSaturation(attoseconds / 1_000_000_000)
    }

    /// The duration in whole milliseconds, rounded towards zero, limited to about 292 million years.
    package var milliseconds: Int64 {
        if let short = Int64(exactly: attoseconds) { return short / 1_000_000_000_000_000 }
        let (seconds, attoseconds) = components
        return seconds.multipliedWithSaturation(by: 1_000).addingWithSaturation(attoseconds / 1_000_000_000_000_000)
    }
}

/// Calendar time in milliseconds since 1970-01-01T00:00:00Z.
package struct WallTime: Comparable, Hashable, Sendable {
    package let milliseconds: Int64

    package init(milliseconds: Int64) {
        self.milliseconds = milliseconds
    }

    package static func < (left: WallTime, right: WallTime) -> Bool { left.milliseconds < right.milliseconds }

    package static func + (time: WallTime, duration: Duration) -> WallTime {
        WallTime(milliseconds: time.milliseconds.addingWithSaturation(duration.milliseconds))
    }

    package static func - (time: WallTime, duration: Duration) -> WallTime { time + (.zero - duration) }

    package static func - (later: WallTime, earlier: WallTime) -> Duration {
        .milliseconds(later.milliseconds.subtractingWithSaturation(earlier.milliseconds))
    }
}

/// A reading of both the monotonic clock and the wall clock. It is passed to code that must not read a clock itself.
package struct Now: Sendable {
    package let monotonic: MonotonicTime
    package let wall: WallTime

    package init(monotonic: MonotonicTime, wall: WallTime) {
        self.monotonic = monotonic
        self.wall = wall
    }
}
