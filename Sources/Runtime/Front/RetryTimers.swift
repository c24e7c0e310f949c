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

    init(on eventLoop: any EventLoop) { self.eventLoop = eventLoop }

    func schedule(_ retry: @escaping () -> Void) {
        waiterCount += 1
        let delay = min(max(Self.delayPerWaiter * waiterCount, Self.delays.lowerBound), Self.delays.upperBound)
        eventLoop.assumeIsolated().scheduleTask(in: delay) {
            self.waiterCount -= 1
            retry()
        }
    }
}
