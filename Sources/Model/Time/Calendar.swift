/// The current date and time for a process. It follows the system's clock but ignores short-lived jumps.
///
/// The system's clock can jump: an operator sets it, a time server is wrong, or a virtual machine is moved. If the node
/// followed a wrong jump at once, messages would expire and be deleted for good. To prevent this, the calendar accepts
/// a jump only after the jump has lasted for some time. Until then, the calendar advances with a monotonic clock.
package struct Calendar: Sendable {
    /// The largest jump of the system's clock that the calendar follows immediately: 1 s. Small jumps are normal,
    /// because NTP may correct an error above 128 ms with a jump (RFC 5905 §11.2).
    package static let tolerance: Duration = .seconds(1)
    /// After the system's clock jumps, the calendar waits this long before it accepts the new time: 10 minutes.
    package static let adoptionDelay: Duration = .seconds(600)

    private let adoptionDelay: Duration
    /// The number of milliseconds to add to the monotonic clock to get the current date and time.
    private var offset: Int64
    private var jump: Jump?

    /// A jump of the system's clock: its new offset from the monotonic clock, and when that offset was first seen.
    private struct Jump {
        let offset: Int64
        let since: MonotonicTime
    }

    /// - Parameters:
    ///   - system: the current time of the system clock. The calendar assumes that this first reading is correct.
    ///   - steady: the current time of a monotonic clock that keeps running while the machine sleeps.
    package init(system: WallTime, at steady: MonotonicTime, adoptionDelay: Duration = Calendar.adoptionDelay) {
        self.adoptionDelay = adoptionDelay
        offset = Self.offset(of: system, at: steady)
    }

    /// How many milliseconds the system's clock is ahead of this calendar; normally 0. When the system's clock jumps,
    /// the two differ until the calendar adopts the new time.
    package var deviation: Int64 { jump.map { $0.offset.subtractingWithSaturation(offset) } ?? 0 }

    /// Returns the current time.
    package mutating func time(system: WallTime, at steady: MonotonicTime) -> WallTime {
        let found = Self.offset(of: system, at: steady)
        if Self.isNear(found, offset) {
            offset = found
            jump = nil
        } else if let known = jump, Self.isNear(found, known.offset) {
            if steady - known.since >= adoptionDelay {
                offset = found
                jump = nil
            }
        } else {
            jump = Jump(offset: found, since: steady)
        }
        return WallTime(milliseconds: offset) + (steady - .zero)
    }

    private static func offset(of system: WallTime, at steady: MonotonicTime) -> Int64 {
        (system + (.zero - steady)).milliseconds
    }

    private static func isNear(_ left: Int64, _ right: Int64) -> Bool {
        left.subtractingWithSaturation(right).magnitude <= UInt64(tolerance.milliseconds)
    }
}
