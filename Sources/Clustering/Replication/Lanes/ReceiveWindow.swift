import DequeModule
import Model

/// The receiving side of a connection to a peer: which frames have arrived from the peer, and which of them are synced
/// on this node.
package struct ReceiveWindow {
    /// The sequence number of the newest frame that has arrived in order.
    package private(set) var received: UInt64 = 0
    /// The last frame whose records are all synced on this node.
    package private(set) var durable: UInt64 = 0
    /// Received frames that are not durable yet, oldest first.
    private var unsynced = Deque<UnsyncedFrame>()
    /// Whether an acknowledgement must be sent.
    package private(set) var owesAcknowledgement = false
    /// The number and total size of the frames whose acknowledgement is being delayed.
    private var delayed = (frames: 0, bytes: 0)
    /// When the delayed acknowledgement is due; `.distantFuture` if there is none.
    package private(set) var nextDeadline = MonotonicTime.distantFuture

    /// How many frames or bytes may wait for a delayed acknowledgement. At either limit, this node acknowledges them at
    /// once, so that the peer does not have to stop sending.
    package static let delayLimit = (frames: 64, bytes: LaneFrame.targetBytes)

    private struct UnsyncedFrame {
        let number: UInt64
        /// The frame is not durable until the log is synced up to this local sequence number.
        let sequence: UInt64
        /// This node refuses a record that arrives while earlier records are still missing. For each slot (a hash
        /// bucket of topics), this dictionary holds the position of the last such record in the frame. It is usually
        /// empty.
        ///
        /// The frame is not durable until the peer has resent those records and this node has synced them.
        let early: [Slot: UInt64]
    }

    package init() {}

    /// How many received frames are not durable yet.
    package var unsyncedCount: Int { unsynced.count }

    /// Accepts the next frame. Returns false if the frame is a duplicate or if an earlier frame is missing.
    ///
    /// - Parameter delay: pass nil to acknowledge the frame at once. Otherwise the acknowledgement may wait until
    ///   `delay.end`, which gives this node time to sync the frame's records. `delay.bytes` is the size of the frame.
    package mutating func accept(_ number: UInt64, delay: (bytes: Int, end: MonotonicTime)? = nil) -> Bool {
        let isNext = number == received + 1
        if isNext { received = number }
        if let delay {
            delayed = (delayed.frames + 1, delayed.bytes + delay.bytes)
            nextDeadline = min(nextDeadline, delay.end)
        }
        let isAtLimit = delayed.frames >= Self.delayLimit.frames || delayed.bytes >= Self.delayLimit.bytes
        if !isNext || delay == nil || isAtLimit { owesAcknowledgement = true }
        return isNext
    }

    /// If the deadline of a delayed acknowledgement has passed, notes that the acknowledgement must be sent now.
    package mutating func advance(to now: MonotonicTime) {
        if now >= nextDeadline { owesAcknowledgement = true }
    }

    /// Remembers which records must be on disk before the most recently received frame counts as durable.
    ///
    /// - Parameters:
    ///   - sequence: the last local sequence number of the frame's records; 0 for none.
    ///   - early: the frame's records that this node refused because earlier records were still missing. For each slot
    ///     (a hash bucket of topics), it holds the position of the last refused record.
    package mutating func awaitSync(of sequence: UInt64, early: [Slot: UInt64]) {
        let sequence = max(sequence, unsynced.last?.sequence ?? 0)
        unsynced.append(UnsyncedFrame(number: received, sequence: sequence, early: early))
    }

    /// Marks received frames as durable if their records are now on disk. Call it after this node has synced its log.
    ///
    /// - Parameters:
    ///   - sequence: the local sequence number of the last synced record.
    ///   - position: returns the position of the peer's last record that this node has synced in a given ``Slot``.
    package mutating func synced(through sequence: UInt64, position: (Slot) -> UInt64) {
        guard let first = unsynced.first, first.sequence <= sequence else { return }
        let count = unsynced.prefix { frame in
            frame.sequence <= sequence && frame.early.allSatisfy { position($0.key) >= $0.value }
        }.count
        guard count > 0 else { return }
        durable = unsynced[count - 1].number
        unsynced.removeFirst(count)
        owesAcknowledgement = true
    }

    /// Clears the pending acknowledgement. Call it after sending any frame to the peer, because every frame carries the
    /// current acknowledgements.
    package mutating func acknowledged() {
        owesAcknowledgement = false
        delayed = (0, 0)
        nextDeadline = .distantFuture
    }
}
