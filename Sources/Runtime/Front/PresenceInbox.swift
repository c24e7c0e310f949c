import Broker
import DequeModule
import Model

/// The queue of presence events that a loop has not yet sent to its clients.
///
/// Each event causes one notice for every client that watches the topic's presence, so a burst of joins can cause
/// millions of notices. The loop sends the notices in batches, and pauses between batches to check its sockets.
struct PresenceInbox {
    enum Item {
        case event(PresenceEvent)
        /// The answer to a request for the clients that are present in a topic. It waits in the same queue as the
        /// presence events, so that a client never gets it before older events.
        case list(ReadID, Result<PresenceList, Refusal>)
    }

    /// How many presence notifications the event loop sends before it pauses to check its sockets.
    private static let portion = 4_096
    /// When this many items are waiting, the loop keeps sending them without a pause. It does not read its sockets
    /// meanwhile, so its clients cannot add more items.
    private static let limit = 100_000

    private var items = Deque<Item>()
    private var sentNotices = 0

    mutating func append(_ item: Item) { items.append(item) }

    /// Removes and returns the oldest item. Returns nil if there is none, or if the loop must first pause to check its
    /// sockets.
    mutating func next() -> Item? {
        sentNotices < Self.portion || items.count >= Self.limit ? items.popFirst() : nil
    }

    /// Adds to the number of notices that were sent since the last pause. Returns true when that number first reaches
    /// the batch size. The caller must then pause, so that the event loop can check its sockets.
    ///
    /// - Parameter time: how long the loop took to find the receivers and to encode their notices. Each microsecond
    ///   counts as at least one notice, because few notices can still mean much work. For example, an event can have
    ///   thousands of watchers who may not read it.
    mutating func count(notices: Int, sentIn time: Duration) -> Bool {
        guard sentNotices < Self.portion else { return false }
        sentNotices += max(notices, Int(min(time, .seconds(1)) / Duration.microseconds(1)))
        return sentNotices >= Self.portion
    }

    mutating func endPause() { sentNotices = 0 }
}
