import Model
import Synchronization

/// Passes every sequenced record to two queues: one for the log thread, and one for the control plane.
///
/// The ledger and the control plane depend on each other, so they are set up in three steps:
///
/// 1. Create the ledger, passing this object as the argument `queues`.
/// 2. Create the control plane.
/// 3. Call ``connect(log:control:)``. Do this before the ledger sequences any record.
final class LogAndControlQueues: RecordQueues {
    private let state = Mutex(State())

    private struct State {
        var log: LogThread?
        var control: ControlDriver?
        var mustWakeLog = false
        var mustWakeControl = false
    }

    func connect(log: LogThread, control: ControlDriver) {
        state.withLock {
            $0.log = log
            $0.control = control
        }
    }

    var trouble: String? {
        let (log, control) = state.withLock { ($0.log, $0.control) }
        if log?.hasRoom == false { return "too many messages wait for this node's disk: try again soon" }
        if control?.hasRoom == false { return "too many messages wait to be replicated by this node: try again soon" }
        return nil
    }

    func enqueue(_ batch: [Sequenced]) {
        state.withLock { state in
            guard let log = state.log, let control = state.control else {
                preconditionFailure("connect must be called before anything is sequenced")
            }
            let bytes = LogLoop.cost(of: batch)
            // The control plane must get the batch first. Otherwise the log thread could report that the batch is on
            // disk before the control plane has seen the batch.
            if control.enqueue(sequenced: batch, bytes: bytes) { state.mustWakeControl = true }
            if log.enqueue(batch, bytes: bytes) { state.mustWakeLog = true }
        }
    }

    func wakeReaders(defersLog: Bool) {
        let (log, control) = state.withLock { state in
            let wakesLog = state.mustWakeLog && !defersLog
            defer {
                if wakesLog { state.mustWakeLog = false }
                state.mustWakeControl = false
            }
            return (wakesLog ? state.log : nil, state.mustWakeControl ? state.control : nil)
        }
        log?.wake()
        control?.wake()
    }
}
