import Model
import Synchronization

/// Limits the memory used by the typing events that are queued for one event loop. Clients on other loops and nodes can
/// cause these events faster than the loop can send them.
///
/// When the budget is used up, new "started typing" events are dropped, and so are their "stopped typing" events. But
/// if a "started" event was queued, its "stopped" event is always queued too. Otherwise, clients would show the typing
/// indicator forever. The queue can therefore exceed the budget by one event for each active indicator.
package final class TypingBudget: Sendable {
    private let limit: Int
    private let state = Mutex(State())

    private struct Indicator: Hashable {
        let node: NodeID
        let key: PresenceKey
    }

    private struct State {
        var waitingBytes = 0
        /// The active typing indicators whose start event was dropped. Their later events are dropped too.
        var skipped: Set<Indicator> = []

        mutating func admit(_ event: PresenceEvent, limit: Int) -> Bool {
            let indicator = Indicator(node: event.nodeID, key: event.key)
            let hasRoom = waitingBytes < limit
            let isAdmitted: Bool
            switch event.what {
            case .joined:
                isAdmitted = hasRoom
                if !hasRoom { skipped.insert(indicator) }
            case .updated: isAdmitted = hasRoom && !skipped.contains(indicator)
            case .left: isAdmitted = skipped.remove(indicator) == nil
            }
            if isAdmitted { waitingBytes += event.queuedByteCount }
            return isAdmitted
        }
    }

    /// - Parameter limit: the size of the budget in bytes. The default is enough for about 15,000 typical events.
    package init(limit: Int = 4 << 20) { self.limit = limit }

    /// Returns the events to queue for the loop, in their original order. Only typing events are ever dropped; see
    /// ``TypingBudget`` for the rules.
    package func admit(_ events: [PresenceEvent]) -> [PresenceEvent] {
        guard events.contains(where: { $0.key.scope.kind == .typing }) else { return events }
        return state.withLock { state in
            var admitted: [PresenceEvent] = []
            for event in events {
                if event.key.scope.kind != .typing || state.admit(event, limit: limit) { admitted.append(event) }
            }
            return admitted
        }
    }

    /// Call this when the loop takes an admitted event from its queue.
    package func release(_ event: PresenceEvent) {
        guard event.key.scope.kind == .typing else { return }
        state.withLock { $0.waitingBytes -= event.queuedByteCount }
    }
}
