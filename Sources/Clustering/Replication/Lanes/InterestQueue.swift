/// The parts of one change to this node's subscription filters, on their way to a peer.
///
/// A peer processes all frames that have arrived before it sends anything, and filters cost far more time per byte than
/// messages. A whole send window of filters could silence the peer for seconds. So filters have a smaller window of
/// their own. Records and other items do not wait for it.
struct InterestQueue {
    /// Once this many bytes of filters are in flight, further parts wait for the peer's acknowledgement.
    private static let windowBytes = 256 * 1_024

    /// The parts that are not sent yet.
    private var unsent = InterestDifference.Parts()
    /// The frame number and size of each part that may still be in flight, oldest first.
    private var sent: [(frame: UInt64, bytes: Int)] = []
    private var sentBytes = 0

    /// Whether all parts are sent.
    var isEmpty: Bool { unsent.isEmpty }

    /// Queues the parts of the next change. The queue must be empty.
    mutating func start(_ difference: InterestDifference) {
        precondition(isEmpty, "the previous change is not sent yet")
        unsent = difference.parts
    }

    /// Moves the next part into `body`, which must become the next frame of `window`.
    ///
    /// - Returns: the part; nil if there is none, or if it must wait.
    mutating func moveNext(into body: inout FrameBody, of window: SendWindow) -> LaneItem? {
        guard !isEmpty, !body.isFull else { return nil }
        let received: Int = sent.firstIndex(where: { !window.isReceived($0.frame) }) ?? sent.count
        for index in 0..<received { sentBytes -= sent[index].bytes }
        sent.removeFirst(received)
        guard sentBytes < Self.windowBytes, let part = unsent.next() else { return nil }
        let sizeBefore = body.bytes.count
        body.append(part)
        let size = body.bytes.count - sizeBefore
        sent.append((frame: window.nextSequence, bytes: size))
        sentBytes += size
        return part
    }
}
