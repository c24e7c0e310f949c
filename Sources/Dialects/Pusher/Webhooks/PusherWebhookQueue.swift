import DequeModule
import JSON
import Model

/// The webhook events that this node must send for one app. Only one request is in flight at a time, so the events stay
/// in order.
///
/// Anybody can cause events in public channels. Those events have a separate queue, so that a flood of them cannot push
/// out the events of other channels. If both queues are long, a request takes half of its events from each.
struct PusherWebhookQueue {
    /// The maximum size of each of the two queues (for public channels and for other channels), in bytes. 32 MiB
    /// are about 100,000 events without data. Further events are dropped.
    private let byteLimit: Int
    /// Events are added to a request until it reaches this size, in bytes.
    static let batchBytes = 32 << 10
    /// How long to retry a failed request before dropping its events. The period starts when the request's oldest event
    /// was queued. If the request mixes events of public and non-public channels, the oldest non-public event is used.
    static let retryPeriod: Duration = .seconds(300)
    static let retryDelays: ClosedRange<Duration> = .seconds(1) ... .seconds(30)

    let app: PusherApp
    private var publicEvents = Backlog()
    private var signedEvents = Backlog()
    private var eventCount: UInt64 = 0
    /// The events that are being sent or retried.
    private var batch: Batch?
    private var batchCount: UInt64 = 0

    private typealias Entry = (event: PusherWebhookEvent, number: UInt64, time: MonotonicTime)

    private struct Backlog {
        private var entries: Deque<Entry> = []
        private(set) var bytes = 0

        mutating func append(_ entry: Entry, within byteLimit: Int) -> Bool {
            guard bytes + entry.event.size <= byteLimit else { return false }
            entries.append(entry)
            bytes += entry.event.size
            return true
        }

        /// Removes the oldest entries, until the removed entries total at least `size` bytes or none are left.
        mutating func removeFirst(bytes size: Int) -> [Entry] {
            var removed: [Entry] = []
            let rest = bytes - size
            while bytes > rest, let entry = entries.popFirst() {
                bytes -= entry.event.size
                removed.append(entry)
            }
            return removed
        }
    }

    private struct Batch {
        let events: [PusherWebhookEvent]
        let expiry: MonotonicTime
        var retryDelay = retryDelays.lowerBound
        /// When to send the batch; nil while it is in flight.
        var due: MonotonicTime?
    }

    init(app: PusherApp, byteLimit: Int) {
        self.app = app
        self.byteLimit = byteLimit
    }

    /// Whether a request is in flight or is ready to be sent. A failed request that waits for its retry does not count.
    var isBusy: Bool { batch.map { $0.due == nil } ?? (publicEvents.bytes + signedEvents.bytes > 0) }

    /// Returns false if the queue is full.
    mutating func append(_ event: PusherWebhookEvent, at now: MonotonicTime) -> Bool {
        eventCount += 1
        let entry = (event, eventCount, now)
        if event.isPublic { return publicEvents.append(entry, within: byteLimit) }
        return signedEvents.append(entry, within: byteLimit)
    }

    /// Returns the request to send now, if any. Each attempt gets a new timestamp, because receivers reject requests
    /// with old timestamps.
    mutating func nextRequest(from origin: Origin, at now: Now) -> PusherWebhookRequest? {
        if batch == nil { batch = removeNextBatch(at: now.monotonic) }
        guard let events = batch?.events, let due = batch?.due, due <= now.monotonic else { return nil }
        batch?.due = nil
        let body = JSONWriter.object { body in
            body.field("time_ms", Int(now.wall.milliseconds))
            body.array("events", of: events) { $0.object($1.writeFields) }
        }
        let id = "\(origin.node)-\(origin.epoch.rawValue)-\(app.settings.id)-\(batchCount)"
        let headers = [
            ("Content-Type", "application/json"), ("X-Pusher-Key", app.settings.key),
            ("X-Pusher-Signature", app.signature(of: body)), ("Idempotency-Key", id),
        ]
        return PusherWebhookRequest(app: app.settings.id, headers: headers, body: body)
    }

    private mutating func removeNextBatch(at now: MonotonicTime) -> Batch? {
        let publicBytes = min(publicEvents.bytes, max(Self.batchBytes / 2, Self.batchBytes - signedEvents.bytes))
        let signed = signedEvents.removeFirst(bytes: Self.batchBytes - publicBytes)
        let entries = signed + publicEvents.removeFirst(bytes: publicBytes)
        // The batch's retry period is counted from the time when its first entry was queued. That is why `signed` comes
        // first: an old public-channel event must not cut short the retries of the signed events.
        guard let first = entries.first else { return nil }
        batchCount += 1
        let events = entries.sorted { $0.number < $1.number }.map(\.event)
        return Batch(events: events, expiry: first.time + Self.retryPeriod, due: now)
    }

    /// Records the outcome of the request in flight. Returns its events if they were delivered or dropped, and an empty
    /// list if they will be retried.
    mutating func completeRequest(isAccepted: Bool, at now: MonotonicTime) -> [PusherWebhookEvent] {
        guard var sent = batch.take() else { return [] }
        guard !isAccepted, now < sent.expiry else { return sent.events }
        sent.due = now + sent.retryDelay
        sent.retryDelay = min(sent.retryDelay * 2, Self.retryDelays.upperBound)
        batch = sent
        return []
    }
}

/// A signed `POST` request to an app's webhook.
package struct PusherWebhookRequest: Sendable {
    /// The id of the app.
    package let app: String
    package let headers: [(String, String)]
    package let body: [UInt8]
}
