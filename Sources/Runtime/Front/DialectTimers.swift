import Broker
import Model
import NIOCore

/// The timers that protocol adapters set with ``DialectStep/wake(after:)``, at most one for each connection. Confined
/// to one event loop.
///
/// All connections share one SwiftNIO timer. A timer for each would take 300 bytes, and SwiftNIO cancels a timer by
/// searching all timers of the event loop.
final class DialectTimers {
    private let port: FrontPort
    private var deadlines = ConnectionDeadlines()
    private var wakeUp: (at: MonotonicTime, timer: Scheduled<Void>)?

    init(on port: FrontPort) { self.port = port }

    /// The time on the clock of SwiftNIO's timers.
    private var now: MonotonicTime { MonotonicTime(nanoseconds: Int64(NIODeadline.now().uptimeNanoseconds)) }

    /// Calls ``ClientConnection/performDueSteps()`` after a delay. Replaces the connection's previous timer.
    func wake(_ connection: ConnectionID, after delay: Duration) {
        deadlines.schedule(connection, at: now + delay)
        scheduleWakeUp()
    }

    /// Cancels the timer of a connection, if it has one.
    func cancel(_ connection: ConnectionID) { deadlines.cancel(connection) }

    private func scheduleWakeUp() {
        let next = deadlines.next
        guard next < wakeUp?.at ?? .distantFuture else { return }
        wakeUp?.timer.cancel()
        let deadline = NIODeadline.uptimeNanoseconds(UInt64(clamping: next.nanoseconds))
        wakeUp = (next, port.eventLoop.assumeIsolated().scheduleTask(deadline: deadline) { self.wakeDueConnections() })
    }

    private func wakeDueConnections() {
        let start = now
        // Remove one deadline at a time, because the steps of one connection can cancel the timer of another.
        while let connection = deadlines.removeFirst(dueAt: start) {
            port.confined?.sessions.owner(of: connection)?.client?.performDueSteps()
        }
        wakeUp = nil
        scheduleWakeUp()
    }
}
