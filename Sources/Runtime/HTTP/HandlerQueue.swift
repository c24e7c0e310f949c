import Synchronization

/// Lets HTTP handlers into Swift's thread pool a few at a time. The clients' addresses take turns.
///
/// Handlers share the pool with health probes, topic lookups and the node's shutdown. The pool runs its tasks in order
/// of arrival, so a flood of costly requests would delay all of these. Requests wait here instead, and the pool's own
/// queue stays short.
///
/// A turn lasts only until the handler next suspends, so a slow client cannot hold up the others.
package final class HandlerQueue: Sendable {
    private typealias Handler = CheckedContinuation<Void, Never>

    /// How many handlers may run before the other tasks in the pool get a chance.
    private static let turnsPerRound = 8

    private struct State {
        var waiting = RoundRobin<NetworkAddress?, Handler>()
        /// How many handlers may still run without waiting. This saves most requests a suspension.
        var freeTurns = HandlerQueue.turnsPerRound
        /// Whether a task is in ``runRounds()``.
        var isRunning = false
    }

    private let state = Mutex(State())

    package init() {}

    /// Returns when it is the caller's turn. The addresses of one IPv6 /64 network share their turns.
    package func waitForTurn(of address: NetworkAddress?) async {
        if takeFreeTurn() { return }
        await withCheckedContinuation { (handler: Handler) in
            let wasRunning = state.withLock { state in
                state.waiting.append(handler, from: address?.subscriber)
                return exchange(&state.isRunning, with: true)
            }
            if !wasRunning { Task { await self.runRounds() } }
        }
    }

    private func takeFreeTurn() -> Bool {
        state.withLock { state in
            guard state.freeTurns > 0 else { return false }
            state.freeTurns -= 1
            return true
        }
    }

    private func runRounds() async {
        while true {
            let (handlers, hasMore) = nextRound()
            for handler in handlers { handler.resume() }
            guard hasMore else { return }
            // Line up behind these handlers. This task continues once they have all started and a thread is free.
            await Task.yield()
        }
    }

    private func nextRound() -> (handlers: [Handler], hasMore: Bool) {
        state.withLock { state in
            var handlers: [Handler] = []
            while handlers.count < Self.turnsPerRound, let next = state.waiting.next() { handlers.append(next) }
            state.freeTurns = Self.turnsPerRound - handlers.count
            state.isRunning = !state.waiting.isEmpty
            return (handlers, state.isRunning)
        }
    }
}
