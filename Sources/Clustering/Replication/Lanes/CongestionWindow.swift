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
    /// The window grows to at most this many times the bytes that were in flight. A few quick bytes prove little,
    /// because a network that limits its rate lets short bursts through (compare RFC 7661).
    private static let maximumGrowth = 16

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
        guard delay <= target else { return shrink(pendingBytes: deliveredBytes, delay: delay) }
        bytes = max(bytes, min(estimate(for: deliveredBytes, in: delay), deliveredBytes * Self.maximumGrowth))
    }

    /// Shrinks the window if `pendingBytes` have already been on their way for longer than the target delay.
    mutating func shrink(pendingBytes: Int, delay: Duration) {
        if delay > target { bytes = max(Self.minimumBytes, min(bytes, estimate(for: pendingBytes, in: delay))) }
    }

    private var target: Duration { max(Self.minimumTargetDelay, shortestDelay * 2) }

    /// How many bytes the peer receives within the target delay, at this speed.
    private func estimate(for byteCount: Int, in delay: Duration) -> Int {
        let (scaled, overflows) = Int64(byteCount).multipliedReportingOverflow(by: target.nanoseconds)
        return overflows ? .max : Int(clamping: scaled / max(1, delay.nanoseconds))
    }
}
