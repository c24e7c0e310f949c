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

    private struct State {
        var rounds = HandlerRounds<Handler>()
        /// Whether a task is in ``runRounds()``.
        var isRunning = false
    }

    private let state = Mutex(State())

    package init() {}

    /// Returns when it is the caller's turn.
    package func waitForTurn(of address: NetworkAddress?) async {
        if state.withLock({ $0.rounds.useFreeTurn(at: .now) }) { return }
        await waitForRound { rounds, handler in rounds.append(handler, from: address) }
        while !state.withLock({ $0.rounds.useTurn(at: .now) }) {
            await waitForRound { rounds, handler in rounds.appendLate(handler) }
        }
    }

    private func waitForRound(_ enqueue: @Sendable (inout HandlerRounds<Handler>, Handler) -> Void) async {
        await withCheckedContinuation { (handler: Handler) in
            let wasRunning = state.withLock { state in
                enqueue(&state.rounds, handler)
                return exchange(&state.isRunning, with: true)
            }
            if !wasRunning { Task { await self.runRounds() } }
        }
    }

    private func runRounds() async {
        while true {
            let (handlers, hasMore) = nextRound()
            for handler in handlers { handler.resume() }
            guard hasMore else { return }
            // Line up behind these handlers. This task continues once they have all woken up and a thread is free.
            await Task.yield()
        }
    }

    private func nextRound() -> (handlers: [Handler], hasMore: Bool) {
        state.withLock { state in
            let handlers = state.rounds.beginRound()
            state.isRunning = state.rounds.hasWaitingHandlers
            return (handlers, state.isRunning)
        }
    }
}
