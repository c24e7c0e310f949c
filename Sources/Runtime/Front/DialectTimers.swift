import Broker
import Model
import NIOCore

/// The timers that protocol adapters set with ``DialectStep/wake(after:)``, at most one for each connection. Confined
/// to one event loop.
///
/// All connections share one SwiftNIO timer. A timer for each would take 300 bytes, and SwiftNIO cancels a timer by
/// searching all timers of the event loop.
///
/// Thousands of timers can be due at once, and one can handle many MQTT packets. So after ``DeliveryTurn/length``, the
/// remaining timers wait until the loop has served its sockets.
package final class DialectTimers {
    private let eventLoop: any EventLoop
    private let pause: LoopPause
    private let clock: () -> NIODeadline
    private let onDue: (ConnectionID) -> Void
    private var turn = DeliveryTurn()
    private var deadlines = ConnectionDeadlines()
    private var wakeUp: (at: MonotonicTime, timer: Scheduled<Void>)?

    /// - Parameter clock: the clock of the event loop's timers.
    package init(
        on eventLoop: any EventLoop, pause: LoopPause, clock: @escaping () -> NIODeadline,
        onDue: @escaping (ConnectionID) -> Void
    ) {
        self.eventLoop = eventLoop
        self.pause = pause
        self.clock = clock
        self.onDue = onDue
    }

    /// Creates timers that call ``ClientConnection/performDueSteps()``.
    convenience init(on port: FrontPort, pause: LoopPause) {
        self.init(
            on: port.eventLoop, pause: pause, clock: { NIODeadline.now() },
            onDue: { port.confined?.sessions.owner(of: $0)?.client?.performDueSteps() })
    }

    /// The time on the clock of SwiftNIO's timers.
    private var now: MonotonicTime { MonotonicTime(nanoseconds: Int64(clock().uptimeNanoseconds)) }

    /// Calls `onDue` after a delay. Replaces the connection's previous timer.
    package func wake(_ connection: ConnectionID, after delay: Duration) {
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
        wakeUp = (next, eventLoop.assumeIsolated().scheduleTask(deadline: deadline) { self.wakeDueConnections() })
    }

    private func wakeDueConnections() {
        let start = now
        turn.startSlice(at: start)
        // Remove one deadline at a time, because the steps of one connection can cancel the timer of another.
        while let connection = deadlines.removeFirst(dueAt: start) {
            onDue(connection)
            let end = now
            // `wakeUp` stays set, so that no new timer cuts the pause short.
            if turn.end(at: end) { return pause.then { self.wakeDueConnections() } }
        }
        wakeUp = nil
        scheduleWakeUp()
    }
}
