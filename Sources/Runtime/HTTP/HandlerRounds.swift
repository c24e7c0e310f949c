import DequeModule

/// Decides which HTTP handlers of the ``HandlerQueue`` may start.
///
/// Handlers start in rounds, and the other tasks of the thread pool run between two rounds. A handler's cost is not
/// known in advance, so a round limits both how many handlers may start, and how late.
package struct HandlerRounds<Handler> {
    package static var turnsPerRound: Int { 8 }
    /// How long after the first handler of a round the others may start.
    package static var roundDuration: Duration { .milliseconds(10) }

    private var waiting = RoundRobin<NetworkAddress?, Handler>()
    /// Handlers that were given a turn, but got no thread before their round was over.
    private var late = Deque<Handler>()
    /// The turns of this round that no waiting handler needed. They let new handlers start without suspending.
    private var freeTurns = Self.turnsPerRound
    /// When this round ends; nil until its first handler starts.
    private var roundEnd: ContinuousClock.Instant?

    package init() {}

    package var hasWaitingHandlers: Bool { !late.isEmpty || !waiting.isEmpty }

    /// Queues a new handler. The addresses of one IPv6 /64 network share their turns.
    package mutating func append(_ handler: Handler, from address: NetworkAddress?) {
        waiting.append(handler, from: address?.subscriber)
    }

    /// Queues a handler that ``useTurn(at:)`` has turned away. It goes before all new handlers.
    package mutating func appendLate(_ handler: Handler) { late.append(handler) }

    /// Begins a round, and returns the handlers that get its turns. Each must call ``useTurn(at:)`` before it starts.
    package mutating func beginRound() -> [Handler] {
        let hasLateHandlers = !late.isEmpty
        var handlers: [Handler] = []
        while handlers.count < Self.turnsPerRound, let next = late.popFirst() ?? waiting.next() {
            handlers.append(next)
        }
        // A new handler with a free turn could use up the round, and make the late handlers late again.
        freeTurns = hasLateHandlers ? 0 : Self.turnsPerRound - handlers.count
        roundEnd = nil
        return handlers
    }

    /// Returns whether a handler that was given a turn may start. The first handler of a round always may.
    package mutating func useTurn(at now: ContinuousClock.Instant) -> Bool {
        if let roundEnd { return now < roundEnd }
        roundEnd = now + Self.roundDuration
        return true
    }

    /// Returns whether a new handler may start without waiting.
    package mutating func useFreeTurn(at now: ContinuousClock.Instant) -> Bool {
        guard freeTurns > 0, useTurn(at: now) else { return false }
        freeTurns -= 1
        return true
    }
}
