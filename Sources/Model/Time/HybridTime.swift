/// A hybrid logical timestamp: 48 bits of milliseconds since 1970 and a 16-bit counter.
///
/// See Kulkarni et al., "Logical Physical Clocks", OPODIS 2014. If the counter overflows, the milliseconds increase.
package struct HybridTime: Hashable, Comparable, Sendable {
    package let rawValue: UInt64

    package init(rawValue: UInt64) {
        self.rawValue = rawValue
    }

    /// - Parameter milliseconds: milliseconds since 1970. Times after the year 10889 are clamped to the latest possible
    ///   one.
    package init(milliseconds: UInt64, counter: UInt16 = 0) {
        rawValue = min(milliseconds, .max >> 16) << 16 | UInt64(counter)
    }

    package static let zero = HybridTime(rawValue: 0)

    package var wall: WallTime { WallTime(milliseconds: Int64(rawValue >> 16)) }

    /// Whether two times differ by at most `window`, in whole milliseconds.
    package func isWithin(_ window: Duration, of other: HybridTime) -> Bool {
        abs(wall.milliseconds - other.wall.milliseconds) <= window.milliseconds
    }

    package static func < (left: HybridTime, right: HybridTime) -> Bool { left.rawValue < right.rawValue }
}

/// Creates strictly increasing timestamps. The clock advances with wall time, and also when a peer sends a later
/// timestamp.
package struct HybridClock: Sendable {
    /// The clock moves forward when a peer sends a later timestamp, but never more than this far ahead of wall time.
    package static let maximumDrag: Duration = .milliseconds(500)

    /// The last timestamp that was created or received.
    package private(set) var last: HybridTime

    package init(last: HybridTime = .zero) {
        self.last = last
    }

    /// Creates a timestamp later than all earlier ones.
    package mutating func next(at wall: WallTime) -> HybridTime {
        let calendar = HybridTime(milliseconds: UInt64(clamping: wall.milliseconds))
        last = max(calendar, HybridTime(rawValue: last.rawValue.addingWithSaturation(1)))
        return last
    }

    /// Advances the clock to a peer's timestamp, but no more than ``maximumDrag`` ahead of wall time.
    package mutating func observe(_ time: HybridTime, at wall: WallTime) {
        let limit = UInt64(clamping: (wall + Self.maximumDrag).milliseconds)
        last = max(last, min(time, HybridTime(milliseconds: limit)))
    }
}
