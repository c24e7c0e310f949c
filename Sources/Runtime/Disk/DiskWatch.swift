import Journal
import Model

/// Measures the free space of the log's disk, and reports when it is low (``DiskHeadroom``).
struct DiskWatch {
    /// The longest time between two measurements. Other programs and compaction change the free space too.
    private static let interval = Duration.seconds(1)
    /// How many bytes the log may write between two measurements.
    private static let bytesPerMeasurement = 1 << 20

    private var headroom: DiskHeadroom
    private var nextMeasurement = MonotonicTime.zero
    private var writtenBytes = 0

    init(headroomPercent: Int) { headroom = DiskHeadroom(percent: headroomPercent) }

    var isLow: Bool { headroom.isLow }

    mutating func countWrite(of bytes: Int) { writtenBytes += bytes }

    /// Measures the disk if that is due. Returns a notice during a shortage, at its end, and if the measurement fails.
    mutating func check(_ log: Log, at now: MonotonicTime) -> LogThread.Notice? {
        guard now >= nextMeasurement || writtenBytes >= Self.bytesPerMeasurement else { return nil }
        (nextMeasurement, writtenBytes) = (now + Self.interval, 0)
        let freeBytes: Int
        do { freeBytes = try log.storage.freeSpace() } catch { return .maintenanceFailed(error) }
        let wasLow = isLow
        headroom.update(freeBytes: freeBytes, logBytes: log.size)
        return isLow || wasLow ? .diskShortage(freeBytes: isLow ? freeBytes : nil) : nil
    }
}
