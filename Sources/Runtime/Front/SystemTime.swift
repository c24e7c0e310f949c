import Glibc
import Model
import Synchronization

/// The system clocks in use.
enum SystemTime {
    case monotonic
    case realtime
    /// Like `monotonic`, but includes the time during which the machine is suspended.
    case sinceBoot
    /// Like `monotonic`, but advances only with the kernel's tick, every 1 to 10 ms. Reading it costs almost nothing.
    case coarse
    /// The CPU time of the calling thread. Reading it needs a system call.
    case thread
}

/// Reads a clock, in nanoseconds.
func nanoseconds(of clock: SystemTime) -> Int64 {
    var reading = timespec()
    let number =
        switch clock {
        case .monotonic: CLOCK_MONOTONIC
        case .realtime: CLOCK_REALTIME
        case .sinceBoot: CLOCK_BOOTTIME
        case .coarse: CLOCK_MONOTONIC_COARSE
        case .thread: CLOCK_THREAD_CPUTIME_ID
        }
    let result = clock_gettime(number, &reading)
    precondition(result == 0, "the clock is unavailable")
    return Int64(reading.tv_sec) * 1_000_000_000 + Int64(reading.tv_nsec)
}

/// The wall clock of the process. It normally returns the system's time. If the system clock jumps, this clock follows
/// after a delay (see ``Calendar``). Reading the time normally takes no lock.
final class SystemCalendar: Sendable {
    static let shared = SystemCalendar()

    /// The wall time minus the monotonic time, in milliseconds. It is written under the lock, and can be read without
    /// it.
    private let offset: Atomic<Int64>
    private let deviationInMilliseconds = Atomic<Int64>(0)
    private let calendar: Mutex<Calendar>

    /// How many milliseconds the system clock may differ from the expected time, which is the monotonic time plus
    /// `offset`. If the difference is larger, ``Calendar`` decides whether the clock has jumped.
    private static let drift: Int64 = 250

    private init() {
        let (system, steady) = Self.readings()
        offset = Atomic(system.milliseconds - steady.nanoseconds / 1_000_000)
        calendar = Mutex(Calendar(system: system, at: steady))
    }

    /// How far the system clock is ahead of this clock, in milliseconds; negative if it is behind. The value is
    /// normally 0. When the system clock jumps, the two clocks differ for a while, because this clock adopts the new
    /// time after a delay.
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
