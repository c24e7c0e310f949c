import Model
import Runtime
import Testing

@Suite("The watch on a shortage's severity")
struct SeverityWatchTests {
    /// The severity after each measurement, for a limit of 100 bytes. The measurements are 2 s apart.
    private func severities(_ measurements: [Int], closable: Int = 0) -> [ShortageSeverity] {
        var (watch, now) = (SeverityWatch(limit: 100), MonotonicTime.zero)
        return measurements.map { (used: Int) -> ShortageSeverity in
            now = now + .seconds(2)
            watch.record(used: used, closable: closable, at: now)
            return watch.severity
        }
    }

    @Test("needs two measurements in a row for a rise")
    func rise() {
        #expect(severities([150, 100, 150, 106, 109, 109]) == [.low, .low, .low, .medium, .medium, .high])
    }

    @Test("ignores memory that connections may use, unless it stays in use for three seconds")
    func connections() {
        #expect(severities([120, 120, 100, 120, 120, 109], closable: 50) == [.low, .low, .low, .low, .low, .high])
    }

    @Test("lowers the severity only after five seconds")
    func fall() {
        #expect(severities([112, 112, 106, 106, 106, 0]) == [.low, .extreme, .extreme, .extreme, .medium, .medium])
    }
}
