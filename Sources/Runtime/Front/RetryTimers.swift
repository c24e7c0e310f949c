import Broker
import NIOCore

/// Schedules the next attempts of requests that the shard has postponed. Confined to one event loop.
///
/// The more connections wait, the longer each one waits. Otherwise their attempts would use up the loop's time, and
/// slow down the work that they are waiting for.
final class RetryTimers {
    private static let delays: ClosedRange<TimeAmount> = .milliseconds(2) ... .milliseconds(500)
    /// This allows about 2,000 attempts a second.
    private static let delayPerWaiter = TimeAmount.microseconds(500)

    private let eventLoop: any EventLoop
    private var waiterCount = 0
    /// The latest pending attempt of each connection.
    private var attempts: [ConnectionID: Attempt] = [:]

    private final class Attempt {
        let connection: ConnectionID?
        /// Nil once it has run.
        var retry: (() -> Void)?

        init(of connection: ConnectionID?, _ retry: @escaping () -> Void) {
            (self.connection, self.retry) = (connection, retry)
        }
    }

    init(on eventLoop: any EventLoop) { self.eventLoop = eventLoop }

    /// Calls `retry` once, after a delay or in ``retryNow(_:)``. The closure must not call the shard.
    func schedule(for connection: ConnectionID?, _ retry: @escaping () -> Void) {
        waiterCount += 1
        let attempt = Attempt(of: connection, retry)
        if let connection { attempts[connection] = attempt }
        let delay = min(max(Self.delayPerWaiter * waiterCount, Self.delays.lowerBound), Self.delays.upperBound)
        eventLoop.assumeIsolated().scheduleTask(in: delay) { self.run(attempt) }
    }

    /// Ends a connection's delay, if it has one.
    func retryNow(_ connection: ConnectionID) {
        if let attempt = attempts[connection] { run(attempt) }
    }

    private func run(_ attempt: Attempt) {
        guard let retry = attempt.retry.take() else { return }
        if let connection = attempt.connection, attempts[connection] === attempt { attempts[connection] = nil }
        waiterCount -= 1
        retry()
    }
}
