/// Estimates the memory of the replies that one loop has queued in the control plane. These replies come from
/// responders, which are clients that answer the requests of other clients.
///
/// A responder can send replies faster than the control plane forwards them. Above the limit, the loop stops reading
/// from each connection that replies, until the control plane has caught up.
struct QueuedReplies {
    private static let byteLimit = 1 << 20
    /// The approximate size of a queued reply without its payload.
    private static let overhead = 256

    private(set) var bytes = 0

    var isFull: Bool { bytes > Self.byteLimit }

    mutating func add(_ payload: [UInt8]) { bytes += payload.count + Self.overhead }
}
