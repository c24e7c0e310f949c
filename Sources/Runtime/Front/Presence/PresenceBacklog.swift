import Model
import Synchronization

/// Tracks the total size of the presence events that are waiting for one event loop to pick them up.
///
/// Events pile up while the loop is blocked, because only the loop can compact them (``PresenceInbox``). Dropping
/// events would leave the loop with wrong member lists. Instead, the whole node refuses joins and state changes while
/// any loop's backlog is full. Clients may always leave a topic. Those events are bounded too, because a client can
/// leave only once for each join.
///
/// Typing events do not count, because ``TypingBudget`` limits them.
final class PresenceBacklog: Sendable {
    /// The backlog is full at this many bytes. 32 MiB are about 120,000 events without a state.
    private let limit: Int
    private let waitingBytes = Atomic(0)

    init(limit: Int) { self.limit = limit }

    var isFull: Bool { waitingBytes.load(ordering: .relaxed) >= limit }

    func add(_ events: [PresenceEvent]) { waitingBytes.add(Self.byteCount(of: events), ordering: .relaxed) }

    func release(_ events: [PresenceEvent]) { waitingBytes.subtract(Self.byteCount(of: events), ordering: .relaxed) }

    private static func byteCount(of events: [PresenceEvent]) -> Int {
        events.reduce(0) { $0 + ($1.key.scope.kind == .typing ? 0 : $1.queuedByteCount) }
    }
}

extension PresenceEvent {
    /// The approximate memory of a queued event in bytes, without its names and its state.
    private static let overhead = 256

    /// The approximate memory that the event uses while it waits for an event loop.
    var queuedByteCount: Int {
        Self.overhead + key.scope.topic.text.utf8.count + entry.user.utf8.count + entry.state.count
    }
}
