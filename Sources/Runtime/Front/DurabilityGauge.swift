import Synchronization

/// Holds the local sequence number of the last durable record. One event loop reads the number, and another thread
/// updates it.
///
/// An update wakes the loop only if the loop has asked to be woken. Most publishers do not wait for the disk, and a
/// wakeup costs more than a delivery. Each loop has two gauges: one for this node's disk and one for the replicas.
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

    /// Returns the local sequence number of the last durable record. Also requests that the loop be woken when this
    /// number next increases.
    ///
    /// A concurrent update is never missed: either this method returns the new number, or ``advance(to:)`` sees the
    /// request.
    ///
    /// - Parameter begun: called if no wakeup was requested before this call.
    package func awaitMore(begun: () -> Void = {}) -> UInt64 {
        if !awaited.exchange(true, ordering: .sequentiallyConsistent) { begun() }
        return reached.load(ordering: .sequentiallyConsistent)
    }

    /// Cancels the requested wakeup.
    package func awaitNothing() {
        if isAwaited { awaited.store(false, ordering: .sequentiallyConsistent) }
    }
}
