import DequeModule
import Model

/// Limits the work that closing consumers cause in one iteration of the event loop.
///
/// A consumer can have thousands of filters, and thousands of consumers can close at once. So all of them share the
/// limits of one *round*, and the remaining filters are removed in later rounds. Until then, those filters deliver
/// nothing, because ``Consumers`` no longer knows their consumer. Backlogs end in rounds too.
final class ClosedConsumers {
    private struct Entry {
        let id: ConsumerID
        let key: ConsumerKey
        let subscriptions: ConsumerSubscriptions
        /// The filters that are not removed yet; never empty.
        var filters: [TopicFilter]
    }

    private let context: ShardContext
    private let consumers: Consumers
    /// The closed consumers that still have filters, oldest first. See ``removeNextFilter(_:)`` for its bound.
    private var queue = Deque<Entry>()
    /// The readers of closed consumers that still have backlogs, oldest first. See ``endBacklogs(upTo:)`` for its
    /// bound.
    private var readers = Deque<ConsumerReader>()
    private var rounds: RemovalRounds
    /// How many more topic names may be checked in this round to start the pending subscriptions of closing consumers.
    private(set) var nameBudget: Int

    init(context: ShardContext, consumers: Consumers) {
        self.context = context
        self.consumers = consumers
        rounds = RemovalRounds(.closedConsumers, limit: context.settings.cleanup.subscriptionsPerRound)
        nameBudget = context.settings.topics.namesPerTurn
    }

    /// Whether no closed consumer has filters or backlogs.
    var isEmpty: Bool { queue.isEmpty && readers.isEmpty }

    /// Subtracts from ``nameBudget`` until the next round.
    func charge(names count: Int, _ turn: inout Turn) {
        nameBudget -= count
        rounds.scheduleNext(&turn)
    }

    /// Ends all subscriptions of a closing consumer. It leaves its groups at once, so that they stop assigning to it.
    func removeSubscriptions(of consumer: Consumer, _ turn: inout Turn) {
        let subscriptions: ConsumerSubscriptions = consumer.subscriptions
        guard subscriptions.count > 0 else { return }
        consumer.subscriptions = ConsumerSubscriptions()
        for membership in subscriptions.memberships.values { consumers.groups.withdraw(membership, &turn) }
        var filters: [TopicFilter] = []
        for id in subscriptions.ids where id.group == nil { filters.append(id.filter) }
        guard !filters.isEmpty else { return }
        queue.append(Entry(id: consumer.id, key: consumer.key, subscriptions: subscriptions, filters: filters))
        removeFilters(&turn)
    }

    /// Removes one waiting filter, if there is any. Call this for each filter that an open consumer adds. Clients then
    /// cannot add filters faster than the loop removes them.
    func removeNextFilter(_ turn: inout Turn) {
        guard var entry = queue.popFirst() else { return }
        let filter: TopicFilter = entry.filters.removeLast()
        if entry.subscriptions.holdsInterest(filter) { context.subscriptions.releaseInterest(in: filter, &turn) }
        consumers.remove(filter, of: entry.id, key: entry.key)
        // Removing the filter has invalidated every entry in this cache. Clear the cache to free its memory.
        context.topics.withoutLiveConsumers = [:]
        if !entry.filters.isEmpty { queue.prepend(entry) }
    }

    /// Ends the backlogs of a closing consumer. A wildcard can give it one in each of a million topics, so later rounds
    /// end them if they are many.
    func stopReading(_ consumer: Consumer, _ turn: inout Turn) {
        guard consumer.reader.backlogCount > context.settings.cleanup.immediateItems else {
            consumer.reader.endBacklogs(upTo: .max, &context.topics)
            return
        }
        readers.append(consumer.reader.stop())
        rounds.scheduleNext(&turn)
    }

    /// Ends up to `limit` backlogs of closed consumers. Call this before a resuming consumer adds as many. Clients then
    /// cannot add backlogs faster than the loop ends them.
    func endBacklogs(upTo limit: Int) {
        var left = limit
        while left > 0, var reader = readers.popFirst() {
            left -= reader.endBacklogs(upTo: left, &context.topics)
            if reader.backlogCount > 0 { readers.prepend(reader) }
        }
    }

    /// Renews the limits, and removes more filters and backlogs.
    func roundIsDue(_ turn: inout Turn) {
        rounds.start()
        nameBudget = context.settings.topics.namesPerTurn
        removeFilters(&turn)
        endBacklogs(upTo: context.settings.cleanup.feedsPerRound)
        if !readers.isEmpty { rounds.scheduleNext(&turn) }
    }

    private func removeFilters(_ turn: inout Turn) {
        while !queue.isEmpty, rounds.admitRemoval(&turn) { removeNextFilter(&turn) }
    }
}
