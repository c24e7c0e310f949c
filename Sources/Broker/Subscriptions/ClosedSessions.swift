import DequeModule
import Model

/// Removes the feeds of closed sessions.
///
/// A wildcard can give a session a million feeds, and removing them takes seconds. So if a session has many feeds, this
/// class removes them over several iterations of the event loop. Until then, the session's topics still refer to its
/// index, so no new session may use that index.
final class ClosedSessions {
    private let context: ShardContext
    private let feeds: Feeds
    /// The closed sessions that still have feeds, oldest first.
    private var queue = Deque<SessionIndex>()
    /// The closed sessions that have lost their last feed. Only a round removes them, so that a request never frees an
    /// index while the front is still closing its session.
    private var emptied: [SessionIndex] = []

    init(context: ShardContext, feeds: Feeds) {
        self.context = context
        self.feeds = feeds
    }

    /// Whether no closed session is left.
    var isEmpty: Bool { queue.isEmpty && emptied.isEmpty }

    /// Removes all feeds of a closing session, unless they are too many.
    func removeFewFeeds(of sessionIndex: SessionIndex, _ turn: inout Turn) {
        guard context.sessions[sessionIndex].feeds.count <= context.settings.cleanup.immediateItems else { return }
        for topic in context.sessions[sessionIndex].feeds.keys.sorted() { _ = feeds.stop(sessionIndex, topic, &turn) }
    }

    /// Removes a session whose subscriptions have ended. If it still has feeds, they are removed in later rounds.
    func remove(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        guard context.sessions[sessionIndex].feeds.count > 0 else {
            return context.sessions.remove(sessionIndex, &turn)
        }
        context.sessions.closeKeepingFeeds(sessionIndex, &turn)
        if isEmpty { scheduleRound(&turn) }
        queue.append(sessionIndex)
    }

    /// Removes the next portion of feeds, and the sessions that have none left.
    func roundIsDue(_ turn: inout Turn) {
        removeFeeds(upTo: context.settings.cleanup.feedsPerRound, &turn)
        for sessionIndex in exchange(&emptied, with: []) {
            turn.emit(.freeIndex(context.sessions[sessionIndex].connection))
            context.sessions.removeClosed(sessionIndex)
        }
        if !queue.isEmpty { scheduleRound(&turn) }
    }

    /// Removes up to `limit` feeds (``TopicFeed``) from the closed sessions.
    func removeFeeds(upTo limit: Int, _ turn: inout Turn) {
        var left = limit
        while left > 0, let sessionIndex = queue.popFirst() {
            var walk = FeedWalk()
            let portion = walk.nextPortion(of: context.sessions[sessionIndex], limit: left)
            left -= portion.count
            for topic in portion { _ = feeds.stop(sessionIndex, topic, &turn) }
            if walk.isFinished { emptied.append(sessionIndex) } else { queue.prepend(sessionIndex) }
        }
    }

    private func scheduleRound(_ turn: inout Turn) {
        turn.schedule(.closedSessions, at: turn.now.monotonic + TopicWork.pause)
    }
}
