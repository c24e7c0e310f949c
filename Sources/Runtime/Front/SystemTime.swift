import Glibc
import Model
import Synchronization

/// The system clocks in use.
enum SystemTime {
    case monotonic
    case realtime
    /// Like `monotonic`, but includes the time during which the machine is suspended.
    case sinceBoot
}

/// Reads a clock, in nanoseconds.
func nanoseconds(of clock: SystemTime) -> Int64 {
    var reading = timespec()
    let number =
        switch clock {
        case .monotonic: CLOCK_MONOTONIC
        case .realtime: CLOCK_REALTIME
        case .sinceBoot: CLOCK_BOOTTIME
        }
    let result = clock_gettime(number, &reading)
    precondition(result == 0, "the clock is unavailable")
    return Int64(reading.tv_sec) * 1_000_000_000 + Int64(reading.tv_nsec)
}

/// The wall clock of the process. It uses a shared ``Calendar``, which follows a jump of the system clock only after a
/// delay. Reading the time needs a lock only while the calendar differs from the system clock.
final class SystemCalendar: Sendable {
    static let shared = SystemCalendar()

    /// The calendar's offset from the monotonic clock in milliseconds, as last updated under the lock.
    private let offset: Atomic<Int64>
    private let deviationInMilliseconds = Atomic<Int64>(0)
    private let calendar: Mutex<Calendar>

    /// If the system clock differs from the calendar by more than this many milliseconds, reading the time needs the
    /// lock.
    private static let drift: Int64 = 250

    private init() {
        let (system, steady) = Self.readings()
        offset = Atomic(system.milliseconds - steady.nanoseconds / 1_000_000)
        calendar = Mutex(Calendar(system: system, at: steady))
    }

    /// If the system clock has jumped and the calendar has not followed yet, the size of the jump in milliseconds.
    /// Positive if the system clock is ahead.
    var deviation: Int64 { deviationInMilliseconds.load(ordering: .relaxed) }

    /// The current time of the process.
    var wall: WallTime {
        let (system, steady) = Self.readings()
        let distance = system.milliseconds - steady.nanoseconds / 1_000_000 - offset.load(ordering: .relaxed)
        if abs(distance) <= Self.drift, deviation == 0 { return system }
        return calendar.withLock { calendar in
            let time = calendar.time(system: system, at: steady)
            offset.store(time.milliseconds - steady.nanoseconds / 1_000_000, ordering: .relaxed)
            deviationInMilliseconds.store(calendar.deviation, ordering: .relaxed)
            return time
        }
    }

    private static func readings() -> (system: WallTime, steady: MonotonicTime) {
        (
            WallTime(milliseconds: nanoseconds(of: .realtime) / 1_000_000),
            MonotonicTime(nanoseconds: nanoseconds(of: .sinceBoot))
        )
    }
}
