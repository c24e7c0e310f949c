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
    /// Set once, and retained until `deinit`. `AtomicLazyReference` does the same, but each of its loads takes about
    /// 650 instructions in Swift 6.3, because it looks up type metadata.
    private let storedReaders = Atomic<Unmanaged<Readers>?>(nil)
    private let mustWakeLog = Atomic(false)
    private let mustWakeControl = Atomic(false)

    private final class Readers: Sendable {
        let log: LogThread
        let control: ControlDriver

        init(log: LogThread, control: ControlDriver) {
            self.log = log
            self.control = control
        }
    }

    deinit { storedReaders.load(ordering: .acquiring)?.release() }

    func connect(log: LogThread, control: ControlDriver) {
        let previous = storedReaders.exchange(.passRetained(Readers(log: log, control: control)), ordering: .releasing)
        precondition(previous == nil, "connect must be called only once")
    }

    private var readers: Readers? { storedReaders.load(ordering: .acquiring)?.takeUnretainedValue() }

    var unavailableReason: String? {
        guard let readers else { return nil }
        if !readers.log.hasRoom { return "too many messages wait for this node's disk: try again soon" }
        if !readers.control.hasRoom { return "too many messages wait to be replicated by this node: try again soon" }
        return nil
    }

    var hasBacklog: Bool {
        guard let readers else { return false }
        return readers.log.isFilling || readers.control.hasRecordBacklog
    }

    var isNetworkSaturated: Bool { readers?.control.isNetworkSaturated ?? false }

    var isFenced: Bool { readers?.control.isFenced ?? false }

    func enqueue(_ batch: [Sequenced]) {
        guard let readers else {
            preconditionFailure("connect must be called before anything is sequenced")
        }
        let bytes = LogLoop.cost(of: batch)
        // The control plane must get the batch first. Otherwise the log thread could report that the batch is on disk
        // before the control plane has seen the batch.
        if readers.control.enqueue(sequenced: batch, bytes: bytes) { mustWakeControl.store(true, ordering: .releasing) }
        if readers.log.enqueue(batch, bytes: bytes) { mustWakeLog.store(true, ordering: .releasing) }
    }

    func wakeReaders(defersLog: Bool) {
        if !defersLog, mustWakeLog.exchange(false, ordering: .acquiring) { readers?.log.wake() }
        if mustWakeControl.exchange(false, ordering: .acquiring) { readers?.control.wake() }
    }
}
