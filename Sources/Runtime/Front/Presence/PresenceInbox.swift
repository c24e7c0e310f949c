import Broker
import DequeModule
import Model

/// The queue of presence events that a loop has not yet sent to its clients.
///
/// Each event causes one notice for every client that watches the topic's presence, so a burst of joins can cause
/// millions of notices. The loop sends the notices in batches, and pauses between batches to check its sockets.
///
/// A GraphQL notice is slow to encode, and one event can cause many thousands of them. So these notices wait here too,
/// and the loop can pause between them. The loop takes no further item until it has sent them all.
///
/// Clients can cause events faster than the loop sends them. The queue is then compacted (``PresenceCompaction``), so
/// that its length depends on the number of members, and not on how often they come and go.
package struct PresenceInbox {
    package enum Item {
        case event(PresenceEvent)
        /// The answer to a request for the clients that are present in a topic. It waits in the same queue as the
        /// presence events, so that a client never gets it before older events.
        case list(ReadID, TopicName, Result<PresenceList, Refusal>)
    }

    /// How many presence notifications the event loop sends before it pauses to check its sockets.
    private static let portion = 4_096
    /// A queue with fewer items than this is never compacted, so clients get every event.
    private static let compactionThreshold = 4_096
    /// The queue is full at this size. The size is the number of queued items, plus the number of members in all queued
    /// member lists.
    private static let limit = 50_000

    private var items = Deque<Item>()
    private var postponedNotices = Deque<(notice: Notice, session: ConnectionID)>()
    /// The sessions whose postponed notices must not be sent.
    private var endedSessions: Set<ConnectionID> = []
    private var sentNotices = 0
    /// The lowest number of items since the last compaction.
    private var lowestCount = 0
    private var listCount = 0
    private var listedMembers = 0

    package init() {}

    /// Whether the loop may look up more member lists. If the queue is full, the loop must first send all queued lists.
    ///
    /// Lists are limited because they use memory, and because they keep the queue from shrinking. Normally, a member's
    /// queued join and leave events cancel out. If a list is queued between them, both must stay.
    package var hasRoomForLists: Bool { listCount == 0 || items.count + listedMembers < Self.limit }

    package mutating func append(_ item: Item) {
        items.append(item)
        countList(item, times: 1)
    }

    /// Queues a notice that is slow to encode. Returns true if no other notice is waiting.
    package mutating func postpone(_ notice: Notice, for session: ConnectionID) -> Bool {
        postponedNotices.append((notice, session))
        return postponedNotices.count == 1
    }

    /// Drops the postponed notices of a session whose subscription has ended.
    package mutating func dropNotices(for session: ConnectionID) {
        if !postponedNotices.isEmpty { endedSessions.insert(session) }
    }

    /// Removes and returns the oldest postponed notice. Returns nil if there is none, or if the loop must first pause
    /// to check its sockets.
    package mutating func nextNotice() -> (notice: Notice, session: ConnectionID)? {
        guard sentNotices < Self.portion else { return nil }
        defer { if postponedNotices.isEmpty { endedSessions = [] } }
        while let next = postponedNotices.popFirst() {
            if !endedSessions.contains(next.session) { return next }
        }
        return nil
    }

    /// Removes and returns the oldest item. Returns nil if there is none, or if the loop must first send postponed
    /// notices or pause to check its sockets.
    package mutating func next() -> Item? {
        guard sentNotices < Self.portion, postponedNotices.isEmpty, let item = items.popFirst() else { return nil }
        lowestCount = min(lowestCount, items.count)
        countList(item, times: -1)
        return item
    }

    private mutating func countList(_ item: Item, times: Int) {
        guard case .list(_, _, let result) = item else { return }
        listCount += times
        if case .success(let list) = result { listedMembers += times * list.members.count }
    }

    /// Removes the events that later events undo or replace. Does nothing until the queue is long and has doubled in
    /// length since the last compaction. This keeps the average work per event constant.
    ///
    /// - Parameter subscribers: the nonzero subscriber counts that the loop has already applied.
    package mutating func compactIfLong(subscribers: [TopicName: Int]) {
        guard items.count >= max(Self.compactionThreshold, 2 * lowestCount) else { return }
        items = PresenceCompaction.compact(items, subscribers: subscribers)
        lowestCount = items.count
    }

    /// Adds to the number of notices that were sent since the last pause. Returns true when that number first reaches
    /// the batch size. The caller must then pause, so that the event loop can check its sockets.
    ///
    /// - Parameter time: how long the loop took to find the receivers and to encode their notices. The count grows by
    ///   `notices` or by `time` in microseconds, whichever is larger. Time matters because even a few notices can take
    ///   a lot of work. For example, the loop may check thousands of watchers who are not allowed to read the event.
    package mutating func count(notices: Int, sentIn time: Duration) -> Bool {
        guard sentNotices < Self.portion else { return false }
        sentNotices += max(notices, Int(min(time, .seconds(1)) / Duration.microseconds(1)))
        return sentNotices >= Self.portion
    }

    package mutating func endPause() { sentNotices = 0 }
}
