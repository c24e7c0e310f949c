import Model
import Synchronization

/// Measures the presence events that were sent to one event loop, and that the loop has not looked at yet.
///
/// Only the loop can compact its events (``PresenceInbox``), so they pile up while it is blocked. They cannot be
/// dropped, because the loop would then have wrong member lists. Instead, all loops of the node refuse joins and state
/// changes while the backlog of any loop is full. Leaves are never refused, but each one needs an earlier join.
///
/// Typing events do not count, because ``TypingBudget`` limits them.
final class PresenceBacklog: Sendable {
    /// The backlog is full at this many bytes. That is about 120,000 events without a state.
    private static let limit = 32 << 20

    private let waitingBytes = Atomic(0)

    var isFull: Bool { waitingBytes.load(ordering: .relaxed) >= Self.limit }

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
