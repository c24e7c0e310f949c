import Model
import NIOCore

/// Pauses all long-running jobs of an event loop at the same time, so that the loop can serve its sockets. Only that
/// loop may use it.
///
/// SwiftNIO polls the sockets only when no task is ready to run. Separate pauses for each job would not work: one job
/// would run while another paused, and the sockets would not be polled.
final class LoopPause {
    private let eventLoop: any EventLoop
    /// The jobs that continue after the pause. The list cannot grow without limit: each connection adds at most one
    /// job, and so does each of the loop's own tasks.
    private var waiting: [() -> Void] = []

    init(on eventLoop: any EventLoop) {
        self.eventLoop = eventLoop
    }

    /// Runs `work` after the next pause.
    func then(_ work: @escaping () -> Void) {
        waiting.append(work)
        guard waiting.count == 1 else { return }
        // The loop needs the pause to poll its sockets. But the current task may still schedule a flush of the loop's
        // output, and flushing could take as long as the whole pause. The two nested `execute` calls make the pause
        // start after that flush.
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
