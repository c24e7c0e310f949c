import Model
import NIOCore

/// Interrupts long work, so that an event loop can serve its sockets. Confined to its loop.
///
/// SwiftNIO polls the sockets only when no task is ready, so all jobs must pause together. If each job had its own
/// timer, one job would run while another paused, and the sockets would not be polled.
final class LoopPause {
    private let eventLoop: any EventLoop
    /// The jobs that continue after the pause. The list is bounded: it has at most one job per connection, and one per
    /// kind of work that the loop itself does.
    private var waiting: [() -> Void] = []

    init(on eventLoop: any EventLoop) {
        self.eventLoop = eventLoop
    }

    /// Runs `work` after the next pause.
    func then(_ work: @escaping () -> Void) {
        waiting.append(work)
        guard waiting.count == 1 else { return }
        // The current task may still schedule a flush of the loop's output. That flush could use up the whole pause,
        // leaving no time to poll the sockets. So the pause must start after the flush. The two nested `execute` calls
        // ensure this.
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
