import DequeModule
import Model

/// One queue of peer messages for each user. The users take turns, and each can send the same number of bytes.
///
/// This is surplus round robin: a message is sent whole, and a user who exceeds a turn skips the following ones.
struct UserQueues {
    private struct Queue {
        var envelopes = Deque<Envelope>()
        var bytes = 0
        /// How many more bytes the user may send in this turn; negative after a large message.
        var allowance = UserQueues.bytesPerTurn
    }

    private static let bytesPerTurn = 16 * 1_024

    /// An empty queue stays until its user has skipped enough turns for the last message.
    private var queues: [NameHash: Queue] = [:]
    /// The keys of `queues`, in the order of their turns.
    private var order = Deque<NameHash>()
    /// Whether a large message was kept out of a frame that had other items. This happens only once for each message.
    private var hasDeferredLargeMessage = false

    /// The size of a user's queued messages, in bytes.
    func byteCount(of user: NameHash) -> Int { queues[user]?.bytes ?? 0 }

    mutating func append(_ envelope: Envelope, for user: NameHash) {
        if queues.index(forKey: user) == nil { order.append(user) }
        queues[user, default: Queue()].envelopes.append(envelope)
        queues[user, default: Queue()].bytes += envelope.bytes.count
    }

    /// Moves messages into a frame, and drops those whose ``Envelope/deadline`` has passed.
    ///
    /// The peer reads only complete frames. So a large message waits for the next frame if this one has other items,
    /// which would otherwise arrive as late as that message.
    ///
    /// - Returns: the size of the moved and dropped messages, in bytes.
    mutating func fill(_ body: inout FrameBody, at now: MonotonicTime) -> Int {
        var removedBytes = 0
        while !body.isFull, let user = order.first, let index = queues.index(forKey: user) {
            guard queues.values[index].allowance > 0 else {
                queues.values[index].allowance += Self.bytesPerTurn
                order.append(order.removeFirst())
                continue
            }
            guard let envelope = queues.values[index].envelopes.first else {
                queues[order.removeFirst()] = nil
                continue
            }
            let size: Int = envelope.bytes.count
            if now < envelope.deadline {
                if size > LaneFrame.targetBytes {
                    hasDeferredLargeMessage = !body.isEmpty && !hasDeferredLargeMessage
                    if hasDeferredLargeMessage { break }
                }
                body.append(envelope)
                queues.values[index].allowance -= size
            }
            removedBytes += size
            queues.values[index].bytes -= size
            queues.values[index].envelopes.removeFirst()
        }
        return removedBytes
    }

    /// Removes and returns the messages that match. Those of one user stay in order.
    mutating func remove(where matches: (Envelope) -> Bool) -> [Envelope] {
        let old: UserQueues = exchange(&self, with: UserQueues())
        var removed: [Envelope] = []
        for user in old.order {
            for envelope in old.queues[user]?.envelopes ?? [] {
                if matches(envelope) { removed.append(envelope) } else { append(envelope, for: user) }
            }
        }
        return removed
    }
}
