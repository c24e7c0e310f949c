import Model
import NIOCore

/// Interrupts long work, so that an event loop can serve its sockets. Confined to its loop.
///
/// SwiftNIO polls the sockets only when no task is ready. So all work shares one pause. With a timer each, two jobs
/// would run in each other's pauses.
final class LoopPause {
    private let eventLoop: any EventLoop
    /// At most one entry for each kind of the loop's work, and one for each connection.
    private var waiting: [() -> Void] = []

    init(on eventLoop: any EventLoop) {
        self.eventLoop = eventLoop
    }

    /// Runs `work` after the next pause.
    func then(_ work: @escaping () -> Void) {
        waiting.append(work)
        guard waiting.count == 1 else { return }
        // The current task may still schedule a flush, which would use up the pause. The inner task runs after it.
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
