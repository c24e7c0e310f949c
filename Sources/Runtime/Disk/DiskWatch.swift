import Journal
import Model

/// Measures the free space of the log's disk, and reports when it is low (``DiskHeadroom``).
struct DiskWatch {
    /// The longest time between two measurements. Other programs and compaction change the free space too.
    private static let interval = Duration.seconds(1)
    /// How many bytes the log may write between two measurements.
    private static let bytesPerMeasurement = 1 << 20
    /// How many bytes the log may write between two compactions while the disk is low on space.
    private static let bytesPerCompaction = 16 << 20

    private var headroom: DiskHeadroom
    private var nextMeasurement = MonotonicTime.zero
    private var bytesSinceMeasurement = 0
    private var bytesSinceCompaction = 0

    init(headroomPercent: Int) { headroom = DiskHeadroom(percent: headroomPercent) }

    var isLow: Bool { headroom.isLow }

    /// Whether a compaction must start early. At the usual pace, a busy log could fill the headroom between two of
    /// them, even if nearly all its records are obsolete.
    var needsCompaction: Bool { isLow && bytesSinceCompaction >= Self.bytesPerCompaction }

    mutating func countWrite(of bytes: Int) {
        bytesSinceMeasurement += bytes
        bytesSinceCompaction += bytes
    }

    mutating func compactionStarted() { bytesSinceCompaction = 0 }

    /// Measures the disk if that is due. Returns a notice during a shortage, at its end, and if the measurement fails.
    mutating func check(_ log: Log, at now: MonotonicTime) -> LogThread.Notice? {
        guard now >= nextMeasurement || bytesSinceMeasurement >= Self.bytesPerMeasurement else { return nil }
        (nextMeasurement, bytesSinceMeasurement) = (now + Self.interval, 0)
        let freeBytes: Int
        do { freeBytes = try log.storage.freeSpace() } catch { return .maintenanceFailed(error) }
        let wasLow = isLow
        headroom.update(freeBytes: freeBytes, logBytes: log.size)
        return isLow || wasLow ? .diskShortage(freeBytes: isLow ? freeBytes : nil) : nil
    }
}
