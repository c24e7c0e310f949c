import Model

/// Limits the bytes in flight to what the network and the peer can handle in about half a second.
///
/// Frames leave in order. On a slow network, a large window would make heartbeats, acknowledgements and other users'
/// messages wait for seconds behind one user's flood.
struct CongestionWindow {
    /// The round-trip time above which the window shrinks, unless the peer is far away.
    private static let minimumTargetDelay = Duration.milliseconds(500)
    /// The smallest and the initial size of the window, in bytes.
    private static let minimumBytes = 512 * 1_024

    /// How many bytes may be in flight.
    private(set) var bytes = CongestionWindow.minimumBytes
    /// The shortest round trip so far. A smaller window cannot reduce it, so the target is at least twice as long.
    private var shortestDelay = Duration.seconds(60)

    /// Adjusts the window to the speed at which a frame was delivered.
    ///
    /// A quick delivery never shrinks the window, because the sender may just have had little to send.
    ///
    /// - Parameters:
    ///   - deliveredBytes: the size of the frame, and of all frames that were in flight when it was sent.
    ///   - delay: the time from sending the frame to its acknowledgement.
    mutating func update(deliveredBytes: Int, delay: Duration) {
        shortestDelay = min(shortestDelay, delay)
        let target: Duration = max(Self.minimumTargetDelay, shortestDelay * 2)
        let (scaled, overflows) = Int64(deliveredBytes).multipliedReportingOverflow(by: target.nanoseconds)
        let estimate: Int = overflows ? .max : Int(clamping: scaled / max(1, delay.nanoseconds))
        bytes = delay > target ? max(Self.minimumBytes, min(bytes, estimate)) : max(bytes, estimate)
    }
}
