import DequeModule
import Model

/// Decides which webhooks a node sends, so that the cluster sends each of them once.
///
/// Every node sees an event when a client joins or leaves a channel. Only the node that has run longest, the *sender*,
/// sends the webhooks for these events. When it has delivered or dropped a webhook, it tells the other nodes. Until
/// then, they keep the event. If the sender stops, the next oldest node takes over and sends the remaining webhooks.
///
/// The webhooks for client events and cache misses are sent by the client's own node.
package struct PusherWebhooks {
    /// How many changes are processed from one call of ``advance(to:into:)`` to the next. Further changes wait. When a
    /// node stops, all channels of its clients change at once.
    private static let portion = 256

    private let origin: Origin
    private let startTime: WallTime
    private var peers: [Origin] = []
    private var inbox: PusherWebhookInbox
    /// What is left of the current portion.
    private var budget = PusherWebhooks.portion
    private var changes: PusherChannelChanges
    private var queues: [String: PusherWebhookQueue]
    /// Backup copies of pending events. Only the oldest node sends webhooks. An event is pending
    /// until that node delivers it or gives up. If that node stops, this node may have to send these events.
    private var standby = StandbyEvents()
    /// Another node can report a webhook event as delivered or dropped before this node has seen the event. Such events
    /// are remembered here, so that this node ignores them when they appear.
    private var doneEarly = RecentValues<Void>(lifetime: PusherChannelChanges.grace)
    /// The clients that this node reported as gone only because it lost contact with their node.
    ///
    /// Suppose that this node loses contact with node B for a while. When contact is restored, B's clients reappear,
    /// and this node must report their return. Node B will not report it, because B never saw them leave.
    private var presumedGone = RecentValues<Void>(lifetime: .seconds(86_400))

    package enum Effect {
        /// Send a request, and then call ``PusherWebhooks/completeRequest(_:isAccepted:at:into:)``.
        case post(PusherWebhookRequest)
        /// Asks the caller to tell the listed nodes which webhook events were delivered or dropped. `done` holds the
        /// fingerprints of these events. Each listed node must pass `done` to ``PusherWebhooks/peerFinished(_:at:)``.
        case tell([NodeID], done: [UInt64])
        case delivered(count: Int)
        /// Events were dropped because the queue was full or all retries failed.
        case dropped(count: Int)
    }

    /// - Parameters:
    ///   - apps: the apps that have a webhook.
    ///   - queueBytes: the maximum size of each of an app's two queues. Unprocessed changes are compacted at this
    ///     size.
    package init(apps: [PusherApp], origin: Origin, at now: WallTime, queueBytes: Int = 32 << 20) {
        self.origin = origin
        startTime = now
        inbox = PusherWebhookInbox(compactingAtBytes: queueBytes)
        changes = PusherChannelChanges(apps: apps)
        let pairs = apps.map { ($0.settings.id, PusherWebhookQueue(app: $0, byteLimit: queueBytes)) }
        queues = Dictionary(pairs) { first, _ in first }
    }

    /// Whether a request is in flight or about to be sent.
    package var isBusy: Bool { (isBehind && isSender) || queues.values.contains(where: \.isBusy) }

    /// Whether changes may be waiting. The caller should serve its sockets, and then call ``advance(to:into:)``.
    package var isBehind: Bool { budget == 0 }

    private var isSender: Bool { peers.allSatisfy { (origin.epoch, origin.node) < ($0.epoch, $0.node) } }

    package mutating func peersChanged(_ living: LivingPeers, at now: MonotonicTime, into effects: inout [Effect]) {
        inbox.append(peers: living.runs, at: now)
        processChanges(at: now, into: &effects)
    }

    package mutating func presenceChanged(
        _ events: [PresenceEvent], at now: MonotonicTime, into effects: inout [Effect]
    ) {
        for event in events { inbox.append(event, at: now) }
        processChanges(at: now, into: &effects)
        inbox.compactIfLong(subscriptions: changes.counts)
    }

    private mutating func processChanges(at now: MonotonicTime, into effects: inout [Effect]) {
        while budget > 0, let next = nextChanges(at: now, into: &effects) {
            budget -= 1
            for change in next { route(change, at: now, into: &effects) }
        }
    }

    /// Processes one due departure or one entry of the inbox. Returns nil if there is neither.
    private mutating func nextChanges(
        at now: MonotonicTime, into effects: inout [Effect]
    ) -> [PusherChannelChanges.Change]? {
        // A departure waits for the entries that arrived during its delay, because one of them may be the return.
        if let due = changes.removeDueDeparture(at: inbox.oldestTime ?? now) { return due }
        guard let entry = inbox.popFirst() else { return nil }
        switch entry.item {
        case .update(let update): return changes.apply(update, at: entry.time)
        case .peers(let runs):
            peers = runs
            guard isSender else { return [] }
            for event in standby.drain() { enqueue(event, at: now, into: &effects) }
            return []
        }
    }

    /// Queues an event whose webhook will be sent by this node.
    package mutating func enqueue(_ event: PusherWebhookEvent, at now: MonotonicTime, into effects: inout [Effect]) {
        if queues[event.app]?.append(event, at: now) == false { effects.append(.dropped(count: 1)) }
    }

    private mutating func route(
        _ change: PusherChannelChanges.Change, at now: MonotonicTime, into effects: inout [Effect]
    ) {
        let event = change.event
        guard queues[event.app]?.app.wants(event.kind) == true else { return }
        guard let opposite = event.opposite else {
            if isSender { enqueue(event, at: now, into: &effects) }
            return
        }
        if presumedGone.remove(opposite.fingerprint) || isSender {
            let isOfLostPeer = change.node != origin.node && !peers.contains { $0.node == change.node }
            if isOfLostPeer, change.since == nil { presumedGone.insert((), for: event.fingerprint, at: now) }
            return enqueue(event, at: now, into: &effects)
        }
        // Another node sends the webhooks, but this node may have to take over. So store the event, unless:
        // - it reports a client that joined before this node started (that webhook was sent long ago), or
        // - the other node has already delivered or dropped the event.
        guard change.since ?? startTime >= startTime, !doneEarly.remove(event.fingerprint) else { return }
        // Remove the stored event that this event makes obsolete. For example, when a user leaves, remove the event
        // that says the user joined. Otherwise this node could send the obsolete event after taking over the webhooks.
        _ = standby.remove(opposite.fingerprint)
        standby.insert(event, at: now)
    }

    /// Records that another node has delivered or dropped these events.
    package mutating func peerFinished(_ fingerprints: [UInt64], at now: MonotonicTime) {
        for fingerprint in fingerprints where !standby.remove(fingerprint) {
            doneEarly.insert((), for: fingerprint, at: now)
        }
    }

    /// Records the outcome of an app's request.
    package mutating func completeRequest(
        _ app: String, isAccepted: Bool, at now: MonotonicTime, into effects: inout [Effect]
    ) {
        guard let events = queues[app]?.completeRequest(isAccepted: isAccepted, at: now), !events.isEmpty else {
            return
        }
        effects.append(isAccepted ? .delivered(count: events.count) : .dropped(count: events.count))
        let done = events.filter { $0.opposite != nil }.map(\.fingerprint)
        if !done.isEmpty { effects.append(.tell(peers.map(\.node), done: done)) }
    }

    /// Processes a portion of the changes that are due, and starts requests. Call it several times a second.
    package mutating func advance(to now: Now, into effects: inout [Effect]) {
        budget = Self.portion
        processChanges(at: now.monotonic, into: &effects)
        for change in changes.removeDueCounts(at: now.monotonic) { route(change, at: now.monotonic, into: &effects) }
        standby.expire(at: now.monotonic)
        // A peer's report must not expire while its event waits to be processed.
        doneEarly.expire(at: min(inbox.oldestTime ?? now.monotonic, changes.nextDeparture ?? now.monotonic))
        presumedGone.expire(at: now.monotonic)
        for app in queues.keys.sorted() {
            if let request = queues[app]?.nextRequest(from: origin, at: now) { effects.append(.post(request)) }
        }
    }
}

/// The events that a node keeps in case it must take over, keyed by fingerprint.
///
/// Anybody can cause events in public channels. They have their own cache, so that a flood cannot push out the others.
private struct StandbyEvents {
    private var publicEvents = RecentValues<PusherWebhookEvent>(lifetime: PusherWebhookQueue.retryPeriod)
    private var signedEvents = RecentValues<PusherWebhookEvent>(lifetime: PusherWebhookQueue.retryPeriod)

    mutating func insert(_ event: PusherWebhookEvent, at now: MonotonicTime) {
        if event.isPublic {
            publicEvents.insert(event, for: event.fingerprint, at: now)
        } else {
            signedEvents.insert(event, for: event.fingerprint, at: now)
        }
    }

    /// Removes an event. Returns whether it was there.
    mutating func remove(_ fingerprint: UInt64) -> Bool {
        publicEvents.remove(fingerprint) || signedEvents.remove(fingerprint)
    }

    mutating func expire(at now: MonotonicTime) {
        publicEvents.expire(at: now)
        signedEvents.expire(at: now)
    }

    /// Removes and returns all events. The events of each channel are in order.
    mutating func drain() -> [PusherWebhookEvent] { signedEvents.drain() + publicEvents.drain() }
}

/// A cache whose keys are fingerprints (hashes). The cache drops a value when the value expires, or when ``limit``
/// newer values have been inserted.
private struct RecentValues<Value> {
    static var limit: Int { 100_000 }

    private let lifetime: Duration
    private var values: [UInt64: (value: Value, expiry: MonotonicTime)] = [:]
    /// The keys, oldest first. Entries for removed or replaced values stay in this queue. They are skipped later,
    /// because they no longer match an entry in `values`.
    private var order: Deque<(key: UInt64, expiry: MonotonicTime)> = []

    init(lifetime: Duration) { self.lifetime = lifetime }

    mutating func insert(_ value: Value, for key: UInt64, at now: MonotonicTime) {
        values[key] = (value, now + lifetime)
        order.append((key, now + lifetime))
        if order.count > Self.limit { _ = popFirst() }
    }

    /// Removes a key's value. Returns whether there was one.
    mutating func remove(_ key: UInt64) -> Bool { values.removeValue(forKey: key) != nil }

    mutating func expire(at now: MonotonicTime) {
        while let first = order.first, first.expiry <= now { _ = popFirst() }
    }

    /// Removes and returns all values, oldest first.
    mutating func drain() -> [Value] { (0..<order.count).compactMap { _ in popFirst() } }

    private mutating func popFirst() -> Value? {
        guard let (key, expiry) = order.popFirst(), values[key]?.expiry == expiry else { return nil }
        return values.removeValue(forKey: key)?.value
    }
}
