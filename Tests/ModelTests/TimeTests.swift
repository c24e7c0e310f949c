import Model
import Testing

@Suite("Times")
struct TimeTests {
    /// The last second of the year 9999, which a token may contain as its expiry.
    private let year9999 = WallTime(milliseconds: 253_402_300_799_000)
    private let today = WallTime(milliseconds: 1_800_000_000_000)

    @Test("saturate at the distant future instead of overflowing")
    func monotonic() {
        let now = MonotonicTime(nanoseconds: 1_000)
        #expect(now + (year9999 - today) == .distantFuture)
        #expect(now + .milliseconds(Int64.max) == .distantFuture)
        #expect(MonotonicTime(nanoseconds: -1) + .milliseconds(Int64.min) == MonotonicTime(nanoseconds: .min))
        #expect(MonotonicTime.distantFuture - MonotonicTime(nanoseconds: -1) == .nanoseconds(Int64.max))
        #expect(MonotonicTime(nanoseconds: .min) - now == .nanoseconds(Int64.min))
    }

    @Test("of the calendar saturate at the last millisecond")
    func wall() {
        #expect(today + .milliseconds(Int64.max) == WallTime(milliseconds: .max))
        #expect(today + .milliseconds(-1) == WallTime(milliseconds: 1_799_999_999_999))
        #expect(WallTime(milliseconds: .max) - WallTime(milliseconds: .min) == .milliseconds(Int64.max))
        #expect(year9999 - today == .milliseconds(251_602_300_799_000))
    }

    @Test("more than 292 years apart have an exact distance in milliseconds, and a saturated one in nanoseconds")
    func durations() {
        let long = year9999 - today
        #expect(long.milliseconds == 251_602_300_799_000)
        #expect(long.nanoseconds == .max)
        #expect((.zero - long).nanoseconds == .min)
        #expect(Duration.seconds(Int64.max).milliseconds == .max)
        #expect(Duration.nanoseconds(-1_500_000).nanoseconds == -1_500_000)
        #expect(Duration.nanoseconds(1_999_999).milliseconds == 1)
    }

    @Test("of a hybrid clock stay within 48 bits")
    func hybrid() {
        let last = HybridTime(milliseconds: .max)
        #expect(last.wall.milliseconds == (1 << 48) - 1)
        #expect(last > HybridTime(milliseconds: 1_800_000_000_000))
        var clock = HybridClock()
        clock.observe(last, at: WallTime(milliseconds: .max))
        #expect(clock.last == last)
        #expect(clock.next(at: WallTime(milliseconds: .max)) > last)
        #expect(HybridTime(rawValue: .max).isWithin(.milliseconds(Int64.max), of: .zero))
    }

    @Test("of schedules saturate at the end of the calendar", arguments: [.min, -1, 0, (1 << 48) - 1, .max] as [Int64])
    func schedules(milliseconds: Int64) throws {
        let time = WallTime(milliseconds: milliseconds)
        for timing in [.cron(try CronExpression("* * * * *")), .interval(.seconds(1))] as [Schedule.Timing] {
            let schedule = Schedule(
                id: "s", name: "", timing: timing, action: .query(sql: "SELECT 1", parameters: []),
                creator: Principal(user: "ann", roles: []), created: today)
            let due = schedule.due(after: time)
            #expect(due.map { $0 > max(time, today) } ?? (milliseconds == .max))
        }
    }
}
