import DequeModule
import Model

/// A queue of messages from this node's event loops to the event loops of a peer. The messages wait here until the send
/// window has room. They are sent before replicated records.
///
/// Messages with ``Envelope/isHandover`` go first, and then the node's own messages. The users take turns after them,
/// so that a client need not wait for another user's flood.
package struct EnvelopeQueue {
    /// A user's queued bytes may not exceed the free room times this factor. So a single user leaves an eighth of the
    /// queue for the others (Choudhury, Hahne: "Dynamic queue length thresholds", 1998).
    private static let userFactor = 7

    private var handovers = Deque<Envelope>()
    /// The other messages that have no ``Envelope/user``.
    private var own = Deque<Envelope>()
    private var users = UserQueues()
    /// Whether `handovers` has filled the last frame. If so, the others go first, so that they cannot starve.
    private var handoversGiveWay = false
    private var bytes = 0

    package init() {}

    /// Queues a message for the peer. Returns false if the queue would exceed `limit` bytes, or if the message's user
    /// already has too much of it.
    package mutating func append(_ envelope: Envelope, limit: Int) -> Bool {
        let size: Int = envelope.bytes.count
        let free: Int = limit - bytes - size
        guard free >= 0 else { return false }
        if envelope.isHandover {
            handovers.append(envelope)
        } else if let user = envelope.user {
            guard (users.byteCount(of: user) + size) / Self.userFactor <= free else { return false }
            users.append(envelope, for: user)
        } else {
            own.append(envelope)
        }
        bytes += size
        return true
    }

    /// Moves queued messages into a frame. See ``UserQueues/fill(_:at:)`` for the messages of users.
    package mutating func fill(_ body: inout FrameBody, at now: MonotonicTime) {
        if handoversGiveWay { fillWithOthers(&body, at: now) }
        let handoverBytes: Int = Self.move(&handovers, into: &body)
        handoversGiveWay = handoverBytes > 0 && body.isFull
        bytes -= handoverBytes
        fillWithOthers(&body, at: now)
    }

    private mutating func fillWithOthers(_ body: inout FrameBody, at now: MonotonicTime) {
        bytes -= Self.move(&own, into: &body)
        bytes -= users.fill(&body, at: now)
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

    /// Removes and returns the queued messages that match. Those of one user stay in order.
    mutating func remove(where matches: (Envelope) -> Bool) -> [Envelope] {
        let first: [Envelope] = handovers.filter(matches)
        let second: [Envelope] = own.filter(matches)
        handovers.removeAll(where: matches)
        own.removeAll(where: matches)
        let removed: [Envelope] = first + second + users.remove(where: matches)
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
        (handovers, own) = (Deque(Array(handovers)), Deque(Array(own)))
        return dropped.compactMap(\.series)
    }
}
