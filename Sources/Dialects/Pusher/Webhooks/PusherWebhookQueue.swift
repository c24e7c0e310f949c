import DequeModule
import JSON
import Model

/// The webhook events that this node must send for one app. One request is in flight at a time, which keeps the order.
struct PusherWebhookQueue {
    /// The maximum size of the waiting events: 32 MiB, or about 100,000 events without data. Further ones are dropped.
    static let byteLimit = 32 << 20
    /// Events are added to a request until it reaches this size, in bytes.
    static let batchBytes = 32 << 10
    /// A failed request is retried only while its first event is younger than this. After that, its events are dropped.
    static let retryPeriod: Duration = .seconds(300)
    static let retryDelays: ClosedRange<Duration> = .seconds(1) ... .seconds(30)

    let app: PusherApp
    private var waiting: Deque<(event: PusherWebhookEvent, time: MonotonicTime)> = []
    private var waitingBytes = 0
    /// The events that are being sent or retried.
    private var batch: Batch?
    private var batchCount: UInt64 = 0

    private struct Batch {
        var events: [PusherWebhookEvent] = []
        let expiry: MonotonicTime
        var retryDelay = retryDelays.lowerBound
        /// When to send the batch; nil while it is in flight.
        var due: MonotonicTime?
    }

    init(app: PusherApp) { self.app = app }

    /// Whether a request is in flight or can be sent without waiting for a retry.
    var isBusy: Bool { batch.map { $0.due == nil } ?? !waiting.isEmpty }

    /// Returns false if the queue is full.
    mutating func append(_ event: PusherWebhookEvent, at now: MonotonicTime) -> Bool {
        guard waitingBytes + event.size <= Self.byteLimit else { return false }
        waiting.append((event, now))
        waitingBytes += event.size
        return true
    }

    /// Returns the request to send now, if any. Each attempt gets a new timestamp, because receivers reject requests
    /// with old timestamps.
    mutating func nextRequest(from origin: Origin, at now: Now) -> PusherWebhookRequest? {
        if batch == nil { batch = takeBatch(at: now.monotonic) }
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

    private mutating func takeBatch(at now: MonotonicTime) -> Batch? {
        guard let first = waiting.first else { return nil }
        var batch = Batch(expiry: first.time + Self.retryPeriod, due: now)
        let rest = waitingBytes - Self.batchBytes
        while waitingBytes > rest, let event = waiting.popFirst()?.event {
            waitingBytes -= event.size
            batch.events.append(event)
        }
        batchCount += 1
        return batch
    }

    /// Records the outcome of the request in flight. Returns its events if they were delivered or dropped, and an empty
    /// list if they will be retried.
    mutating func finish(isAccepted: Bool, at now: MonotonicTime) -> [PusherWebhookEvent] {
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
