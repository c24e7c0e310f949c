import Synchronization

/// Holds the local sequence number of the last durable record. One event loop reads the number, and another thread
/// updates it. Each loop has two gauges: one for this node's disk and one for the replicas.
///
/// Waking a loop costs more than delivering a message. It is also rarely needed, because most publishers do not wait
/// for the disk. So an update wakes the loop only if the loop has asked for that.
package final class DurabilityGauge: Sendable {
    private let reached = Atomic<UInt64>(0)
    private let awaited = Atomic<Bool>(false)

    package init() {}

    /// Whether the loop is waiting for more records to become durable.
    package var isAwaited: Bool { awaited.load(ordering: .sequentiallyConsistent) }

    /// Reports that everything up to `sequence` is durable. Returns whether the loop must be woken.
    package func advance(to sequence: UInt64) -> Bool {
        reached.store(sequence, ordering: .sequentiallyConsistent)
        return awaited.exchange(false, ordering: .sequentiallyConsistent)
    }

    /// Returns the local sequence number of the latest durable record. Also asks for the event loop to be woken when
    /// this number next increases.
    ///
    /// If another thread increases the number during this call, the loop still finds out. Either this method returns
    /// the new number, or ``advance(to:)`` tells that thread to wake the loop.
    ///
    /// - Parameter begun: called only if the loop was not already waiting to be woken.
    package func awaitMore(begun: () -> Void = {}) -> UInt64 {
        if !awaited.exchange(true, ordering: .sequentiallyConsistent) { begun() }
        return reached.load(ordering: .sequentiallyConsistent)
    }

    /// Cancels the requested wakeup.
    package func awaitNothing() {
        if isAwaited { awaited.store(false, ordering: .sequentiallyConsistent) }
    }
}
