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
    private var counts: [TopicName: Int] = [:]
    /// The departure events that are delayed in case the client returns, each with the time when it is due.
    private var held: [PusherWebhookEvent: MonotonicTime] = [:]
    /// The delayed departure events, oldest first. Cancelled events stay in this queue. They are skipped later, because
    /// they no longer match an entry in `held`.
    private var departures: Deque<(change: Change, due: MonotonicTime)> = []
    /// The subscription counts that have not been reported yet, by channel. A count is delayed only if it exceeds
    /// `Occupancy.immediateCountLimit`. All delayed counts are reported at `countsDue`.
    private var delayedCounts: [TopicName: Change] = [:]
    private var countsDue = MonotonicTime.zero

    struct Change {
        var event: PusherWebhookEvent
        /// The node of the client that caused the change.
        let node: NodeID
        /// When the client joined the channel; nil if this change is not an arrival.
        let since: WallTime?
    }

    init(apps: [PusherApp]) { self.apps = apps }

    /// Processes a presence event, and returns the changes that must be reported without delay.
    mutating func apply(_ event: PresenceEvent, at now: MonotonicTime) -> [Change] {
        guard event.key.scope.kind == .subscribers || event.isNewUser || event.departedUser != nil else { return [] }
        for app in apps {
            guard let channel = app.settings.namespace.channel(of: event.key.scope.topic) else { continue }
            if event.key.scope.kind == .subscribers { return countChanged(event, in: channel, of: app, at: now) }
            return channel.kind == .presence ? userChanged(event, in: channel, of: app, at: now) : []
        }
        return []
    }

    private mutating func userChanged(
        _ event: PresenceEvent, in channel: PusherChannel, of app: PusherApp, at now: MonotonicTime
    ) -> [Change] {
        if let user = event.departedUser, !user.isEmpty {
            hold(PusherWebhookEvent(.memberRemoved, in: channel, of: app, user: user), causedBy: event, at: now)
        }
        guard event.isNewUser, !event.entry.user.isEmpty else { return [] }
        return arrive(PusherWebhookEvent(.memberAdded, in: channel, of: app, user: event.entry.user), causedBy: event)
    }

    private mutating func countChanged(
        _ event: PresenceEvent, in channel: PusherChannel, of app: PusherApp, at now: MonotonicTime
    ) -> [Change] {
        let before = counts[channel.topic] ?? 0
        guard event.count != before else { return [] }
        counts[channel.topic] = event.count > 0 ? event.count : nil
        var changes: [Change] = []
        if before == 0 { changes = arrive(PusherWebhookEvent(.channelOccupied, in: channel, of: app), causedBy: event) }
        if event.count == 0 {
            hold(PusherWebhookEvent(.channelVacated, in: channel, of: app), causedBy: event, at: now)
        }
        guard app.settings.reportsCounts, channel.kind != .presence else { return changes }
        var count = Change(
            event: PusherWebhookEvent(.subscriptionCount, in: channel, of: app), node: event.nodeID, since: nil)
        count.event.subscriptionCount = event.count
        let isDelayed = event.count > Occupancy.immediateCountLimit
        delayedCounts[channel.topic] = isDelayed ? count : nil
        return isDelayed ? changes : changes + [count]
    }

    private mutating func arrive(_ arrival: PusherWebhookEvent, causedBy event: PresenceEvent) -> [Change] {
        if let departure = arrival.opposite, held.removeValue(forKey: departure) != nil { return [] }
        return [Change(event: arrival, node: event.nodeID, since: event.entry.since)]
    }

    private mutating func hold(_ departure: PusherWebhookEvent, causedBy event: PresenceEvent, at now: MonotonicTime) {
        held[departure] = now + Self.grace
        departures.append((Change(event: departure, node: event.nodeID, since: nil), now + Self.grace))
    }

    /// Removes and returns the changes whose delay is over.
    mutating func removeDue(at now: MonotonicTime) -> [Change] {
        var changes: [Change] = []
        while let (change, due) = departures.first, due <= now || departures.count > Self.heldLimit {
            departures.removeFirst()
            guard held[change.event] == due else { continue }
            held[change.event] = nil
            changes.append(change)
        }
        guard countsDue <= now else { return changes }
        defer { (delayedCounts, countsDue) = ([:], now + Occupancy.countDelay) }
        return changes + delayedCounts.sorted(byTopic: { $0.key }).map(\.value)
    }
}
