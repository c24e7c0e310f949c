import DequeModule
import Model

/// Removes the subscriptions of closed sessions, over several iterations of the event loop if they are many.
///
/// A subscription that waits for its removal delivers nothing, and its setup does not continue, because ``Sessions`` no
/// longer knows its connection. But topics are still matched against a wildcard, so it still counts towards its user's
/// ``WildcardQuotas``. Subscriber counts include a subscription until its removal too.
final class ClosedSubscriptions {
    /// How many items of a session are sorted at a time. Up to this number, the order of the removals is the same in
    /// every run, which simulations need.
    private static let sortedItems = 256

    /// The live subscriptions of one closed session.
    private struct Entry {
        let participant: Participant
        let address: AddressKey
        /// The main session that still keeps the selectors of these subscriptions, if any.
        let root: ConnectionID?
        let hadWildcards: Bool
        var subscriptions: SmallDictionary<TopicFilter, Session.Subscription>
        var wildcards: SessionWildcards
        /// Some keys of `subscriptions`, in descending order.
        var next: [TopicFilter] = []

        mutating func removeNext() -> (filter: TopicFilter, subscription: Session.Subscription)? {
            if next.isEmpty { next = subscriptions.keys(upTo: ClosedSubscriptions.sortedItems).sorted(by: >) }
            guard let filter = next.popLast(), let removed = subscriptions.removeValue(forKey: filter) else {
                return nil
            }
            return (filter, removed)
        }
    }

    /// The subscriptions that one closed session was still setting up.
    private struct Tasks {
        /// The connection's main session, if this session was a branch.
        let root: ConnectionID?
        var ids: [TopicFilter: Set<SubscribeTask.ID>]
        /// Some elements of `ids`, in descending order.
        var next: [(id: SubscribeTask.ID, filter: TopicFilter)] = []

        mutating func removeNext() -> SubscribeTask.ID? {
            if next.isEmpty {
                for (filter, group) in ids {
                    for id in group.prefix(ClosedSubscriptions.sortedItems - next.count) { next.append((id, filter)) }
                    if next.count == ClosedSubscriptions.sortedItems { break }
                }
                next.sort { $0.id > $1.id }
            }
            guard let (id, filter) = next.popLast() else { return nil }
            ids[filter]?.remove(id)
            if ids[filter]?.isEmpty == true { ids[filter] = nil }
            return id
        }
    }

    private let context: ShardContext
    private let presence: PresenceHandler
    /// The closed sessions that still have subscriptions, oldest first. Those that had only a few do not wait behind
    /// the others. See ``removeNextSubscription(_:)`` for the bound.
    private var small = Deque<Entry>()
    private var large = Deque<Entry>()
    /// The closed sessions that still have tasks, oldest first. See ``cancelNextTask(_:)`` for its bound.
    private var tasks = Deque<Tasks>()
    /// How many entries with wildcards each user has.
    private var entryCounts: [String: Int] = [:]
    /// All sessions share the limit of a round.
    private var rounds: RemovalRounds

    init(context: ShardContext, presence: PresenceHandler) {
        self.context = context
        self.presence = presence
        rounds = RemovalRounds(.closedSubscriptions, limit: context.settings.cleanup.subscriptionsPerRound)
    }

    /// Whether no closed session has subscriptions.
    var isEmpty: Bool { !hasEntries && tasks.isEmpty }

    private var hasEntries: Bool { !small.isEmpty || !large.isEmpty }

    /// Whether a closed session may still have subscriptions without wildcards.
    var hasNamedTopics: Bool { !large.isEmpty }

    /// Whether a closed session of this user may still have wildcards.
    func hasWildcards(of user: String) -> Bool { entryCounts[user] != nil }

    /// Cancels the subscriptions that a closing session is still setting up. If it has many, later rounds cancel them.
    func cancelTasks(of sessionIndex: SessionIndex, _ turn: inout Turn) {
        guard !context.sessions[sessionIndex].tasks.isEmpty else { return }
        // Each task counts as a pending request.
        guard context.sessions[sessionIndex].pendingCount > context.settings.cleanup.immediateItems else {
            for id in context.sessions[sessionIndex].tasks.values.joined().sorted() {
                context.subscriptions.cancelTask(id, &context.sessions, &turn)
            }
            return
        }
        let ids = exchange(&context.sessions[sessionIndex].tasks, with: [:])
        tasks.append(Tasks(root: context.sessions[sessionIndex].root, ids: ids))
        rounds.scheduleNext(&turn)
    }

    /// Ends the remaining subscriptions of a closing session. Remove the session next.
    ///
    /// The session must no longer be a member of any topic. See ``SubscriptionLifecycle/closed(_:_:)``.
    func removeSubscriptions(of sessionIndex: SessionIndex, _ turn: inout Turn) {
        guard context.sessions[sessionIndex].subscriptions.count > 0 else { return }
        // Move the collections out of the session. If they were shared, the first removal would copy them.
        let subscriptions = exchange(&context.sessions[sessionIndex].subscriptions, with: SmallDictionary())
        let wildcards = exchange(&context.sessions[sessionIndex].wildcards, with: SessionWildcards())
        let participant: Participant = context.sessions[sessionIndex].participant
        let hadWildcards: Bool = !wildcards.isEmpty
        if hadWildcards { entryCounts[participant.user, default: 0] += 1 }
        let isSmall: Bool = subscriptions.count <= context.settings.cleanup.immediateItems
        let root: ConnectionID? = context.sessions[sessionIndex].root
        // Release a small branch's selectors now, so that its client can subscribe again without exceeding their limit.
        if isSmall, root != nil { for removed in subscriptions.values { release(removed.selector, in: root) } }
        let entry = Entry(
            participant: participant, address: context.sessions[sessionIndex].address, root: isSmall ? nil : root,
            hadWildcards: hadWildcards, subscriptions: consume subscriptions, wildcards: consume wildcards)
        if isSmall { small.append(consume entry) } else { large.append(consume entry) }
        while hasEntries, rounds.admitRemoval(&turn) { removeNextSubscription(&turn) }
    }

    /// Removes one waiting subscription, if there is any. Call this for each subscription that an open session adds.
    /// Clients then cannot add subscriptions faster than the loop removes them.
    func removeNextSubscription(_ turn: inout Turn) {
        let isSmall: Bool = !small.isEmpty
        guard var entry = isSmall ? small.popFirst() : large.popFirst() else { return }
        let participant: Participant = entry.participant
        if let (filter, removed) = entry.removeNext() {
            context.subscriptions.remove(filter, ofClosed: participant.connection, from: &entry.wildcards)
            release(removed.selector, in: entry.root)
            presence.unsubscribed(filter, removed, participant, at: entry.address, &turn)
            if removed.holdsInterest { context.subscriptions.releaseInterest(in: filter, &turn) }
        }
        guard entry.subscriptions.count == 0 else { return isSmall ? small.prepend(entry) : large.prepend(entry) }
        guard entry.hadWildcards else { return }
        let remaining: Int = entryCounts[participant.user, default: 1] - 1
        entryCounts[participant.user] = remaining > 0 ? remaining : nil
    }

    /// Like ``removeNextSubscription(_:)``, for the subscriptions that are being set up.
    func cancelNextTask(_ turn: inout Turn) {
        guard var entry = tasks.popFirst() else { return }
        if let id = entry.removeNext(), let task = context.subscriptions.cancelTask(id, &context.sessions, &turn) {
            release(task.selector, in: entry.root)
        }
        if !entry.ids.isEmpty { tasks.prepend(entry) }
    }

    /// Renews the limit, and removes more subscriptions.
    func roundIsDue(_ turn: inout Turn) {
        rounds.start()
        while !isEmpty, rounds.admitRemoval(&turn) {
            removeNextSubscription(&turn)
            cancelNextTask(&turn)
        }
    }

    /// A main session keeps the selectors of its branches, and may stay open.
    private func release(_ selector: Selector, in root: ConnectionID?) {
        guard let root, let sessionIndex = context.sessions.index(of: root) else { return }
        context.sessions[sessionIndex].selectors.release(selector)
    }
}
