import DequeModule
import Model

/// Removes the wildcard subscriptions of closed sessions, over several iterations of the event loop if they are many.
///
/// A wildcard that waits for its removal delivers nothing, because ``Sessions`` no longer knows its connection. But
/// topics are still matched against it, so it still counts towards its user's ``WildcardQuotas``.
final class ClosedWildcards {
    private struct Entry {
        let participant: Participant
        let address: AddressKey
        var subscriptions: SmallDictionary<TopicFilter, Session.Subscription>
        var wildcards: SessionWildcards
        /// The keys of `subscriptions`, in descending order. Sorting is slow, so this is empty until it is needed.
        var filters: [TopicFilter] = []
    }

    private let context: ShardContext
    private let presence: PresenceHandler
    /// The closed sessions that still have filters, oldest first. See ``removeNextFilter(_:)`` for its bound.
    private var queue = Deque<Entry>()
    /// How many entries of `queue` each user has.
    private var entryCounts: [String: Int] = [:]
    /// All sessions share the limit of a round.
    private var rounds = RemovalRounds(.closedWildcards)

    init(context: ShardContext, presence: PresenceHandler) {
        self.context = context
        self.presence = presence
    }

    /// Whether no closed session has wildcards.
    var isEmpty: Bool { queue.isEmpty }

    /// Whether a closed session of this user still has wildcards.
    func hasWildcards(of user: String) -> Bool { entryCounts[user] != nil }

    /// Ends the subscriptions of a closing session, which must have only wildcards left. Remove the session next.
    func removeSubscriptions(of sessionIndex: SessionIndex, _ turn: inout Turn) {
        guard context.sessions[sessionIndex].subscriptions.count > 0 else { return }
        let session: Session = context.sessions[sessionIndex]
        let root: SessionIndex = context.sessions.root(of: sessionIndex)
        // The main session keeps the selectors of its branches, and may stay open.
        if root != sessionIndex {
            for removed in session.subscriptions.values { context.sessions[root].selectors.release(removed.selector) }
        }
        queue.append(
            Entry(
                participant: session.participant, address: session.address, subscriptions: session.subscriptions,
                wildcards: session.wildcards))
        entryCounts[session.participant.user, default: 0] += 1
        removeFilters(&turn)
    }

    /// Removes one waiting filter, if there is any. Call this for each wildcard that an open session adds. Clients then
    /// cannot add wildcards faster than the loop removes them.
    func removeNextFilter(_ turn: inout Turn) {
        guard var entry = queue.popFirst() else { return }
        if entry.filters.isEmpty { entry.filters = entry.subscriptions.keys.sorted(by: >) }
        let filter: TopicFilter = entry.filters.removeLast()
        if let removed = entry.subscriptions.removeValue(forKey: filter) {
            let participant: Participant = entry.participant
            context.subscriptions.remove(filter, ofClosed: participant.connection, from: &entry.wildcards)
            presence.unsubscribed(filter, removed, participant, at: entry.address, &turn)
            if removed.holdsInterest { context.subscriptions.releaseInterest(in: filter, &turn) }
        }
        guard entry.filters.isEmpty else { return queue.prepend(entry) }
        let remaining: Int = entryCounts[entry.participant.user, default: 1] - 1
        entryCounts[entry.participant.user] = remaining > 0 ? remaining : nil
    }

    /// Renews the limit, and removes more filters.
    func roundIsDue(_ turn: inout Turn) {
        rounds.start()
        removeFilters(&turn)
    }

    private func removeFilters(_ turn: inout Turn) {
        while !queue.isEmpty, rounds.admitRemoval(&turn) { removeNextFilter(&turn) }
    }
}
