import DequeModule
import Model

/// Spreads the work of pausing and resuming a congested session's feeds over several iterations of the event loop. A
/// feed delivers one topic to one session.
///
/// When a session becomes congested, each of its feeds must switch from live delivery to the log. When the congestion
/// ends, each feed must catch up. A *sweep* is one such pass through the feeds of a session. The sessions take turns.
///
/// Pausing or resuming a feed is one unit of work. Replaying a recent message is also one unit.
struct FeedSweeps {
    /// If a session has at most this many feeds and no messages to replay, its feeds are all updated at once. The
    /// session does not have to wait for its turn.
    static let immediateFeeds = 64
    /// How many feeds are handled before the event loop serves its sockets again.
    static let feedsPerRound = 8_192
    /// How many feeds of one session are handled before the next session gets its turn.
    private static let feedsPerPortion = 512

    private struct Sweep {
        /// The walk through the feeds that are paused or resumed; nil until work on this sweep begins.
        var walk: FeedWalk?
    }

    private var sweeps: [ConnectionID: Sweep] = [:]
    private var turns = Deque<ConnectionID>()
    /// The congested sessions whose sweep is not finished.
    private var congested: Set<ConnectionID> = []
    /// For each session, the topic that it was catching up on when it became congested again. The next catch-up resumes
    /// there. If every catch-up started at the first topic, the last topics might never get their turn.
    private var interruptions: [ConnectionID: TopicIndex] = [:]
    /// How many more feeds can be handled in this round.
    private var left = feedsPerRound

    /// Whether the work limit of this round is used up.
    var isExhausted: Bool { left <= 0 }

    /// Whether the feeds of any congested session are still being paused. Until a feed is paused, it keeps getting live
    /// messages.
    var hasCongestedLiveFeeds: Bool { !congested.isEmpty }

    func contains(_ connection: ConnectionID) -> Bool { sweeps[connection] != nil }

    mutating func startRound() { left = Self.feedsPerRound }

    /// Starts a sweep: a pass through a session's feeds that pauses them if the session is congested, and resumes them
    /// otherwise. The new sweep replaces any unfinished sweep of that session.
    mutating func start(for connection: ConnectionID, isCongested: Bool) {
        let unfinished = sweeps.updateValue(Sweep(), forKey: connection)
        if unfinished == nil { turns.append(connection) }
        if isCongested {
            congested.insert(connection)
            if let next = unfinished?.walk?.next { interruptions[connection] = next }
        } else {
            congested.remove(connection)
        }
    }

    /// Returns the next topics to handle, and their session. Returns nil if this round has no more work.
    ///
    /// - Parameter replayCost: returns how much work it takes to send the session a topic's recent messages.
    mutating func nextPortion(in sessions: Sessions, replayCost: (SessionIndex, TopicIndex) -> Int)
        -> (session: SessionIndex, topics: ArraySlice<TopicIndex>)?
    {
        while !isExhausted, let connection = turns.popFirst() {
            guard let sweep = sweeps[connection], let session = sessions.index(of: connection) else { continue }
            var walk = sweep.walk ?? beginWalk(of: connection)
            var work = 0
            let portion = walk.nextPortion(of: sessions[session]) { topic in
                guard work < Self.feedsPerPortion else { return false }
                work += 1 + replayCost(session, topic)
                return true
            }
            left -= work
            if !walk.isFinished {
                sweeps[connection] = Sweep(walk: walk)
                turns.append(connection)
            } else {
                sweeps[connection] = nil
                congested.remove(connection)
            }
            return (session, portion[...])
        }
        return nil
    }

    /// If a session's last catch-up was interrupted, the next one starts at the interrupted topic and wraps around.
    private mutating func beginWalk(of connection: ConnectionID) -> FeedWalk {
        FeedWalk(startingAt: congested.contains(connection) ? nil : interruptions.removeValue(forKey: connection))
    }

    /// Drops the sweep of a session that has closed.
    mutating func forget(_ connection: ConnectionID) {
        sweeps.discard(connection)
        interruptions.discard(connection)
        congested.discard(connection)
    }
}
