import NIOCore
import Synchronization

/// Decides whether the node accepts HTTP requests, and counts the requests in progress. All event loops share one gate.
package final class FrontGate: Sendable {
    private let isClosing = Atomic<Bool>(false)
    private let isSealed = Atomic<Bool>(false)
    private let unanswered = Atomic<Int>(0)
    private let handlers = HandlerQueue()

    package init() {}

    /// Whether the node is stopping. New requests are then refused.
    package var isClosed: Bool { isClosing.load(ordering: .relaxed) }

    /// The number of HTTP requests that are not completely answered yet.
    package var requests: Int { unanswered.load(ordering: .sequentiallyConsistent) }

    /// Starts refusing new requests. Pass `false` to accept them again.
    package func close(_ isClosed: Bool = true) { isClosing.store(isClosed, ordering: .relaxed) }

    /// Refuses all further requests, even those for monitoring, because the components that answer them are about to
    /// stop.
    package func seal() { isSealed.store(true, ordering: .sequentiallyConsistent) }

    /// Counts a request as in progress until ``end()`` is called. Returns false if the request must be refused because
    /// ``seal()`` was called.
    func admitRequest() -> Bool {
        unanswered.add(1, ordering: .sequentiallyConsistent)
        return !isSealed.load(ordering: .sequentiallyConsistent)
    }

    /// Waits for a turn in the ``HandlerQueue``. A handler needs a new turn for costly work that follows a suspension.
    ///
    /// - Returns: false if the handler must give up, because ``seal()`` was called.
    func waitForTurn(on channel: any Channel) async -> Bool {
        await handlers.waitForTurn(of: NetworkAddress(channel.remoteAddress))
        return !isSealed.load(ordering: .relaxed)
    }

    func end() { unanswered.subtract(1, ordering: .relaxed) }
}
