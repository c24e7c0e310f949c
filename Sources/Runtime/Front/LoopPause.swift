import Model
import NIOCore

/// Pauses all long-running jobs of an event loop at the same time, so that the loop can serve its sockets. Only that
/// loop may use it.
///
/// SwiftNIO polls the sockets only when no task is ready to run. Separate pauses for each job would not work: one job
/// would run while another paused, and the sockets would not be polled.
package final class LoopPause {
    private let eventLoop: any EventLoop
    /// The jobs that continue after the pause. The list is bounded: it has at most one job per connection, and one per
    /// internal task of the event loop.
    private var waiting: [() -> Void] = []

    package init(on eventLoop: any EventLoop) {
        self.eventLoop = eventLoop
    }

    /// Runs `work` after the next pause.
    func then(_ work: @escaping () -> Void) {
        waiting.append(work)
        guard waiting.count == 1 else { return }
        // The pause gives the event loop time to poll its sockets. The current task may still schedule a flush of the
        // loop's output, which could use up the whole pause. The two nested `execute` calls delay the start of the
        // pause until after that flush.
        let tasks = eventLoop.assumeIsolated()
        tasks.execute {
            tasks.execute { tasks.scheduleTask(in: DeliveryTurn.pause.timeAmount) { self.end() } }
        }
    }

    private func end() {
        let due = waiting
        waiting = []
        for work in due { work() }
    }
}
