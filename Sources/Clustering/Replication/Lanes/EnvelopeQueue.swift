import DequeModule
import Model

/// A queue of messages from this node's event loops to the event loops of a peer. The messages wait here until the send
/// window has room. They are sent before replicated records.
package struct EnvelopeQueue {
    private var envelopes = Deque<Envelope>()
    private var bytes = 0

    package init() {}

    /// Queues a message for the peer. Returns false if the queue would exceed `limit` bytes.
    package mutating func append(_ envelope: Envelope, limit: Int) -> Bool {
        guard bytes + envelope.bytes.count <= limit else { return false }
        envelopes.append(envelope)
        bytes += envelope.bytes.count
        return true
    }

    /// Moves queued messages into a frame until the frame is full or the queue is empty.
    package mutating func fill(_ body: inout FrameBody) {
        while !body.isFull, let envelope = envelopes.popFirst() {
            body.append(envelope)
            bytes -= envelope.bytes.count
        }
    }

    /// Removes and returns the queued messages whose ``ReturnPolicy`` allows them to go back to their senders.
    package mutating func removeReturnable() -> [Envelope] { remove(where: { $0.returnPolicy != .never }) }

    /// Removes and returns the queued messages that match, oldest first.
    mutating func remove(where matches: (Envelope) -> Bool) -> [Envelope] {
        let removed: [Envelope] = envelopes.filter(matches)
        envelopes.removeAll(where: matches)
        bytes -= removed.reduce(0) { $0 + $1.bytes.count }
        return removed
    }

    /// Drops the queued messages, except those with ``Envelope/outlastsOutage``. Call it when the peer is dead.
    ///
    /// - Returns: the ``Envelope/series`` of the dropped messages.
    @discardableResult
    package mutating func dropForOutage() -> [Int] {
        let series: [Int] = envelopes.compactMap { $0.outlastsOutage ? nil : $0.series }
        let kept: [Envelope] = envelopes.filter { $0.outlastsOutage }
        envelopes = Deque(kept)
        bytes = kept.reduce(0) { $0 + $1.bytes.count }
        return series
    }
}
