/// Estimates the memory use of the client replies that the control plane has not forwarded yet. Each event loop has its
/// own estimate.
///
/// Clients can answer each other's requests, and they may send replies faster than the control plane can forward them.
/// When the estimate exceeds `byteLimit`, the loop stops reading from the replying clients until the control plane has
/// caught up.
struct QueuedReplies {
    private static let byteLimit = 1 << 20
    /// The approximate size of a queued reply without its payload.
    private static let overhead = 256

    private(set) var bytes = 0

    var isFull: Bool { bytes > Self.byteLimit }

    mutating func add(_ payload: [UInt8]) { bytes += payload.count + Self.overhead }
}
