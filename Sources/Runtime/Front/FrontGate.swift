import Synchronization

/// Whether HTTP requests are accepted, and how many are in progress. Shared by all loops.
package final class FrontGate: Sendable {
    private let isClosing = Atomic<Bool>(false)
    private let isSealed = Atomic<Bool>(false)
    private let unanswered = Atomic<Int>(0)

    package init() {}

    /// Whether the node is stopping. New requests are then refused.
    package var isClosed: Bool { isClosing.load(ordering: .relaxed) }

    /// Number of HTTP requests without a complete response.
    package var requests: Int { unanswered.load(ordering: .sequentiallyConsistent) }

    /// Refuses new requests from now on, or accepts them again.
    package func close(_ isClosed: Bool = true) { isClosing.store(isClosed, ordering: .relaxed) }

    /// Refuses every request from now on, because the components that would answer it are about to stop.
    package func seal() { isSealed.store(true, ordering: .sequentiallyConsistent) }

    /// Counts a request as in progress until ``end()`` is called. Returns false if the gate is sealed.
    func admitRequest() -> Bool {
        unanswered.add(1, ordering: .sequentiallyConsistent)
        return !isSealed.load(ordering: .sequentiallyConsistent)
    }

    func end() { unanswered.subtract(1, ordering: .relaxed) }
}
