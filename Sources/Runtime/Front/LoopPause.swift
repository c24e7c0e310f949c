import Model
import NIOCore

/// Pauses all long-running jobs of an event loop at the same time, so that the loop can serve its sockets. Only that
/// loop may use it.
///
/// SwiftNIO polls the sockets only when no task is ready to run. Separate pauses for each job would not work: one job
/// would run while another paused, and the sockets would not be polled. A timer alone would not work either: if other
/// tasks run until it is due, SwiftNIO runs it without polling. So the timer starts only when the loop polls.
package final class LoopPause {
    private let eventLoop: any EventLoop
    private let onNextPoll: (@escaping () -> Void) -> Void
    /// The jobs that continue after the pause. The list is bounded: it has at most one job per connection, and one per
    /// internal task of the event loop.
    private var waiting: [() -> Void] = []

    /// - Parameter onNextPoll: calls its argument once, when the loop next polls its sockets.
    package init(on eventLoop: any EventLoop, onNextPoll: @escaping (@escaping () -> Void) -> Void) {
        self.eventLoop = eventLoop
        self.onNextPoll = onNextPoll
    }

    /// Runs `work` after the next pause.
    func then(_ work: @escaping () -> Void) {
        waiting.append(work)
        guard waiting.count == 1 else { return }
        onNextPoll { self.startTimer() }
    }

    private func startTimer() {
        eventLoop.assumeIsolated().scheduleTask(in: DeliveryTurn.pause.timeAmount) { self.end() }
    }

    private func end() {
        let due = waiting
        waiting = []
        for work in due { work() }
    }
}
