import WebSocket

/// How fast messages are published.
enum LoadPacing: Equatable, Sendable {
    /// Keeps at most this many messages in flight. A message is in flight until it has reached all subscribers.
    case window(Int)
    /// Publishes this many messages per second. Latency is measured from the time when a message was due, even if the
    /// message is sent late.
    case rate(Double)
}

/// When to stop publishing.
enum LoadEnd: Equatable, Sendable {
    case after(Duration)
    /// After this number of messages.
    case messages(Int)
}

extension LoadClient {
    /// Publishes until `end`, then waits for all deliveries. Returns how long publishing took, in seconds.
    ///
    /// Gives up if no message arrives for the duration of `settings.timeout`. The missing messages then count as lost.
    mutating func run(_ pacing: LoadPacing, until end: LoadEnd) throws(CommandFailure) -> Double {
        let began = LoadClock.now
        var run = RunProgress(pacing, end, began)
        var progress = (deliveries: ledger.deliveries, at: began)
        var finished = began
        while true {
            let now = LoadClock.now
            if !run.isOver(now) {
                try publishDue(&run, now)
                finished = now
            } else if ledger.inFlight == 0 {
                break
            }
            if ledger.deliveries != progress.deliveries || ledger.inFlight == 0 {
                progress = (ledger.deliveries, now)
            } else if now - progress.at > LoadClock.nanoseconds(settings.timeout) {
                break
            }
            try processEvents(milliseconds: run.timeout(at: now))
        }
        return Double(finished - began) / 1e9
    }

    private mutating func publishDue(_ run: inout RunProgress, _ now: UInt64) throws(CommandFailure) {
        switch run.pacing {
        case .window(let window):
            while ledger.inFlight < window, run.hasMoreMessages, publish(since: now) { run.sent += 1 }
        case .rate:
            while run.due <= now, run.hasMoreMessages {
                if publish(since: run.due) { run.sent += 1 } else { tally.heldBack += 1 }
                run.due += run.interval
            }
        }
        try flushPublishers()
    }

    /// Keeps the connections open for some time and answers pings.
    mutating func hold(_ duration: Duration) throws(CommandFailure) {
        let end = LoadClock.now + LoadClock.nanoseconds(duration)
        while LoadClock.now < end { try processEvents(milliseconds: 100) }
    }

    /// Deletes the topics. Stops waiting for replies after the timeout.
    mutating func removeTopics() throws(CommandFailure) {
        guard case .ready = connections[0].phase else { return }
        let closing = settings.wireProtocol.closing(topics: topics(of: connections[0]))
        guard closing.answers > 0 else { return }
        connections[0].phase = .subscribing(closing.answers)
        openingCount += 1
        try send(closing.frames, on: 0)
        let end = LoadClock.now + LoadClock.nanoseconds(settings.timeout)
        while case .subscribing = connections[0].phase, LoadClock.now < end { try processEvents(milliseconds: 100) }
    }
}

/// The progress of a benchmark run.
private struct RunProgress {
    let pacing: LoadPacing
    /// The number of published messages.
    var sent = 0
    /// When the next message is due. Used only if the benchmark publishes at a fixed rate.
    var due: UInt64
    /// Nanoseconds between two messages; only for a fixed rate.
    let interval: UInt64
    private let end: LoadEnd
    private let last: UInt64

    init(_ pacing: LoadPacing, _ end: LoadEnd, _ began: UInt64) {
        self.pacing = pacing
        self.end = end
        due = began
        interval = if case .rate(let rate) = pacing { UInt64(1e9 / rate) } else { 0 }
        last = if case .after(let duration) = end { began + LoadClock.nanoseconds(duration) } else { .max }
    }

    /// Whether there are more messages to publish.
    var hasMoreMessages: Bool { if case .messages(let count) = end { sent < count } else { true } }

    func isOver(_ now: UInt64) -> Bool { now >= last || !hasMoreMessages }

    /// Returns how long to wait for socket events, in milliseconds.
    ///
    /// When the client publishes at a fixed rate, the result is 0 during the last 2 ms before a message is due. A wait
    /// can last 1 ms longer than requested, which would make the message late.
    func timeout(at now: UInt64) -> Int32 {
        guard case .rate = pacing, hasMoreMessages else { return 100 }
        return due > now + 2_000_000 ? Int32(min(100, (due - now) / 1_000_000 - 1)) : 0
    }
}
