import Broker
import DequeModule
import Model

/// Presence events that a loop has yet to pass on to its clients.
///
/// Each event goes to all observers of its topic, so a burst of joins can cause millions of notices. The loop sends
/// them in portions, and checks its sockets in between.
struct PresenceInbox {
    enum Item {
        case event(PresenceEvent)
        /// The list of clients that are present in a topic. The list is queued together with the presence events, so
        /// that a client never gets the list first and an older event afterwards.
        case list(ReadID, Result<PresenceList, Refusal>)
    }

    /// How many notices the loop sends between two pauses.
    private static let portion = 4_096
    /// If this many items are waiting, the loop stops pausing between them. Without pauses the loop does not read its
    /// sockets, so its clients cannot add more items.
    private static let limit = 100_000

    private var items = Deque<Item>()
    private var sentNotices = 0

    mutating func append(_ item: Item) { items.append(item) }

    /// Removes and returns the oldest item. Returns nil if there is none, or if the loop must first pause to check its
    /// sockets.
    mutating func next() -> Item? {
        sentNotices < Self.portion || items.count >= Self.limit ? items.popFirst() : nil
    }

    /// Records how many notices were sent to clients for an item. Returns true if the loop must now pause to check its
    /// sockets.
    mutating func count(notices: Int) -> Bool {
        guard sentNotices < Self.portion else { return false }
        sentNotices += notices
        return sentNotices >= Self.portion
    }

    mutating func endPause() { sentNotices = 0 }
}
