import DequeModule
import Synchronization

/// Keeps new records from overtaking an input that another thread has queued for an event loop.
///
/// Records reach a loop through its mailbox, and other inputs through its task queue. A busy loop may read the mailbox
/// first. It could then deliver a message to a user who was disconnected before that message was published.
///
/// So the sender raises the fence before it queues such an input. The loop delivers no newer record until it has
/// received the input and lowered the fence.
package final class DeliveryFence: Sendable {
    private struct State {
        /// For each queued input, the local sequence number of the last record that may be delivered before that input.
        /// The numbers are in ascending order.
        var positions = Deque<UInt64>()
        var lastSequence: @Sendable () -> UInt64 = { .max }
    }

    private let state = Mutex(State())

    package init() {}

    /// Tells the fence how to read the node's last local sequence number. Until then, the fence holds nothing back.
    package func follow(_ lastSequence: @escaping @Sendable () -> UInt64) {
        state.withLock { $0.lastSequence = lastSequence }
    }

    /// The local sequence number of the last record that the loop may deliver.
    var limit: UInt64 { state.withLock { $0.positions.first ?? .max } }

    /// Holds back all records that the node receives from now on. Returns the position to pass to ``lower(_:)``.
    package func raise() -> UInt64 {
        let sequence = state.withLock { $0.lastSequence }()
        guard sequence < .max else { return sequence }
        return state.withLock {
            let position = max(sequence, $0.positions.last ?? 0)
            $0.positions.append(position)
            return position
        }
    }

    package func lower(_ position: UInt64) {
        state.withLock { if let index = $0.positions.firstIndex(of: position) { $0.positions.remove(at: index) } }
    }
}
