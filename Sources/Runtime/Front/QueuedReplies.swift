/// Estimates how much memory is used by replies that wait to be forwarded. Each event loop has its own estimate.
///
/// A client that answers other clients' requests can reply faster than the node's control plane forwards the replies.
/// When the estimate exceeds `byteLimit`, the loop stops reading from replying clients until the control plane has
/// caught up.
struct QueuedReplies {
    private static let byteLimit = 1 << 20
    /// The approximate size of a queued reply without its payload.
    private static let overhead = 256

    private(set) var bytes = 0

    var isFull: Bool { bytes > Self.byteLimit }

    mutating func add(_ payload: [UInt8]) { bytes += payload.count + Self.overhead }
}
