import DequeModule
import Model

/// A queue of messages from this node's event loops to the event loops of a peer. The messages wait here until the send
/// window has room. They are sent before replicated records.
///
/// Messages with ``Envelope/isHandover`` go first, so that a client need not wait for another client's requests.
package struct EnvelopeQueue {
    private var handovers = Deque<Envelope>()
    private var others = Deque<Envelope>()
    /// Whether `handovers` has filled the last frame. If so, `others` goes first, so that it cannot starve.
    private var handoversGiveWay = false
    private var bytes = 0

    package init() {}

    /// Queues a message for the peer. Returns false if the queue would exceed `limit` bytes.
    package mutating func append(_ envelope: Envelope, limit: Int) -> Bool {
        guard bytes + envelope.bytes.count <= limit else { return false }
        if envelope.isHandover { handovers.append(envelope) } else { others.append(envelope) }
        bytes += envelope.bytes.count
        return true
    }

    /// Moves queued messages into a frame until the frame is full or the queue is empty.
    package mutating func fill(_ body: inout FrameBody) {
        if handoversGiveWay { bytes -= Self.move(&others, into: &body) }
        let handoverBytes: Int = Self.move(&handovers, into: &body)
        handoversGiveWay = handoverBytes > 0 && body.isFull
        bytes -= handoverBytes + Self.move(&others, into: &body)
    }

    /// Returns the size of the moved messages in bytes.
    private static func move(_ envelopes: inout Deque<Envelope>, into body: inout FrameBody) -> Int {
        var moved = 0
        while !body.isFull, let envelope = envelopes.popFirst() {
            body.append(envelope)
            moved += envelope.bytes.count
        }
        return moved
    }

    /// Removes and returns the queued messages whose ``ReturnPolicy`` allows them to go back to their senders.
    package mutating func removeReturnable() -> [Envelope] { remove(where: { $0.returnPolicy != .never }) }

    /// Removes and returns the queued messages that match, in the order in which they would be sent.
    mutating func remove(where matches: (Envelope) -> Bool) -> [Envelope] {
        let first: [Envelope] = handovers.filter(matches)
        let rest: [Envelope] = others.filter(matches)
        handovers.removeAll(where: matches)
        others.removeAll(where: matches)
        let removed: [Envelope] = first + rest
        bytes -= removed.reduce(0) { $0 + $1.bytes.count }
        return removed
    }

    /// Drops the queued messages, except those with ``Envelope/outlastsOutage``. Call it when the peer is dead.
    ///
    /// - Returns: the ``Envelope/series`` of the dropped messages.
    @discardableResult
    package mutating func dropForOutage() -> [Int] {
        let dropped: [Envelope] = remove(where: { !$0.outlastsOutage })
        // Free the memory that a long queue has needed.
        (handovers, others) = (Deque(Array(handovers)), Deque(Array(others)))
        return dropped.compactMap(\.series)
    }
}
