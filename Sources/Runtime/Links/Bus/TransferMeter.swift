import Model

/// Adds up the time during which a connection is in the middle of a frame.
///
/// This tells a slow connection from a broken one. Both deliver no frames for a while, but only a slow one keeps
/// delivering bytes.
package struct TransferMeter {
    /// The smallest time that is worth a report.
    private static let reportedTime = Duration.milliseconds(100)

    private var lastRead = MonotonicTime.zero
    private var isInFrame = false
    private var busyTime = Duration.zero

    package init() {}

    /// Notes that bytes have arrived. Returns the time that the connection has spent in the middle of frames since the
    /// last report; nil while that is less than 100 ms.
    ///
    /// Idle time is subtracted, so a connection that is mostly idle never reports.
    package mutating func noteRead(leavingFrameIncomplete isIncomplete: Bool, at now: MonotonicTime) -> Duration? {
        let elapsed: Duration = now - lastRead
        busyTime = isInFrame ? busyTime + elapsed : max(.zero, busyTime - elapsed)
        (lastRead, isInFrame) = (now, isIncomplete)
        return busyTime >= Self.reportedTime ? exchange(&busyTime, with: .zero) : nil
    }
}
