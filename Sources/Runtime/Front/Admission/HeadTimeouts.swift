import NIOCore

/// Closes connections that do not send the headers of their first HTTP request in time. Confined to one event loop.
///
/// All connections have the same timeout, so they expire in the order of their arrival and can share one timer. One
/// timer per connection would be slow, because SwiftNIO cancels a timer by searching all timers of the event loop.
final class HeadTimeouts {
    /// A connection's number. Connections are numbered in the order of their arrival.
    typealias Ticket = UInt64

    private let port: FrontPort
    private let timeout: TimeAmount
    /// The connections that have not sent their HTTP request headers yet. Bounded by the connection limit.
    private var waiting: [Ticket: (sniffer: Sniffer, deadline: NIODeadline)] = [:]
    /// The ticket of the connection that has waited longest; equal to `next` if no connection is waiting.
    private var oldest: Ticket = 0
    private var next: Ticket = 0
    private var isTimerSet = false

    init(_ timeout: Duration, on port: FrontPort) {
        self.timeout = timeout.timeAmount
        self.port = port
    }

    /// Starts the timeout of a new connection.
    func start(for sniffer: Sniffer) -> Ticket {
        defer { next += 1 }
        waiting[next] = (sniffer, .now() + timeout)
        setTimer()
        return next
    }

    /// Starts a timeout again. Returns its new ticket; nil if the timeout has expired or was cancelled.
    func restart(_ ticket: Ticket) -> Ticket? {
        guard let sniffer = waiting[ticket]?.sniffer else { return nil }
        cancel(ticket)
        return start(for: sniffer)
    }

    /// Cancels a timeout. Does nothing if the timeout has already expired.
    func cancel(_ ticket: Ticket) {
        waiting[ticket] = nil
        guard ticket == oldest else { return }
        repeat { oldest += 1 } while oldest < next && waiting.index(forKey: oldest) == nil
    }

    private func setTimer() {
        guard !isTimerSet, let deadline = waiting[oldest]?.deadline else { return }
        isTimerSet = true
        port.eventLoop.assumeIsolated().scheduleTask(deadline: deadline) { self.closeExpired() }
    }

    private func closeExpired() {
        let now = NIODeadline.now()
        while let (sniffer, deadline) = waiting[oldest], deadline <= now {
            cancel(oldest)
            port.confined?.counters[.silent] += 1
            sniffer.close()
        }
        isTimerSet = false
        setTimer()
    }
}
