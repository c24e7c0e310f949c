import Broker
import Model

/// The channels of one connection.
struct PusherSubscriptions {
    private let app: PusherApp
    private let report: @Sendable (PusherWebhookEvent) -> Void
    private var subscriptions = SmallDictionary<TopicName, PusherSubscription>()
    /// The topics of the subscriptions that are waiting for the broker's reply. The key is the number sent with the
    /// request.
    private var pending: [UInt32: TopicName] = [:]
    private var lastNumber: UInt32 = 0
    /// The sum of ``PusherSubscription/heldBytes`` over all subscriptions.
    private(set) var heldBytes = 0

    init(app: PusherApp, report: @escaping @Sendable (PusherWebhookEvent) -> Void) {
        self.app = app
        self.report = report
    }

    subscript(topic: TopicName) -> PusherSubscription? { subscriptions[topic] }

    /// Subscribes to a channel that the client is authorized for.
    mutating func add(_ channel: PusherChannel, as identity: MemberIdentity?) throws(PusherError) -> [DialectStep] {
        let (existing, limit) = (subscriptions[channel.topic], app.settings.limits.channels)
        guard existing != nil || subscriptions.count < limit else {
            throw .limitReached("a connection may have at most \(limit) channels: unsubscribe from one first")
        }
        let isRepeated = existing != nil && existing?.identity == identity
        // The client's earlier request for this channel is not confirmed yet. One confirmation will answer both
        // requests.
        if isRepeated, existing?.isConfirmed == false { return [] }
        let steps = isRepeated ? [] : remove(channel.topic)
        lastNumber &+= 1
        var subscription = PusherSubscription(
            channel, as: identity, number: lastNumber, of: app, isRepeated: isRepeated)
        let command = subscription.start()
        subscriptions[channel.topic] = subscription
        pending[lastNumber] = channel.topic
        return steps + [PusherRequest.subscribe.step(command, number: lastNumber)]
    }

    mutating func remove(_ topic: TopicName) -> [DialectStep] {
        guard let removed = subscriptions.removeValue(forKey: topic) else { return [] }
        pending[removed.number] = nil
        pending.shrinkIfSparse()
        heldBytes -= removed.heldBytes
        // Keep the subscription to the user's own channel until the connection ends, because it marks the user as
        // online.
        return removed.channel.kind == .user ? [] : [PusherRequest.silent.step(.unsubscribe([TopicFilter(topic)]))]
    }

    /// Ends a subscription, and tells the client why.
    mutating func fail(_ topic: TopicName, with error: PusherError) -> [DialectStep] {
        guard let name = subscriptions[topic]?.channel.name else { return [] }
        return remove(topic) + [.send(PusherFrames.subscriptionError(error, in: name))]
    }

    /// Passes the broker's reply to the subscription that is being set up, and returns the next steps. Does nothing if
    /// the client has unsubscribed in the meantime.
    mutating func steps(for reply: Reply, to number: UInt32, at now: WallTime) -> [DialectStep] {
        guard let topic = pending[number], let channel = subscriptions[topic]?.channel else { return [] }
        do throws(PusherError) {
            switch try advance(topic, with: reply, at: now) {
            case nil: return []
            case .run(let command): return [PusherRequest.subscribe.step(command, number: number)]
            case .confirmed(let frames, let isCacheMiss):
                pending[number] = nil
                // An emptied dictionary would keep its memory.
                if pending.isEmpty { pending = [:] }
                if isCacheMiss, app.wants(.cacheMiss) { report(PusherWebhookEvent(.cacheMiss, in: channel, of: app)) }
                return frames.map { .send($0) }
            }
        } catch {
            return fail(topic, with: error)
        }
    }

    private mutating func advance(
        _ topic: TopicName, with reply: Reply, at now: WallTime
    ) throws(PusherError) -> PusherSubscription.Progress? {
        let oldBytes = heldBytes(of: topic)
        defer { heldBytes += heldBytes(of: topic) - oldBytes }
        return try subscriptions[topic]?.advance(with: reply, at: now)
    }

    mutating func steps(for event: PresenceEvent) -> [DialectStep] {
        let topic = event.key.scope.topic
        let oldBytes = heldBytes(of: topic)
        defer { heldBytes += heldBytes(of: topic) - oldBytes }
        return (subscriptions[topic]?.frames(for: event) ?? []).map { .send($0) }
    }

    /// The bytes that one subscription holds. Only a pending subscription holds any.
    private func heldBytes(of topic: TopicName) -> Int { pending.isEmpty ? 0 : subscriptions[topic]?.heldBytes ?? 0 }
}
