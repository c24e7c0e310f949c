import Synchronization

/// The local sequence number up to which records are durable, written by another thread and read by a loop.
///
/// The loop is woken only if it is waiting for the number to advance: most messages are published without waiting for
/// the disk, and a wakeup costs more than a delivery. Each loop has one gauge for this node's disk and one for the
/// replicas.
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

    /// Returns the last durable local sequence number, and requests a wakeup when it advances.
    ///
    /// If this runs at the same time as ``advance(to:)``, at least one of the two sees the effect of the other.
    ///
    /// - Parameter begun: called if the loop was not waiting before.
    package func awaitMore(begun: () -> Void = {}) -> UInt64 {
        if !awaited.exchange(true, ordering: .sequentiallyConsistent) { begun() }
        return reached.load(ordering: .sequentiallyConsistent)
    }

    /// Cancels the requested wakeup.
    package func awaitNothing() {
        if isAwaited { awaited.store(false, ordering: .sequentiallyConsistent) }
    }
}
