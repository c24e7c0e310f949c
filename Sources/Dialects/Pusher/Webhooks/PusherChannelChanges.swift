import Broker
import DequeModule
import Model

/// Derives webhook events from the cluster's presence events.
///
/// When a client leaves a channel, the webhook for this departure is delayed by ``grace``. If the client returns in
/// that time, for example on another node, neither the departure nor the return is reported.
struct PusherChannelChanges {
    static let grace: Duration = .seconds(3)
    /// The maximum number of delayed departure events. Above this limit, the oldest ones are reported early.
    static let heldLimit = 100_000

    private let apps: [PusherApp]
    /// The number of subscriptions of each occupied channel.
    private(set) var counts: [TopicName: Int] = [:]
    /// The departure events that are delayed in case the client returns, each with the time when it is due.
    private var held: [PusherWebhookEvent: MonotonicTime] = [:]
    /// The delayed departure events, oldest first. Cancelled events stay in this queue. They are skipped later, because
    /// they no longer match an entry in `held`.
    private var departures: Deque<(change: Change, due: MonotonicTime)> = []
    /// The subscription counts that have not been reported yet, by channel. A count is delayed only if it exceeds
    /// `Occupancy.immediateCountLimit`. All delayed counts are reported at `countsDue`.
    private var delayedCounts: [TopicName: Change] = [:]
    private var countsDue = MonotonicTime.zero

    typealias Update = PusherWebhookInbox.Update

    struct Change {
        var event: PusherWebhookEvent
        /// The node of the client that caused the change.
        let node: NodeID
        /// When the client joined the channel; nil if this change is not an arrival.
        let since: WallTime?
    }

    init(apps: [PusherApp]) { self.apps = apps }

    /// When the oldest delayed departure is due.
    var nextDeparture: MonotonicTime? { departures.first?.due }

    /// Processes an update, and returns the changes that must be reported without delay.
    mutating func apply(_ update: Update, at now: MonotonicTime) -> [Change] {
        for app in apps {
            guard let channel = app.settings.namespace.channel(of: update.subject.topic) else { continue }
            guard let user = update.subject.user else { return countChanged(update, in: channel, of: app, at: now) }
            guard channel.kind == .presence else { return [] }
            if update.count > 0 {
                return arrive(PusherWebhookEvent(.memberAdded, in: channel, of: app, user: user), causedBy: update)
            }
            hold(PusherWebhookEvent(.memberRemoved, in: channel, of: app, user: user), causedBy: update, at: now)
            return []
        }
        return []
    }

    private mutating func countChanged(
        _ update: Update, in channel: PusherChannel, of app: PusherApp, at now: MonotonicTime
    ) -> [Change] {
        let before = counts[channel.topic] ?? 0
        guard update.count != before else { return [] }
        counts[channel.topic] = update.count > 0 ? update.count : nil
        var changes: [Change] = []
        if before == 0 {
            changes = arrive(PusherWebhookEvent(.channelOccupied, in: channel, of: app), causedBy: update)
        }
        if update.count == 0 {
            hold(PusherWebhookEvent(.channelVacated, in: channel, of: app), causedBy: update, at: now)
        }
        guard app.settings.reportsCounts, channel.kind != .presence else { return changes }
        var count = Change(
            event: PusherWebhookEvent(.subscriptionCount, in: channel, of: app), node: update.node, since: nil)
        count.event.subscriptionCount = update.count
        let isDelayed = update.count > Occupancy.immediateCountLimit
        delayedCounts[channel.topic] = isDelayed ? count : nil
        return isDelayed ? changes : changes + [count]
    }

    private mutating func arrive(_ arrival: PusherWebhookEvent, causedBy update: Update) -> [Change] {
        if let departure = arrival.opposite, held.removeValue(forKey: departure) != nil { return [] }
        return [Change(event: arrival, node: update.node, since: update.since)]
    }

    private mutating func hold(_ departure: PusherWebhookEvent, causedBy update: Update, at now: MonotonicTime) {
        held[departure] = now + Self.grace
        departures.append((Change(event: departure, node: update.node, since: nil), now + Self.grace))
    }

    /// Removes the oldest departure if its delay is over; otherwise returns nil. The result is empty if the client has
    /// returned.
    mutating func removeDueDeparture(at now: MonotonicTime) -> [Change]? {
        guard let (change, due) = departures.first, due <= now || departures.count > Self.heldLimit else { return nil }
        departures.removeFirst()
        guard held[change.event] == due else { return [] }
        held[change.event] = nil
        return [change]
    }

    /// Removes and returns the subscription counts whose delay is over.
    mutating func removeDueCounts(at now: MonotonicTime) -> [Change] {
        guard countsDue <= now else { return [] }
        defer { (delayedCounts, countsDue) = ([:], now + Occupancy.countDelay) }
        return delayedCounts.sorted(by: { $0.key < $1.key }).map(\.value)
    }
}
